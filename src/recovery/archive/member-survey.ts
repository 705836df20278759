/** Queries the members' archive settings, and remembers the responses to compare their retention periods. */

import type { Finding } from '../../base/lib/finding.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { ServerId } from '../../core/raft/index.ts';
import type { ArchivedNode, MemberArchiveInfo } from './archived-node.ts';

export class MemberSurvey {
  readonly #node: ArchivedNode;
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
    const message = `the members disagree on ${setting('archive-days')} (${values}): retention applies the longest period`;
    return [{ kind: 'archive-retention', severity: 'warning', message }];
  }

  async queryMembers(): Promise<readonly MemberArchiveInfo[]> {
    this.#members = await this.#node.queryMembers();
    return this.#members;
  }
}
