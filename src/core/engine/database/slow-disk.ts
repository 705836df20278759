/** Detects a slow disk from the duration of blocking reads of the page file (design rules, "Prefetching"). */

import type { Clock } from '../../../base/host/types.ts';

/** A faster read blocks the thread for less time than a trial run and a fetch would take. */
const SLOW_READ_MS = 0.3;
/** A read counts for at most this multiple of the threshold in the mean duration, which one preempted read would otherwise dominate. */
const MAX_COUNTED_RATIO = 10 / 3;
const RECENT_READS = 64;
/** After this time, a blocking read must show that the disk is still slow. The duration of a fetch includes other work. */
const SLOW_PERIOD_MS = 2000;

export class SlowDiskDetector {
  readonly #clock: Clock;
  readonly #slowReadMs: number;
  #readStartMs = 0;
  #meanReadMs = 0;
  #slowUntilMs: number | undefined = undefined;
  /** The number of slow reads that have blocked this thread. */
  slowReads = 0;

  constructor(clock: Clock, slowReadMs: number = SLOW_READ_MS) {
    this.#clock = clock;
    this.#slowReadMs = slowReadMs;
  }

  readBegan(): void {
    this.#readStartMs = this.#clock.monotonicMs();
  }

  readEnded(): void {
    const nowMs = this.#clock.monotonicMs();
    const readMs = Math.min(nowMs - this.#readStartMs, MAX_COUNTED_RATIO * this.#slowReadMs);
    this.#meanReadMs += (readMs - this.#meanReadMs) / RECENT_READS;
    if (readMs <= this.#slowReadMs) return;
    this.slowReads++;
    if (this.#meanReadMs > this.#slowReadMs) this.#slowUntilMs = nowMs + SLOW_PERIOD_MS;
  }

  /** Stays true until `endPeriodIfDue` is called. */
  get isSlow(): boolean {
    return this.#slowUntilMs !== undefined;
  }

  endPeriodIfDue(): void {
    if (this.#slowUntilMs !== undefined && this.#clock.monotonicMs() > this.#slowUntilMs) this.#slowUntilMs = undefined;
  }
}
