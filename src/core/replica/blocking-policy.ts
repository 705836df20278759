/** Decides whether a log write may block the node's thread, which then answers no read (design rules, "Blocking log writes"). */

/**
 * - `shared`: other code runs in the node's thread.
 * - `worker`: the node has its own thread, but shares libuv's pool with an application.
 * - `process`: the node has the whole process.
 */
export type ThreadUse = 'shared' | 'worker' | 'process';

/** A node expects more reads for this long after the last one. */
const READS_EXPECTED_MS = 10_000;

export class BlockingPolicy {
  /** Whether a read has arrived since the last write. Setting a flag keeps the clock out of the read path. */
  hasNewRead = false;
  readonly #threadUse: ThreadUse;
  #readsExpectedUntilMs = -Infinity;

  constructor(threadUse: ThreadUse) {
    this.#threadUse = threadUse;
  }

  allows(node: { readonly isOnlyVoter: boolean; readonly hasLocalReaders: boolean }, nowMs: number): boolean {
    if (this.#threadUse !== 'process') return this.#threadUse === 'worker';
    if (this.hasNewRead) this.#readsExpectedUntilMs = nowMs + READS_EXPECTED_MS;
    this.hasNewRead = false;
    return node.isOnlyVoter && !node.hasLocalReaders && nowMs >= this.#readsExpectedUntilMs;
  }
}
