/** Puts a bug into a copy of the compiled code. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Mutant } from './mutants.ts';

/** `file` is relative to `folder`. */
export function plant(folder: string, { file, find, replace }: Omit<Mutant, 'what'>): void {
  const target = path.join(folder, `${file}.js`);
  const source = readFileSync(target, 'utf8');
  assert.equal(source.split(find).length, 2, `${file}: "${find}" is there once`);
  writeFileSync(
    target,
    source.replace(find, () => replace),
  );
}
