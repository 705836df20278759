import { writeSync } from 'node:fs';

/** Writes to stderr synchronously: a worker's `console.error` is lost if the process exits or the main thread blocks. */
export function print(text: string): void {
  try {
    writeSync(2, `${text}\n`);
  } catch {
    // Ignore the error: the application has closed stderr, or its pipe is full.
  }
}
