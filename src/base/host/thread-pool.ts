/** Rations and observes libuv's thread pool, which the logs of a process share with background reads and the application. */

import { randomFill } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';
import { currentOsThreadId, UNKNOWN_THREAD } from './cpu-time.ts';
import { realClock } from './real-clock.ts';
import type { ReadPermits, ThreadPoolState } from './types.ts';

const DEFAULT_POOL_SIZE = 4;
const MAX_POOL_SIZE = 1024;
/** `cli/start.cts` sets this if it has sized the pool. */
const POOL_SIZE_KEY = 'dqlite-node:thread-pool-size';
const PERMITS_KEY = 'dqlite-node:read-permits';
/** The pool counts as full if an empty job takes this long, and for `SAMPLE_LIFE_MS` after that job. */
const FULL_WAIT_MS = 50;
const SAMPLE_LIFE_MS = 1000;
export const WORKER_NAME = 'dqlite-node';

/** Returns the permits of this process. Threads that this thread starts afterwards share them. */
export function processReadPermits(): ReadPermits {
  const free = (getEnvironmentData(PERMITS_KEY) as Int32Array | undefined) ?? createPermits();
  return {
    tryTake(): boolean {
      for (let count = Atomics.load(free, 0); count > 0; count = Atomics.load(free, 0)) {
        if (Atomics.compareExchange(free, 0, count, count - 1) === count) return true;
      }
      return false;
    },
    release: () => void Atomics.add(free, 0, 1),
  };
}

/** Leaves four threads for other work, or half of a small pool. */
function createPermits(): Int32Array {
  const size = poolSize();
  const free = new Int32Array(new SharedArrayBuffer(4)).fill(Math.max(size >> 1, size - DEFAULT_POOL_SIZE));
  setEnvironmentData(PERMITS_KEY, free);
  return free;
}

const poolSize = (): number => (getEnvironmentData(POOL_SIZE_KEY) as number | undefined) ?? configuredPoolSize();

function configuredPoolSize(): number {
  const current = parsePoolSize(process.env['UV_THREADPOOL_SIZE']);
  if (current <= DEFAULT_POOL_SIZE) return current;
  try {
    // An application that sets the variable itself is usually too late, because loading an ES module starts the pool.
    const initial = /(?:^|\0)UV_THREADPOOL_SIZE=([^\0]*)/.exec(readFileSync('/proc/self/environ', 'latin1'));
    return Math.min(current, parsePoolSize(initial?.[1]));
  } catch {
    return current;
  }
}

const parsePoolSize = (text: string | undefined): number =>
  text === undefined ? DEFAULT_POOL_SIZE : Math.min(MAX_POOL_SIZE, Math.max(1, Number.parseInt(text, 10) || 1));

let jobQueuedMs: number | undefined;
let fullUntilMs = -Infinity;

/** Implements `Threads.samplePool`, by timing a job that needs no disk. */
export function sampleThreadPool(): ThreadPoolState {
  const nowMs = realClock.monotonicMs();
  if (jobQueuedMs === undefined) {
    jobQueuedMs = nowMs;
    randomFill(new Uint8Array(1), () => {
      const endMs = realClock.monotonicMs();
      fullUntilMs = endMs - nowMs >= FULL_WAIT_MS ? endMs + SAMPLE_LIFE_MS : -Infinity;
      jobQueuedMs = undefined;
    });
  }
  if (nowMs - jobQueuedMs < FULL_WAIT_MS && nowMs >= fullUntilMs) return 'free';
  return isPoolComputing() ? 'computing' : 'full';
}

/** Names this worker thread, so that `sampleThreadPool` does not mistake it for one of the pool. Newer Node.js does so too. */
export function markAsWorker(): void {
  if (currentOsThreadId() === UNKNOWN_THREAD) return;
  try {
    writeFileSync('/proc/thread-self/comm', WORKER_NAME);
  } catch {
    // /proc is read-only.
  }
}

/** Returns whether Linux shows enough runnable threads to fill the pool, and none that waits for a disk. */
function isPoolComputing(): boolean {
  try {
    const threads = readdirSync('/proc/self/task').map(id => {
      const stat = readFileSync(`/proc/self/task/${id}/stat`, 'latin1');
      const nameEnd = stat.lastIndexOf(')');
      return { id: Number(id), name: stat.slice(stat.indexOf('(') + 1, nameEnd), state: stat[nameEnd + 2] };
    });
    const named = threads.filter(({ name }) => name === 'libuv-worker');
    // Older versions of libuv do not name their threads. Rule out the event loops and the runners.
    const loops = [process.pid, currentOsThreadId()];
    const pool =
      named.length > 0 ? named : threads.filter(({ id, name }) => !loops.includes(id) && name !== WORKER_NAME);
    return pool.every(({ state }) => state !== 'D') && pool.filter(({ state }) => state === 'R').length >= poolSize();
  } catch {
    return false; // The system has no /proc, or a thread has just exited.
  }
}
