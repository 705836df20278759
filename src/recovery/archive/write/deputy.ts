/**
 * Decides whether a follower archives on behalf of the leader. If the leader runs C dqlite, has no archive or cannot
 * reach it, the capable member with the lowest ID becomes its deputy. If two members both act as deputy, they only duplicate work.
 *
 * A cluster bootstrapped by C dqlite has no identity until a dqlite-node member becomes leader. Until then, the members
 * agree on a provisional identity, which names the archive. The first dqlite-node leader proposes it as the real one.
 */

import { encodeHex } from '../../../base/lib/bytes.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import type { ServerId, Term } from '../../../core/raft/index.ts';
import { MINUTE_MS, randomBytes, type ArchiverOptions, type MemberArchiveInfo } from '../archived-node.ts';
import type { MemberSurvey } from '../member-survey.ts';

const INTERVAL_MS = 5 * MINUTE_MS;
/** The query interval while the leader is not known to archive. It is shorter because the leader's deputy may stop at any time. */
const DEPUTY_INTERVAL_MS = MINUTE_MS;
/** The wait before creating a provisional identity. A dqlite-node leader sends the real one well within this time. */
const IDENTITY_WAIT_MS = 5000;
const ID_BYTES = 16;

export class ArchiveDeputy {
  readonly #options: ArchiverOptions;
  readonly #survey: MemberSurvey;
  readonly #onChange: () => void;
  /** The leader under which `#isDeputy` was determined. */
  #leaderId: ServerId | undefined = undefined;
  #term: Term | undefined = undefined;
  #isDeputy = false;
  #leaderAtLastQuery: ServerId | undefined = undefined;
  #nextQueryMs = 0;
  /** No provisional identity is created before this time. */
  #earliestCreateIdMs = 0;
  #isQuerying = false;

  constructor(options: ArchiverOptions, survey: MemberSurvey, changed: () => void) {
    this.#options = options;
    this.#survey = survey;
    this.#onChange = changed;
  }

  get isDeputy(): boolean {
    const { node } = this.#options;
    return this.#isDeputy && node.leaderId === this.#leaderId && node.leaderId !== node.id;
  }

  /** Whether this node has queried the members since the current leader was elected. */
  get hasQueriedMembers(): boolean {
    return this.#leaderAtLastQuery !== undefined && this.#leaderAtLastQuery === this.#options.node.leaderId;
  }

  /** Queries the members if a query is due. Returns the monotonic time at which to call it again. */
  tick(): number {
    const { node, clock } = this.#options;
    const nowMs = clock.monotonicMs();
    const hasId = (node.clusterId ?? node.provisionalId) !== undefined;
    if (node.leaderId !== this.#leaderId) {
      [this.#leaderId, this.#isDeputy] = [node.leaderId, false];
      [this.#nextQueryMs, this.#earliestCreateIdMs] = [nowMs, nowMs + IDENTITY_WAIT_MS];
    }
    // Query again in a new term, because the same leader may have restarted with different options.
    if (node.term !== this.#term) [this.#term, this.#nextQueryMs] = [node.term, nowMs];
    if (node.leaderId === undefined) return nowMs + (hasId ? INTERVAL_MS : IDENTITY_WAIT_MS);
    if (node.leaderId === node.id && hasId) return Infinity;
    if (nowMs >= this.#nextQueryMs && !this.#isQuerying) {
      this.#nextQueryMs = nowMs + (hasId ? INTERVAL_MS : IDENTITY_WAIT_MS);
      void this.#queryMembers();
    }
    return this.#nextQueryMs;
  }

  async #queryMembers(): Promise<void> {
    const { node, logger, clock } = this.#options;
    const leaderId = this.#leaderId;
    this.#isQuerying = true;
    try {
      const members = await this.#survey.queryMembers();
      const capable = members.filter(({ canArchive }) => canArchive);
      const isFirst = capable.every(({ id }) => id >= node.id) && capable.some(({ id }) => id === node.id);
      const leader = members.find(({ id }) => id === leaderId);
      const isReplaced = leader?.hasResponded === true && !leader.canArchive;
      if (leaderId === this.#leaderId) this.#isDeputy = isFirst && isReplaced;
      if (leader?.canArchive !== true)
        this.#nextQueryMs = Math.min(this.#nextQueryMs, clock.monotonicMs() + DEPUTY_INTERVAL_MS);
      if (node.clusterId === undefined)
        await this.#agreeOnProvisionalId(members, isFirst && clock.monotonicMs() >= this.#earliestCreateIdMs);
    } catch (error) {
      logger.warn({ error: messageOf(error) }, 'could not determine which node is writing the archive');
    } finally {
      [this.#isQuerying, this.#leaderAtLastQuery] = [false, leaderId];
      this.#onChange();
    }
  }

  /** Agrees on a provisional cluster ID. Partitioned members may choose different IDs, so all adopt the lowest. */
  async #agreeOnProvisionalId(members: readonly MemberArchiveInfo[], mayCreate: boolean): Promise<void> {
    const { node, random } = this.#options;
    const real = members.find(({ clusterId }) => clusterId !== undefined)?.clusterId;
    let id = real ?? members.flatMap(({ provisionalId }) => provisionalId ?? []).toSorted()[0];
    if (mayCreate) id ??= encodeHex(randomBytes(random, ID_BYTES));
    if (id !== undefined && id !== node.provisionalId) await node.saveProvisionalId(id);
  }
}
