/** Limits background reads to a part of libuv's thread pool, which all nodes of a process share with their logs. */

import { readFileSync } from 'node:fs';
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';
import type { ReadPermits } from './types.ts';

const DEFAULT_POOL_SIZE = 4;
const MAX_POOL_SIZE = 1024;
/** `cli/start.cts` sets this if it has sized the pool. */
const POOL_SIZE_KEY = 'dqlite-node:thread-pool-size';
const PERMITS_KEY = 'dqlite-node:read-permits';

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
  const size = (getEnvironmentData(POOL_SIZE_KEY) as number | undefined) ?? configuredPoolSize();
  const free = new Int32Array(new SharedArrayBuffer(4)).fill(Math.max(size >> 1, size - DEFAULT_POOL_SIZE));
  setEnvironmentData(PERMITS_KEY, free);
  return free;
}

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
