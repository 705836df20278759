/** Yields to the event loop periodically, so that a request with many statements does not block other clients. */

import type { Clock } from '../../base/host/types.ts';

const SLICE_MS = 10;

export class TimeSlicer {
  readonly #clock: Clock;
  #endMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#endMs = clock.monotonicMs() + SLICE_MS;
  }

  /** Yields to the event loop if the time slice is used up. Await it between statements, which may never yield. */
  async yieldIfDue(): Promise<void> {
    if (this.#clock.monotonicMs() < this.#endMs) return;
    await new Promise<void>(resolve => this.#clock.defer(resolve));
    this.#endMs = this.#clock.monotonicMs() + SLICE_MS;
  }
}
