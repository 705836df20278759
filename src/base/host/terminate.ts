/** Ends the whole process from any thread. */

import { writeSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';
import { escapeControls } from '../lib/terminal-text.ts';

/** Prints a line and kills the process. No handler of the application runs. */
export function terminate(message: string): void {
  try {
    // Write directly, because a worker's `console` goes through the main thread, which may be blocked.
    writeSync(2, `${escapeControls(message)}\n`);
  } finally {
    process.kill(process.pid, 'SIGKILL');
    // Linux ignores that signal in process 1 of a container. This is the last resort, because it can write a core dump.
    if (process.pid === 1 && isMainThread) process.abort();
  }
}
