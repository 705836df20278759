/** Decides whether a log write may block the node's thread, which then answers no read (design rules, "Blocking log writes"). */

/**
 * - `shared`: other code runs in the node's thread.
 * - `worker`: the node has its own thread, but shares libuv's pool with an application.
 * - `process`: the node has the whole process.
 */
export type ThreadUse = 'shared' | 'worker' | 'process';

/** A node expects more reads for this long after the last one. */
const READS_EXPECTED_MS = 10_000;

interface NodeActivity {
  readonly isOnlyVoter: boolean;
  readonly hasLocalReaders: boolean;
  /** A counter keeps the clock out of the read path. */
  readonly readCount: number;
}

export class BlockingPolicy {
  readonly #threadUse: ThreadUse;
  #readCount = 0;
  #readsExpectedUntilMs = -Infinity;

  constructor(threadUse: ThreadUse) {
    this.#threadUse = threadUse;
  }

  allows(node: NodeActivity, nowMs: number): boolean {
    if (this.#threadUse !== 'process') return this.#threadUse === 'worker';
    if (node.readCount !== this.#readCount) this.#readsExpectedUntilMs = nowMs + READS_EXPECTED_MS;
    this.#readCount = node.readCount;
    return node.isOnlyVoter && !node.hasLocalReaders && nowMs >= this.#readsExpectedUntilMs;
  }
}
