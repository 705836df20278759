import { writeSync } from 'node:fs';
import { escapeControls } from '../../base/lib/terminal-text.ts';

/** Writes to stderr synchronously: a worker's `console.error` is lost if the process exits or the main thread blocks. */
export function print(text: string): void {
  try {
    writeSync(2, `${escapeControls(text)}\n`);
  } catch {
    // Ignore the error: the application has closed stderr, or its pipe is full.
  }
}
