/** Fills libuv's thread pool without using the CPU. */

import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { temporaryDirectory, type Scope } from './temporary.ts';

/** More than any pool in the tests has threads. */
const JOBS = 32;

/** Creates a named pipe. */
export function newPipe(scope: Scope): string {
  const pipe = `${temporaryDirectory(scope)}/pipe`;
  execFileSync('mkfifo', [pipe]);
  return pipe;
}

/** Runs `work` while every thread of the pool waits for a pipe. Jobs that are queued meanwhile run only afterwards. */
export async function withFullPool(scope: Scope, work: () => Promise<void>): Promise<void> {
  const pipe = newPipe(scope);
  const opened = Array.from({ length: JOBS }, () => fs.promises.open(pipe));
  try {
    await work();
  } finally {
    const writer = fs.openSync(pipe, 'r+');
    for (const file of await Promise.all(opened)) await file.close();
    fs.closeSync(writer);
  }
}
