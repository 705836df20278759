/** The time that a call may still spend waiting for a connection to the leader, across all its attempts. */

import type { Clock, Timer } from '../../base/host/types.ts';

/** How often a waiting call checks whether it is behind writers. */
const REFUND_INTERVAL_MS = 1000;

export class WaitBudget {
  readonly #clock: Clock;
  #leftMs: number;
  #refundableMs: number;
  #waitStartMs: number | undefined = undefined;
  /** The time behind writers that has not counted. */
  refundedMs = 0;

  /** Up to `refundableMs` of waiting behind writers does not count, so that `limitMs` remains for finding a leader. */
  constructor(clock: Clock, limitMs: number, refundableMs = 0) {
    this.#clock = clock;
    this.#leftMs = limitMs;
    this.#refundableMs = refundableMs;
  }

  get leftMs(): number {
    return this.#leftMs - (this.#waitStartMs === undefined ? 0 : this.#clock.monotonicMs() - this.#waitStartMs);
  }

  /** Starts the clock, unless it is already running. */
  start(): void {
    this.#waitStartMs ??= this.#clock.monotonicMs();
  }

  /** Stops the clock, because the call has a connection. */
  stop(): void {
    this.#leftMs = this.leftMs;
    this.#waitStartMs = undefined;
  }

  /** Starts the clock, and calls `expired` when no time is left. Returns a function that cancels that call. */
  watch(isBehindWriters: () => boolean, expired: () => void): () => void {
    this.start();
    const schedule = (): Timer => {
      const leftMs = Math.max(this.leftMs, 0);
      const stepMs = Math.ceil(Math.min(leftMs, this.#refundableMs, REFUND_INTERVAL_MS));
      if (stepMs === 0) return this.#clock.setTimer(leftMs, expired, true);
      const startMs = this.#clock.monotonicMs();
      const check = (): void => {
        if (isBehindWriters()) this.#refund(Math.min(this.#clock.monotonicMs() - startMs, this.#refundableMs));
        timer = schedule();
      };
      return this.#clock.setTimer(stepMs, check, true);
    };
    let timer = schedule();
    return () => timer.cancel();
  }

  #refund(ms: number): void {
    this.#refundableMs -= ms;
    this.#leftMs += ms;
    this.refundedMs += ms;
  }
}
