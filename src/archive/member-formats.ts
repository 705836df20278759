/**
 * Remembers which members can read the current archive format. Followers query the members too (`duty.ts`), so a new
 * leader knows the format of a predecessor that is down.
 */

import type { ServerId } from '../raft/index.ts';
import type { ArchivedNode, MemberAnswer } from './archived-node.ts';
import { ARCHIVE_FORMAT } from './format/names.ts';

export interface MemberSurvey {
  readonly members: readonly MemberAnswer[];
  /** A member that prevents format 2. For a member that does not respond, its previous answer counts. */
  readonly behind: MemberAnswer | undefined;
}

export class MemberFormats {
  readonly #node: ArchivedNode;
  /** The members whose latest answer allowed format 2. It is not stored, because it must not outlive a downgrade. */
  #upgraded = new Set<ServerId>();

  constructor(node: ArchivedNode) {
    this.#node = node;
  }

  async ask(): Promise<MemberSurvey> {
    const members = await this.#node.askMembers();
    const upgraded = members.filter(({ id, format }) =>
      format === 'unknown' ? this.#upgraded.has(id) : format === 'other' || format >= ARCHIVE_FORMAT,
    );
    // A C member may come back as any version of dqlite-node, including 0.3.0.
    this.#upgraded = new Set(upgraded.filter(({ format }) => format !== 'other').map(({ id }) => id));
    return { members, behind: members.find(member => !upgraded.includes(member)) };
  }
}
