/** Lets other clients have their turn while a request with many statements runs. */

import type { Clock } from '../../base/host/types.ts';

const TURN_MS = 10;

export class TimeSlicer {
  readonly #clock: Clock;
  #endMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#endMs = clock.monotonicMs() + TURN_MS;
  }

  /**
   * Must be awaited between two statements. Otherwise all statements that need neither the disk nor other members would
   * run in one turn of the event loop, however many there are.
   */
  async next(): Promise<void> {
    if (this.#clock.monotonicMs() < this.#endMs) return;
    await new Promise<void>(resolve => this.#clock.defer(resolve));
    this.#endMs = this.#clock.monotonicMs() + TURN_MS;
  }
}
