/** Records the files that have passed, so that an interrupted or failed run can resume. */

import { appendFileSync, existsSync, mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';

export interface PassedFile {
  readonly passed: number;
  readonly skipped: number;
}

/** A result does not count for another version of Node.js or for other seeds. The caller accounts for changed code. */
const keyOf = (file: string): string => [file, process.version, process.env['SEED'], process.env['SEEDS']].join();

export class Journal {
  readonly #path: string;
  readonly #files = new Map<string, PassedFile>();

  constructor(journalPath: string) {
    this.#path = journalPath;
    mkdirSync(path.dirname(journalPath), { recursive: true });
    const text = existsSync(journalPath) ? readFileSync(journalPath, 'utf8') : '';
    for (const [, passed, skipped, key] of text.matchAll(/^(\d+) (\d+) (.+)\n/gm)) {
      this.#files.set(key!, { passed: Number(passed), skipped: Number(skipped) });
    }
  }

  get(file: string): PassedFile | undefined {
    return this.#files.get(keyOf(file));
  }

  add(file: string, { passed, skipped }: PassedFile): void {
    appendFileSync(this.#path, `${passed} ${skipped} ${keyOf(file)}\n`);
  }
}
