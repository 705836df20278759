/** Timers built on a `Clock`. */

import type { Clock, Timer } from './types.ts';

/** Resolves after `delayMs`. With `keepsProcess`, the pending timer keeps the process alive. */
export function sleep(clock: Clock, delayMs: number, keepsProcess = false): Promise<void> {
  return new Promise(resolve => clock.setTimer(delayMs, resolve, keepsProcess));
}

/** Settles like `work`, or resolves with undefined after `limitMs`. The work itself continues. */
export function waitAtMost<T>(
  clock: Clock,
  limitMs: number,
  work: Promise<T>,
  keepsProcess = true,
): Promise<T | undefined> {
  let timer: Timer;
  const timeout = new Promise<undefined>(
    resolve => (timer = clock.setTimer(limitMs, () => resolve(undefined), keepsProcess)),
  );
  return Promise.race([work, timeout]).finally(() => timer.cancel());
}

/** Calls back repeatedly until the timer is canceled. Keeps the process alive meanwhile. */
export function repeatEvery(clock: Clock, intervalMs: number, callback: () => void): Timer {
  const tick = (): void => {
    timer = clock.setTimer(intervalMs, tick, true);
    callback();
  };
  let timer = clock.setTimer(intervalMs, tick, true);
  return { cancel: () => timer.cancel() };
}

/** Resolves after `delayMs`, or as soon as `signal` is aborted. */
export async function sleepUnlessAborted(clock: Clock, delayMs: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return;
  let wake!: () => void;
  const aborted = new Promise<void>(resolve => (wake = resolve));
  signal.addEventListener('abort', wake);
  await waitAtMost(clock, delayMs, aborted);
  signal.removeEventListener('abort', wake);
}
