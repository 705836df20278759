/** Temporary directories that are removed when the test ends. */

import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { ignoreCrashesIn } from './crashes.ts';

/** Runs cleanup work after a test, like the context of `node:test`. */
export interface Scope {
  after(work: () => void | Promise<void>): void;
}

/** Set this variable to inspect the files of a failed test. */
const keep = process.env['KEEP_TEMPORARY'] !== undefined;

export function temporaryDirectory(scope: Scope): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-test-'));
  const remove = (): void => rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  scope.after(() => {
    if (keep) {
      console.log(`kept: ${directory}`);
      return;
    }
    ignoreCrashesIn(directory);
    try {
      remove();
    } catch {
      // A node of the test still writes files, because it is closed later.
      process.once('exit', remove);
    }
  });
  return directory;
}
