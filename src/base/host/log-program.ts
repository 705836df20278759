/**
 * The program of the log thread (`log-thread.ts`). It runs each call with blocking system calls, and replies in order. It never
 * opens or closes a file, because Node.js closes the files that a thread has opened when that thread exits.
 */

import fs from 'node:fs';
import type { ThreadMain } from './types.ts';

/** Identifies a file, whatever its name. */
export type FileId = Pick<fs.BigIntStats, 'dev' | 'ino'>;

interface WriteCall {
  readonly kind: 'write';
  readonly descriptor: number;
  readonly bytes: ArrayBuffer;
  readonly offset: number;
  /** Set if the file could not be opened with O_DSYNC. */
  readonly needsSync: boolean;
}

export type LogThreadCall = WriteCall | { readonly kind: 'identify'; readonly file: number | string };

export interface LogThreadReply {
  readonly id?: FileId;
  /** A cloned `Error` would lose its `code` and `errno`. */
  readonly error?: Pick<NodeJS.ErrnoException, 'message' | 'code' | 'errno' | 'syscall'>;
  readonly bytes?: ArrayBuffer;
}

export const main: ThreadMain = port => {
  port.post('ready');
  return message => {
    const call = message as LogThreadCall;
    const reply = run(call);
    if (call.kind === 'identify') port.post(reply);
    // Return the buffer, because this thread allocates too little to collect its garbage soon.
    else port.post({ bytes: call.bytes, ...reply }, [call.bytes]);
  };
};

function run(call: LogThreadCall): LogThreadReply {
  try {
    if (call.kind === 'identify') return { id: identify(call.file) };
    write(call);
    return {};
  } catch (error) {
    const { message, code, errno, syscall } = error as Required<NodeJS.ErrnoException>;
    return { error: { message, code, errno, syscall } };
  }
}

function identify(file: number | string): FileId {
  const options = { bigint: true } as const;
  const { dev, ino } = typeof file === 'number' ? fs.fstatSync(file, options) : fs.statSync(file, options);
  return { dev, ino };
}

function write({ descriptor, bytes, offset, needsSync }: WriteCall): void {
  const view = new Uint8Array(bytes);
  for (let done = 0; done < view.length;)
    done += fs.writeSync(descriptor, view, done, view.length - done, offset + done);
  if (needsSync) fs.fsyncSync(descriptor);
}
