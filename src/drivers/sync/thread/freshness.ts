/**
 * Whether a replica may serve the application's reads: it may if it has applied the required index (design rules, "Reads in the
 * application's thread"). An own write, a sibling's commit and a lock each raise that index. A confirmed read instead waits for
 * its own index with `waitAs`, and may run even while `isBehind` is true.
 */

export interface FollowedLog {
  /** A lower bound of the applied log index, or -1 if the replica cannot serve reads. */
  readonly appliedIndex: number;
  /** Resolves with true if the replica applies `index` within the timeout. */
  waitForIndex(index: number, timeoutMs: number): Promise<boolean>;
  /** Asks the leader for its commit index. Resolves with undefined if there is none by `endMs`, or if it runs C dqlite. */
  requestCommitIndex(endMs: number): Promise<number | undefined>;
}

/** A read waits only briefly, so its timeout says less about the replica than that of `catchUp`. */
type Waiter = 'read' | 'catchUp';

export class Freshness {
  readonly #replica: FollowedLog;
  readonly #nowMs: () => number;
  #requiredIndex = 0;
  /** Each requirement gets a number. The first is that the application may have written before this replica was opened. */
  #lastRequirement = 1;
  /** The latest requirement whose index is known. That index also covers all earlier ones. */
  #lastKnown = 0;
  #lastFinished = 1;
  /** The index for which a wait has timed out, until the replica has applied it. */
  readonly #missedIndexes: Record<Waiter, number | undefined> = { read: undefined, catchUp: undefined };

  constructor(replica: FollowedLog, nowMs: () => number) {
    this.#replica = replica;
    this.#nowMs = nowMs;
  }

  /** Whether the replica may be missing some of the application's writes. */
  get isBehind(): boolean {
    return this.#lastKnown < this.#lastRequirement || this.#replica.appliedIndex < this.#requiredIndex;
  }

  get isCatchingUp(): boolean {
    return this.#lastFinished < this.#lastRequirement;
  }

  /** Makes the required index unknown until a later `catchUp` learns it. */
  invalidate(): void {
    this.#lastFinished = ++this.#lastRequirement;
  }

  /**
   * Requires `index`, or everything committed so far if it is undefined. Resolves with whether the replica has applied that by
   * `endMs` on the monotonic clock.
   */
  async catchUp(endMs: number, index?: number): Promise<boolean> {
    const requirement = ++this.#lastRequirement;
    const needed = index ?? (await this.#replica.requestCommitIndex(endMs));
    if (needed !== undefined) {
      this.#requiredIndex = Math.max(this.#requiredIndex, needed);
      this.#lastKnown = Math.max(this.#lastKnown, requirement);
    }
    const leftMs = Math.max(0, Math.ceil(endMs - this.#nowMs()));
    const isReached = needed !== undefined && (await this.waitAs('catchUp', needed, leftMs));
    this.#lastFinished = Math.max(this.#lastFinished, requirement);
    return isReached;
  }

  /** Like `waitForIndex`, and remembers a timeout for `isStalled`. */
  async waitAs(waiter: Waiter, index: number, timeoutMs: number): Promise<boolean> {
    if (await this.#replica.waitForIndex(index, timeoutMs)) return true;
    const missed = this.#missedIndexes[waiter];
    if (missed === undefined || this.#replica.appliedIndex >= missed) this.#missedIndexes[waiter] = index;
    return false;
  }

  /** Whether the replica still has not applied an index for which a wait timed out, so that another wait would only add delay. */
  async isStalled(waiter: Waiter): Promise<boolean> {
    const missed = this.#missedIndexes[waiter];
    if (missed === undefined) return false;
    if (!(await this.#replica.waitForIndex(missed, 0))) return true;
    if (this.#missedIndexes[waiter] === missed) this.#missedIndexes[waiter] = undefined;
    return false;
  }
}
