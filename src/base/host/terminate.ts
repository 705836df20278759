/** Ends the whole process from any thread. */

import { writeSync } from 'node:fs';

/** Prints a line and kills the process. No handler of the application runs. */
export function terminate(message: string): void {
  try {
    // The console of a worker thread needs the main thread, which may be blocked.
    writeSync(2, `${message}\n`);
  } finally {
    process.kill(process.pid, 'SIGKILL');
  }
}
