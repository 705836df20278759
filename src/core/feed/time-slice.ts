/** Limits the time that the feed takes from the node's thread in one turn of the event loop. */

import type { Clock } from '../../base/host/types.ts';

const SLICE_MS = 4;
/** A slice also ends after this many page reads and listener turns, in case the clock's resolution is coarse. */
const SLICE_WORK_UNITS = 4096;
const EVENTS_PER_CLOCK_CHECK = 8;

export class TimeSlice {
  readonly #clock: Clock;
  #endMs = 0;
  #unitsLeft = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  begin(): void {
    this.#endMs = this.#clock.monotonicMs() + SLICE_MS;
    this.#unitsLeft = SLICE_WORK_UNITS;
  }

  /** Counts a page read. Returns false if the slice is over. The first read of a slice always succeeds. */
  tryCountPage(): boolean {
    if (this.#unitsLeft < SLICE_WORK_UNITS - 1 && this.#clock.monotonicMs() >= this.#endMs) this.#unitsLeft = 0;
    return this.#unitsLeft-- > 0;
  }

  /** Like `tryCountPage`, for a listener's turn. Checks the clock only occasionally, because most turns cost less than that check. */
  tryCountEvent(): boolean {
    return this.#unitsLeft % EVENTS_PER_CLOCK_CHECK === 0 ? this.tryCountPage() : this.#unitsLeft-- > 0;
  }
}
