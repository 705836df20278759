import { writeSync } from 'node:fs';

/** Writes synchronously, because a worker's `console.error` is lost if the process exits or its main thread blocks. */
export function print(text: string): void {
  try {
    writeSync(2, `${text}\n`);
  } catch {
    // The application has closed stderr, or its pipe is full.
  }
}
