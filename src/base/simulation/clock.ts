/**
 * The clock of one simulated process. Its timers and deferred callbacks are events of the simulation. After the process
 * has ended, they do nothing.
 */

import type { Clock, Timer } from '../host/types.ts';
import { SimulatedCpu, type Phase } from './cpu.ts';
import type { Scheduler } from './scheduler.ts';

/** The wall-clock time at the start of a simulation: 1 January 2026. */
const WALL_START_MS = 1_767_225_600_000;
/** Node's shortest timer. */
const TIMER_MIN_MS = 1;
/** The tolerance for floating-point rounding errors in sums of simulated times. */
const ROUNDING_MS = 1e-3;

export class SimulatedClock implements Clock {
  readonly #scheduler: Scheduler;
  readonly #cpu: SimulatedCpu;
  #wallOffsetMs = WALL_START_MS;
  #stopped = false;

  constructor(scheduler: Scheduler, processor: SimulatedCpu = new SimulatedCpu(scheduler)) {
    this.#scheduler = scheduler;
    this.#cpu = processor;
  }

  monotonicMs(): number {
    return this.#cpu.nowMs;
  }

  wallMs(): number {
    return this.#scheduler.nowMs + this.#wallOffsetMs;
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    return this.#schedule('timer', Math.max(TIMER_MIN_MS, delayMs), callback);
  }

  defer(callback: () => void): void {
    this.#schedule('deferred', 0, callback);
  }

  /** Steps the wall clock forward or backward, as an administrator could. */
  stepWallClock(byMs: number): void {
    this.#wallOffsetMs += byMs;
  }

  /** Disables all timers and deferred callbacks, as the end of the process does. */
  stop(): void {
    this.#stopped = true;
  }

  #schedule(phase: Phase, delayMs: number, callback: () => void): Timer {
    const dueMs = this.monotonicMs() + delayMs;
    let isCanceled = false;
    const arm = (restMs: number): Timer =>
      this.#scheduler.schedule(restMs, () =>
        this.#cpu.run(phase, () => {
          if (isCanceled || this.#stopped) return;
          // If the machine's clock was suspended, the timer is not due yet.
          const leftMs = dueMs - this.monotonicMs();
          if (leftMs > ROUNDING_MS) timer = arm(leftMs);
          else callback();
        }),
      );
    let timer = arm(delayMs);
    return {
      cancel: () => {
        isCanceled = true;
        timer.cancel();
      },
    };
  }
}
