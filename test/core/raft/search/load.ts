/** Loads the search with a copy of the compiled core whose state it can read. */

import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { patched, type Patch } from '../../../support/builds/patched-build.ts';
import { ROOT } from '../../../support/paths.ts';
import { temporaryDirectory, type Scope } from '../../../support/temporary.ts';
import type { search } from './search.ts';

/** Every election timeout is the shortest one, which is the worst case. A node skips as many terms as its seed says. */
const NO_RANDOMNESS = `export class SeededRandom {
  constructor(seed) { this.seed = seed; }
  float() { return 0; }
  below() { return this.seed; }
}`;

/** The copy differs from the shipped core only in that its private fields are public, and by the patch. */
export async function loadSearch(scope: Scope, patch?: Patch): Promise<typeof search> {
  const root = temporaryDirectory(scope);
  const at = (name: string): string => path.join(root, name);
  const filter = (file: string): boolean => !/\.(?:map|ts|test\.js)$/.test(file);
  for (const name of ['src/base/lib', 'src/core/raft', 'test/core/raft']) {
    cpSync(path.join(ROOT, 'dist', name), at(name), { recursive: true, filter });
  }
  writeFileSync(at('package.json'), '{ "type": "module" }');
  writeFileSync(at('src/base/lib/random.js'), NO_RANDOMNESS);
  if (patch !== undefined) writeFileSync(at(`src/${patch.file}.js`), patched(patch));
  for (const name of readdirSync(at('src/core/raft'))) {
    const file = at(`src/core/raft/${name}`);
    writeFileSync(file, readFileSync(file, 'utf8').replaceAll(/#(?=[a-z])/g, '$'));
  }
  const loaded = (await import(pathToFileURL(at('test/core/raft/search/search.js')).href)) as { search: typeof search };
  return loaded.search;
}
