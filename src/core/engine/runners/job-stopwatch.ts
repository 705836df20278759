/** Times a runner's job from the main thread, because a runner cannot report from an uninterruptible loop. */

import type { Clock, Timer } from '../../../base/host/types.ts';

const MIN_INTERVAL_MS = 5;
const MAX_INTERVAL_MS = 500;
/** The interval is this fraction of the time so far, so that a long job needs few samples. */
const PRECISION = 1 / 8;

export class JobStopwatch {
  /** The times between the first and the latest sample. A job that ends before the first costs no system call. */
  cpuMs = 0;
  elapsedMs = 0;
  readonly #clock: Clock;
  readonly #threadCpuMs: () => number | undefined;
  readonly #onSample: () => void;
  #first: { readonly cpuMs: number; readonly nowMs: number } | undefined = undefined;
  #timer: Timer;

  /** `threadCpuMs` returns undefined until the thread has begun the job. */
  constructor(clock: Clock, threadCpuMs: () => number | undefined, onSample: () => void) {
    this.#clock = clock;
    this.#threadCpuMs = threadCpuMs;
    this.#onSample = onSample;
    this.#timer = this.#scheduleSample();
  }

  stop(): void {
    this.#timer.cancel();
  }

  #scheduleSample(): Timer {
    const intervalMs = Math.min(MAX_INTERVAL_MS, Math.max(MIN_INTERVAL_MS, Math.round(this.elapsedMs * PRECISION)));
    return this.#clock.setTimer(intervalMs, () => this.#sample());
  }

  #sample(): void {
    this.#timer = this.#scheduleSample();
    const cpuMs = this.#threadCpuMs();
    if (cpuMs === undefined) return;
    const nowMs = this.#clock.monotonicMs();
    this.#first ??= { cpuMs, nowMs };
    this.cpuMs = cpuMs - this.#first.cpuMs;
    this.elapsedMs = nowMs - this.#first.nowMs;
    this.#onSample();
  }
}
