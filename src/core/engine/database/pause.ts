/**
 * Pauses statements on dedicated connections after each long SQLite step on the main thread (design rules, "Pauses"). During the
 * pause, the node sends heartbeats and serves all other requests.
 */

import type { Clock, Timer } from '../../../base/host/types.ts';

const LONG_STEP_MS = 100;
/** The maximum length of a pause: long enough for a commit to finish. */
const PAUSE_MS = 250;

export class LongStepPause {
  readonly #clock: Clock;
  #timer: Timer | undefined = undefined;
  #callbacks: (() => void)[] = [];
  #longStepsMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isActive(): boolean {
    return this.#timer !== undefined;
  }

  /** Records the end of a step that began at `startMs` on the monotonic clock. Begins a pause if it was long. */
  recordStep(startMs: number): void {
    const tookMs = this.#clock.monotonicMs() - startMs;
    if (tookMs < LONG_STEP_MS) return;
    this.#longStepsMs += tookMs;
    this.#timer?.cancel();
    const endSoon = (): void => {
      // If this timer fires late, the heartbeat timer may be due in the same turn. The Raft tick runs two turns after
      // that timer, so wait three turns (design rules, "Late ticks").
      const clock = this.#clock;
      clock.defer(() => clock.defer(() => clock.defer(() => this.#end(timer))));
    };
    // The timer must keep the process alive, because a historical query has no open socket that would.
    const timer = this.#clock.setTimer(Math.min(tookMs, PAUSE_MS), endSoon, true);
    this.#timer = timer;
  }

  /** Calls back in a later turn of the event loop, when no pause is active. */
  whenResumed(callback: () => void): void {
    if (this.isActive) this.#callbacks.push(callback);
    else this.#clock.defer(callback);
  }

  /** Returns the total duration of the long steps since the last call, and resets it. */
  takeLongStepsMs(): number {
    const longMs = this.#longStepsMs;
    this.#longStepsMs = 0;
    return longMs;
  }

  #end(timer: Timer): void {
    // Another long step may have begun a new pause.
    if (timer !== this.#timer) return;
    this.#timer = undefined;
    const waiting = this.#callbacks;
    this.#callbacks = [];
    // A slow callback starts the next pause, and the remaining ones then wait for its end.
    while (waiting.length > 0 && !this.isActive) waiting.shift()!();
    this.#callbacks.unshift(...waiting);
  }
}
