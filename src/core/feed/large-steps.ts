/**
 * Limits the memory used by large steps. A part has at least one row, so it can have any size. The node therefore computes
 * at most one part of initial rows and one part of changes at a time, and no part while the memory for unread responses is
 * at its limit. Initial rows and changes do not wait for each other, because the diff of a VACUUM can read a whole database
 * for a single part.
 */

import type { Engine } from '../engine/index.ts';
import type { FeedListener } from './watched-database.ts';

const KINDS = ['initial', 'changes'] as const;
type LargeStepKind = (typeof KINDS)[number];

export class LargeStepLimiter {
  readonly #engine: Engine;
  readonly #waiting = { initial: new Set<FeedListener>(), changes: new Set<FeedListener>() };
  readonly #activeListeners = new Map<LargeStepKind, FeedListener>();

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /** Returns whether the listener may work on its next part. If not, it is woken later. */
  tryAcquire(listener: FeedListener, kind: LargeStepKind): boolean {
    if (!this.#activeListeners.has(kind) && !this.#engine.unread.isOverLimit) this.#activeListeners.set(kind, listener);
    if (this.#activeListeners.get(kind) !== listener) this.#waiting[kind].add(listener);
    return this.#activeListeners.get(kind) === listener;
  }

  /** Releases the listener's turn. Must be called when the listener has its part, or no longer wants it. */
  release(listener: FeedListener): void {
    for (const kind of KINDS) {
      this.#waiting[kind].delete(listener);
      if (this.#activeListeners.get(kind) !== listener) continue;
      this.#activeListeners.delete(kind);
      this.retry();
    }
  }

  /** Must be called every second. If listeners are waiting for memory, disconnects clients that do not read their responses. */
  tick(): void {
    if (KINDS.some(kind => this.#waiting[kind].size > 0)) this.#engine.unread.admit(0);
    this.retry();
  }

  /** Wakes the waiting listeners. Must be called whenever clients may have read responses and so freed memory. */
  retry(): void {
    for (const kind of KINDS) {
      if (this.#activeListeners.has(kind)) continue;
      for (const listener of this.#waiting[kind]) listener.wake();
      this.#waiting[kind].clear();
    }
  }
}
