/** Per-thread CPU time and priority, which only Linux provides. */

import { readFileSync, readlinkSync } from 'node:fs';
import os from 'node:os';
import { realClock } from './real-clock.ts';

/** The thread id that is used when a thread's CPU time is unavailable. */
export const UNKNOWN_THREAD = 0;

/** Returns a thread's CPU time in milliseconds, or 0 if it has exited. For `UNKNOWN_THREAD`, returns the elapsed time. */
export function cpuTimeMs(thread: number): number {
  if (thread === UNKNOWN_THREAD) return realClock.monotonicMs();
  try {
    // The first field of schedstat is the CPU time in nanoseconds.
    return Number.parseInt(readFileSync(`/proc/self/task/${thread}/schedstat`, 'latin1'), 10) / 1e6;
  } catch {
    return 0;
  }
}

/** Like `cpuTimeMs` for the calling thread, which needs one system call for it instead of reading a file. */
export function currentCpuTimeMs(): number {
  const thread = currentOsThreadId();
  if (thread === UNKNOWN_THREAD) return cpuTimeMs(thread);
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

/** This many nice levels cut a thread's share to a tenth. The lowest priority would starve it on a busy machine. */
const NICE_INCREMENT = 10;

/** Implements `Thread.lowerPriority`. */
export function lowerPriority(thread: number): boolean {
  if (thread === UNKNOWN_THREAD) return false;
  try {
    os.setPriority(thread, Math.min(os.getPriority(thread) + NICE_INCREMENT, os.constants.priority.PRIORITY_LOW));
    return true;
  } catch {
    return false; // The system forbids it, or the thread has exited.
  }
}

let cachedThreadId: number | undefined;

/** Returns Linux's id of this thread; `UNKNOWN_THREAD` on other systems, or if Linux does not provide CPU times. */
export function currentOsThreadId(): number {
  cachedThreadId ??= readOsThreadId();
  return cachedThreadId;
}

function readOsThreadId(): number {
  if (process.platform !== 'linux') return UNKNOWN_THREAD;
  try {
    // The link target has the form PID/task/TID.
    const own = Number(readlinkSync('/proc/thread-self').split('/').at(-1));
    return cpuTimeMs(own) > 0 ? own : UNKNOWN_THREAD;
  } catch {
    // /proc is not mounted or not accessible.
    return UNKNOWN_THREAD;
  }
}
