/** Records the files that have passed, so that an interrupted or failed run can resume. */

import { appendFileSync, mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';

export interface PassedFile {
  readonly passed: number;
  readonly skipped: number;
}

export class Journal {
  readonly #path: string;
  readonly #settingsOf: (file: string) => readonly unknown[];
  readonly #files = new Map<string, PassedFile>();

  /** A result counts only for runs with the same settings. The caller accounts for changed code. */
  constructor(journalPath: string, settingsOf: (file: string) => readonly unknown[]) {
    this.#settingsOf = settingsOf;
    this.#path = journalPath;
    mkdirSync(path.dirname(journalPath), { recursive: true });
    const text = readFileSync(journalPath, { encoding: 'utf8', flag: 'a+' });
    for (const [, passed, skipped, key] of text.matchAll(/^(\d+) (\d+) (.+)\n/gm)) {
      this.#files.set(key!, { passed: Number(passed), skipped: Number(skipped) });
    }
  }

  get(file: string): PassedFile | undefined {
    return this.#files.get(this.#keyOf(file));
  }

  add(file: string, { passed, skipped }: PassedFile): void {
    appendFileSync(this.#path, `${passed} ${skipped} ${this.#keyOf(file)}\n`);
  }

  #keyOf(file: string): string {
    return `${file} ${JSON.stringify(this.#settingsOf(file))}`;
  }
}
