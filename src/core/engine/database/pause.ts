/**
 * Pauses statements on dedicated connections after each long SQLite step on the main thread (design rules, "Pauses"). During the
 * pause, the node sends heartbeats and serves all other requests. Statements that can move to a runner then get a turn, before
 * those that are bound to the main thread may block it again.
 */

import type { Clock, Timer } from '../../../base/host/types.ts';
import { Queue } from '../../../base/lib/queue.ts';

const LONG_STEP_MS = 100;
/** The maximum length of a pause: long enough for a commit to finish. */
const PAUSE_MS = 250;

export class LongStepPause {
  readonly #clock: Clock;
  #timer: Timer | undefined = undefined;
  /** Runs during the turn of the statements that can move. */
  #turnTimer: Timer | undefined = undefined;
  /** Whether those have had a turn since the last statement that is bound to the main thread resumed. */
  #hadTurn = false;
  readonly #movable = new Queue<() => void>();
  readonly #threadBound = new Queue<() => void>();
  #longStepsMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isActive(): boolean {
    return this.#timer !== undefined;
  }

  /** Whether a statement must wait for `whenResumed`. */
  delays(isThreadBound: boolean): boolean {
    return this.isActive || (isThreadBound && this.#turnTimer !== undefined);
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
  whenResumed(callback: () => void, isThreadBound = false): void {
    const waiting = isThreadBound ? this.#threadBound : this.#movable;
    if (this.delays(isThreadBound)) return waiting.push(callback);
    // Check again, because an earlier callback of that turn may begin a pause.
    this.#clock.defer(() => (this.delays(isThreadBound) ? waiting.push(callback) : callback()));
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
    if (!this.#hadTurn && this.#movable.length > 0 && this.#threadBound.length > 0) {
      this.#hadTurn = true;
      const endTurn = (): void => {
        this.#turnTimer = undefined;
        this.#resume();
      };
      this.#turnTimer = this.#clock.setTimer(PAUSE_MS, endTurn, true);
    }
    this.#resume();
  }

  /** A slow callback starts the next pause, and the remaining ones then wait for its end. */
  #resume(): void {
    while (this.#threadBound.length > 0 && !this.delays(true)) {
      this.#hadTurn = false;
      this.#threadBound.shift()!();
    }
    while (this.#movable.length > 0 && !this.isActive) this.#movable.shift()!();
  }
}
