/**
 * Decides which reads may run, which threads get a low priority, and how far the pool grows (design rules, "Read scheduling"
 * and "Thread priorities").
 *
 * These functions are pure: `read-runners.ts` keeps the queues and the threads, and acts on the results.
 */

import { hasRoom, LANES, LOW_PRIORITY_AFTER_MS, SHORT_LANES, type Lane } from './read-lanes.ts';

/** The members of `ScheduledRead` that the rules use. */
export interface ReadFacts {
  readonly ageMs: number;
  readonly rows: number;
  readonly holdsWriteLock: boolean;
}

/** The members of `ReadRunner` that the rules use. */
export interface RunnerFacts {
  /** The reads whose statements are open on the runner. */
  readonly jobs: { keys(): Iterable<ReadFacts> };
  readonly running: ReadFacts | undefined;
  /** The lane of the running read. An idle runner keeps its last one. */
  readonly lane: Lane;
  /** False while the thread is starting. */
  readonly hasReplied: boolean;
  readonly hasLowPriority: boolean;
}

export interface PoolFacts {
  readonly runners: ReadonlySet<RunnerFacts>;
  readonly sharedThreads: number;
  /** The size of the pool when the system refused another thread, or Infinity. */
  readonly systemThreadLimit: number;
  readonly cores: number;
}

function busyRunnersOf({ runners }: PoolFacts): RunnerFacts[] {
  return [...runners].filter(({ running }) => running !== undefined);
}

function loweredCountOf({ runners }: PoolFacts): number {
  return [...runners].filter(({ hasLowPriority }) => hasLowPriority).length;
}

// --- Admission --------------------------------------------------------------------------------------------------

/**
 * Returns whether one more read may run in `lane`. `except` is the read's runner, if the read is changing lanes.
 * A lock holder must not wait for a thread with a low priority, so each such thread makes room for one holder's long read.
 */
export function mayAdmit(pool: PoolFacts, lane: Lane, holdsWriteLock: boolean, except?: RunnerFacts): boolean {
  const busy = busyRunnersOf(pool).filter(runner => runner !== except);
  const lowered = busy.filter(({ hasLowPriority }) => hasLowPriority).length;
  const holders = busy.filter(runner => runner.lane === 'long' && runner.running!.holdsWriteLock).length;
  const added = Math.min(lowered, holders + Number(holdsWriteLock && lane === 'long'));
  const occupied = busy.map(runner => runner.lane);
  return hasRoom(lane, occupied, pool.sharedThreads + added);
}

/** Unused reservations are first, in case threads are still starting. Long reads are next, because they have none. */
export function lanesByPriority(pool: PoolFacts): Lane[] {
  const busy = busyRunnersOf(pool);
  const unused = SHORT_LANES.filter(lane => busy.every(runner => runner.lane !== lane));
  return [...unused, ...LANES];
}

/** A lock holder that produces rows takes turns like any other read, or two of them could keep the lane forever. */
export function isUrgent({ holdsWriteLock, rows }: ReadFacts): boolean {
  return holdsWriteLock && rows === 0;
}

// --- Thread priorities ------------------------------------------------------------------------------------------

export function shouldLowerPriority(pool: PoolFacts, runner: RunnerFacts): boolean {
  if (runner.hasLowPriority || runner.lane !== 'long') return false;
  if ((runner.running?.ageMs ?? 0) < LOW_PRIORITY_AFTER_MS) return false;
  if ([...runner.jobs.keys()].some(({ holdsWriteLock }) => holdsWriteLock)) return false;
  // The system may refuse to start a replacement, and short reads need a thread.
  const hasOther = [...pool.runners].some(other => other !== runner && other.hasReplied && !other.hasLowPriority);
  if (!hasOther || pool.systemThreadLimit !== Infinity) return false;
  // Each such thread lets the pool grow by one, so their number needs a limit.
  return loweredCountOf(pool) < pool.sharedThreads;
}

// --- The size of the pool ---------------------------------------------------------------------------------------

/** Returns the highest target size that the pool may set now. */
export function maxTargetSize(pool: PoolFacts): number {
  return Math.min(pool.sharedThreads + SHORT_LANES.length + loweredCountOf(pool), pool.systemThreadLimit);
}

/**
 * Returns the size that the pool never exceeds: the shared and reserved threads, and a replacement for each thread that
 * may be lowered. `maxTargetSize` is not such a bound, because a lowered thread can stop before its replacement starts.
 */
export function sizeLimit(sharedThreads: number): number {
  const maxLowered = sharedThreads;
  return sharedThreads + SHORT_LANES.length + maxLowered;
}

/**
 * Returns the size to which the pool grows now, on its way to `targetSize`.
 * A thread loads its code at normal priority, so those that start together must leave a core for the main thread.
 */
export function nextSize({ runners, cores }: PoolFacts, targetSize: number): number {
  const started = [...runners].filter(({ hasReplied }) => hasReplied).length;
  return Math.min(targetSize, started + Math.max(1, cores - 1));
}
