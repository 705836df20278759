/**
 * Lets followers know of each commit at once, if clients read their copies (design rules, "Local reads"). Otherwise the
 * commit index travels with the next entries or the next heartbeat.
 */

import type { CoreLoop } from './core-loop.ts';

/** A busy leader sends further entries within this time, and the commit index with them. */
const ANNOUNCE_MS = 1;

export class Announcements {
  readonly #loop: CoreLoop;
  /** Clients that read the copy of this node. */
  #readers = 0;
  #isWaiting = false;

  constructor(loop: CoreLoop) {
    this.#loop = loop;
  }

  /** Must be called when a client begins to read the copy of this node. The returned function must be called at its end. */
  readerCame(): () => void {
    this.#count(1);
    return () => this.#count(-1);
  }

  #count(change: 1 | -1): void {
    const had = this.#readers > 0;
    this.#readers += change;
    const isWanted = this.#readers > 0;
    if (isWanted !== had) this.#loop.guardedStep({ kind: 'wantCommits', isWanted });
  }

  /** Must be called after each step of the core. */
  stepped(): void {
    const { raft, clock } = this.#loop;
    if (this.#isWaiting || !raft.hasUnannounced) return;
    this.#isWaiting = true;
    const index = raft.commitIndex;
    clock.setTimer(ANNOUNCE_MS, () => {
      this.#isWaiting = false;
      if (!this.#loop.isStopped) this.#loop.guardedStep({ kind: 'announce', index });
    });
  }
}
