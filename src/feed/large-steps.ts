/**
 * Limits the memory of large steps. A part has at least one row, so it can have any size. The node therefore computes
 * one such part at a time, and none while unread responses are at their limit.
 */

import type { Engine } from '../engine/index.ts';
import type { Listener } from './watched-database.ts';

export class LargeSteps {
  readonly #engine: Engine;
  readonly #waiting = new Set<Listener>();
  #computing: Listener | undefined = undefined;

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /** Returns whether the listener may work on its next part. If not, it is woken later. */
  enter(listener: Listener): boolean {
    if (this.#computing === undefined && !this.#engine.unread.isOverLimit) this.#computing = listener;
    if (this.#computing !== listener) this.#waiting.add(listener);
    return this.#computing === listener;
  }

  /** Must be called when the listener has its part, or does not want it now. */
  leave(listener: Listener): void {
    this.#waiting.delete(listener);
    if (this.#computing !== listener) return;
    this.#computing = undefined;
    this.retry();
  }

  /** Must be called every second. Disconnects clients that do not read if listeners wait for their memory. */
  tick(): void {
    if (this.#waiting.size > 0) this.#engine.unread.admit(0);
    this.retry();
  }

  /** Must be called when responses may have been read. */
  retry(): void {
    if (this.#computing !== undefined) return;
    for (const listener of this.#waiting) listener.wake();
    this.#waiting.clear();
  }
}
