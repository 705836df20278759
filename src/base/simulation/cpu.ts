/**
 * The CPU of a simulated machine, modeled as the event loop of its process. Callbacks run sequentially in the order of Node's
 * loop: due timers, then disk and network events, then deferred callbacks. Each callback takes `costMs`, which is 0 by default.
 * No callback runs while the machine is paused.
 */

import type { Scheduler } from './scheduler.ts';

const PHASES = ['timer', 'io', 'deferred'] as const;
export type Phase = (typeof PHASES)[number];

export class SimulatedCpu {
  /** Returns the CPU time that the next callback takes. */
  costMs: () => number = () => 0;
  readonly #scheduler: Scheduler;
  readonly #queues: Readonly<Record<Phase, (() => void)[]>> = { timer: [], io: [], deferred: [] };
  #phaseIndex = 0;
  /** How many more callbacks run in the current phase before the loop moves to the next phase. */
  #remainingInPhase = 0;
  #busyUntilMs = 0;
  #isPaused = false;
  #isWakeScheduled = false;
  /** The total time for which the machine was suspended. */
  #suspendedMs = 0;

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler;
  }

  /** The machine's monotonic clock. */
  get nowMs(): number {
    return this.#scheduler.nowMs - this.#suspendedMs;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** Runs a callback as soon as the processor is free. */
  run(phase: Phase, callback: () => void): void {
    const isIdle = !this.#isPaused && !this.#isWakeScheduled && this.#scheduler.nowMs >= this.#busyUntilMs;
    if (isIdle) return this.#execute(callback);
    this.#queues[phase].push(callback);
    this.#scheduleNext();
  }

  /** Pauses the process, as SIGSTOP or CPU starvation would. The clock keeps running. */
  pause(durationMs: number): void {
    this.#pause(durationMs, 0);
  }

  /** Suspends the virtual machine. Its clock stands still, so it does not notice that time has passed. */
  suspend(durationMs: number): void {
    this.#pause(durationMs, durationMs);
  }

  #pause(durationMs: number, lostMs: number): void {
    if (this.#isPaused) return;
    this.#isPaused = true;
    this.#scheduler.schedule(durationMs, () => {
      this.#isPaused = false;
      this.#suspendedMs += lostMs;
      this.#scheduleNext();
    });
  }

  #execute(callback: () => void): void {
    this.#busyUntilMs = this.#scheduler.nowMs + this.costMs();
    callback();
  }

  #scheduleNext(): void {
    if (this.#isWakeScheduled || this.#isPaused || PHASES.every(phase => this.#queues[phase].length === 0)) return;
    this.#isWakeScheduled = true;
    this.#scheduler.scheduleAt(this.#busyUntilMs, () => {
      this.#isWakeScheduled = false;
      if (!this.#isPaused) this.#execute(this.#nextCallback());
      this.#scheduleNext();
    });
  }

  #nextCallback(): () => void {
    while (this.#remainingInPhase === 0) {
      this.#phaseIndex = (this.#phaseIndex + 1) % PHASES.length;
      this.#remainingInPhase = this.#queues[PHASES[this.#phaseIndex]!].length;
    }
    this.#remainingInPhase--;
    return this.#queues[PHASES[this.#phaseIndex]!].shift()!;
  }
}
