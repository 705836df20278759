/**
 * The real time, also under the fake timers of node:test, Vitest and Jest. Those replace the global functions with ones
 * that run only when a test advances the clock, so a request that waited for one would never be sent.
 *
 * Code that can run in an application's thread must take its timers from here. `.oxlintrc.json` enforces that.
 */

import net from 'node:net';
import { performance } from 'node:perf_hooks';
import timers from 'node:timers';
import { scheduler } from 'node:timers/promises';
import { runInNewContext } from 'node:vm';
import { MessageChannel } from 'node:worker_threads';
import type { Clock, Timer } from './types.ts';

// Capture the timers now, so that fakes installed later have no effect. `realClock` falls back if these are fakes.
const { setTimeout, clearTimeout, setImmediate } = timers;

/** Detects fakes: Vitest and Jest add a `clock` or mock property, and node:test marks its Date and binds its timers. */
const isMocked = (given: { readonly name: string }): boolean =>
  'clock' in given || '_isMockFunction' in given || 'isMock' in given || /^(?:bound |MockDate)/.test(given.name);

function nativeTimer(delayMs: number, callback: () => void, keepsProcess = false): Timer {
  const timer = setTimeout(callback, delayMs);
  // By default a timer, such as a client's deadline, does not keep the process alive; only open sockets do.
  if (!keepsProcess) timer.unref();
  return { cancel: () => clearTimeout(timer) };
}

/** A timer built on a socket's idle timeout, which fake timers do not replace. An open message port keeps the process alive. */
function socketTimer(delayMs: number, callback: () => void, keepsProcess = false): Timer {
  const port = keepsProcess ? new MessageChannel().port1 : undefined;
  port?.ref();
  const cancel = (): void => {
    socket.removeAllListeners('timeout').setTimeout(0);
    port?.close();
  };
  const socket = new net.Socket().setTimeout(Math.max(1, delayMs), () => {
    cancel();
    callback();
  });
  return { cancel };
}

export const realClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: (isMocked(Date) ? (runInNewContext('Date') as DateConstructor) : Date).now,
  setTimer: isMocked(setTimeout) || isMocked(clearTimeout) ? socketTimer : nativeTimer,
  defer: isMocked(setImmediate)
    ? callback => void scheduler.yield().then(callback)
    : callback => void setImmediate(callback),
};

export const nextTick: (callback: () => void) => void = isMocked(process.nextTick)
  ? callback => void Promise.resolve().then(callback)
  : process.nextTick;

/** Resolves after the event loop has handled the I/O events that are ready now. */
export const nextTurn = (): Promise<void> => new Promise(resolve => realClock.defer(resolve));

/** Returns the time in nanoseconds on a monotonic clock that all threads share. */
export const sharedNanoseconds: () => bigint = process.hrtime.bigint;
