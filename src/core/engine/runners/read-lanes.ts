/**
 * Divides the read runners between short and long reads (design rules, "Read scheduling"). A read's duration is unknown
 * until it ends, so it passes through lanes as it ages. A lane is a share of the threads, not a particular thread.
 */

import type { SqliteLimits } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';

/**
 * - `new`: reads that have hardly run yet.
 * - `proven`: reads whose statement was short the last time. A flood of new long reads cannot delay them.
 * - `unproven`: other reads that may still turn out to be short.
 * - `long`: all others.
 */
export type Lane = 'new' | 'proven' | 'unproven' | 'long';

/** Each of these lanes has one thread reserved. */
export const SHORT_LANES: readonly Lane[] = ['proven', 'unproven', 'new'];
/** The lanes in the order in which they get shared threads. */
export const LANES: readonly Lane[] = ['long', ...SHORT_LANES];

export const LONG_READ_MS = 250;
/** The age at which a read must leave a lane. */
export const MAX_AGE_MS: Readonly<Record<Lane, number>> = {
  new: 10,
  proven: LONG_READ_MS,
  unproven: LONG_READ_MS,
  long: Infinity,
};

/** The age at which a read lowers the priority of its thread (design rules, "Thread priorities"). */
export const LOW_PRIORITY_AFTER_MS = 1000;

const MIN_SHARED_THREADS = 2;

/** Returns the lanes in which a read may run. `lastRunMs` is the duration of its statement's last run, if that was short. */
export function lanesOf(ageMs: number, lastRunMs: number | undefined): readonly Lane[] {
  if (ageMs >= LONG_READ_MS) return ['long'];
  if (lastRunMs === undefined) return ageMs < MAX_AGE_MS.new ? ['new'] : ['unproven'];
  return Math.max(ageMs, lastRunMs) < MAX_AGE_MS.new ? ['new', 'proven'] : ['proven'];
}

/** Whether one more read may run in `lane`. `occupied` has the lane of each running read. */
export function hasRoom(lane: Lane, occupied: readonly Lane[], sharedThreads: number): boolean {
  const lanes = [...occupied, lane];
  const reservedInUse = SHORT_LANES.filter(short => lanes.includes(short)).length;
  return lanes.length - reservedInUse <= sharedThreads;
}

/** Returns a read runner's limits. They are the same for all runners, so that no error depends on the thread. */
export function runnerLimitsOf({ sqlite }: EngineOptions): SqliteLimits {
  return { ...sqlite, heapBytes: sqlite.heapBytes / 2, tempBytes: sqlite.tempBytes / 2 };
}

/** Returns the number of threads that any read may use: one per core, as far as their heaps fit in half the budget. */
export function sharedThreadsOf(options: EngineOptions, cores: number): number {
  const affordable = Math.floor(options.maxMemoryBytes / 2 / runnerLimitsOf(options).heapBytes);
  return Math.max(MIN_SHARED_THREADS, Math.min(cores, affordable));
}
