/** Hosts whose log thread a test can observe and stop, and a program for that thread whose writes hang or fail on request. */

import fs from 'node:fs';
import { main as realMain } from './log-program.ts';
import { withLogThread } from './log-thread-host.ts';
import { nodejsHost } from './node.ts';
import { createLogger } from './stderr-logger.ts';
import type { Host, Thread, ThreadMain, Threads } from './types.ts';

/** What the thread's next write does. */
export interface Fault {
  readonly kind: 'fault';
  /** It first sets `entered` to 1, and blocks in a system call until the pipe has a byte. */
  readonly hang?: { readonly pipe: number; readonly entered: Int32Array };
  /** It writes at most this many bytes. */
  readonly maxBytes?: number;
  readonly error?: { readonly code: string; readonly errno: number };
}

export const main: ThreadMain = (port, host) => {
  const receive = realMain(port, host);
  const { writeSync } = fs;
  const inject = ({ hang, maxBytes = Infinity, error }: Fault): void => {
    const faulty = (descriptor: number, bytes: Uint8Array, start: number, size: number, offset: number): number => {
      fs.writeSync = writeSync;
      if (error !== undefined) throw Object.assign(new Error('a planted error'), error);
      if (hang !== undefined) {
        Atomics.store(hang.entered, 0, 1);
        fs.readSync(hang.pipe, new Uint8Array(1));
      }
      return writeSync(descriptor, bytes, start, Math.min(size, maxBytes), offset);
    };
    fs.writeSync = faulty as typeof writeSync;
  };
  return message => ((message as Fault).kind === 'fault' ? inject(message as Fault) : receive(message));
};

export interface ObservedHost {
  readonly host: Host;
  /** Resolves with the log thread once the host uses it. */
  readonly ready: Promise<Thread>;
  /** Resolves with the fields of the first warning. */
  readonly warned: Promise<object>;
}

/** Returns a host with a log thread that `start` starts. By default, that thread runs the program above. */
export function observedHost(start?: Threads['start']): ObservedHost {
  const real = nodejsHost();
  let thread: Thread;
  let onReady: (thread: Thread) => void;
  let onWarning: (fields: object) => void;
  const ready = new Promise<Thread>(resolve => (onReady = resolve));
  const warned = new Promise<object>(resolve => (onWarning = resolve));
  const logger = createLogger(level => fields => (level === 'warn' ? onWarning(fields) : onReady(thread)));
  start ??= (program, handlers) => real.threads.start({ ...program, module: import.meta.url, main }, handlers);
  const threads: Threads = { start: (program, handlers) => (thread = start(program, handlers)) };
  return { host: { ...real, files: withLogThread({ ...real, threads }, logger).files }, ready, warned };
}
