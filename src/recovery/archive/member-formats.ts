/**
 * Remembers which members can read the current archive format, and their retention periods. Followers query the members
 * too (`deputy.ts`), so a new leader knows the format of a predecessor that is down.
 */

import type { Finding } from '../../base/lib/finding.ts';
import type { ServerId } from '../../core/raft/index.ts';
import type { ArchivedNode, MemberArchiveInfo } from './archived-node.ts';
import { ARCHIVE_FORMAT } from './format/names.ts';

export interface MemberSurvey {
  readonly members: readonly MemberArchiveInfo[];
  /** A member that prevents the upgrade to format 2. For a member that does not respond, its previous response counts. */
  readonly outdatedMember: MemberArchiveInfo | undefined;
}

export class MemberFormats {
  readonly #node: ArchivedNode;
  /** The members whose latest response showed support for format 2. Not persisted, because a member may be downgraded. */
  #upgradedMembers = new Set<ServerId>();
  #members: readonly MemberArchiveInfo[] = [];

  constructor(node: ArchivedNode) {
    this.#node = node;
  }

  /** Warns if the members' retention periods differ. Followers report this, because they query the members every five minutes. */
  get findings(): Finding[] {
    const { id: self, leaderId } = this.#node;
    const daysOf = (member: ServerId | undefined): number | undefined =>
      this.#members.find(({ id }) => id === member)?.days;
    const known = this.#members.filter(({ days }) => days !== undefined);
    const longest = Math.max(...known.map(({ days }) => days!));
    if (daysOf(self) === undefined || daysOf(self) === (daysOf(leaderId) ?? longest)) return [];
    const values = known.map(({ address, days }) => `${address} has ${days}`).join(', ');
    const message = `the members disagree on --archive-days (${values}): retention applies the longest period`;
    return [{ kind: 'archive-retention', severity: 'warning', message }];
  }

  async queryMembers(): Promise<MemberSurvey> {
    const members = (this.#members = await this.#node.queryMembers());
    const upgraded = members.filter(({ id, format }) =>
      format === 'unknown' ? this.#upgradedMembers.has(id) : format === 'other' || format >= ARCHIVE_FORMAT,
    );
    // Do not remember a C dqlite member as upgraded: it may restart as any version of dqlite-node, including 0.3.0.
    this.#upgradedMembers = new Set(upgraded.filter(({ format }) => format !== 'other').map(({ id }) => id));
    return { members, outdatedMember: members.find(member => !upgraded.includes(member)) };
  }
}
