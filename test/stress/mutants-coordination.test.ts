/** Each bug of `mutants-coordination.ts` in a copy of the compiled package, where the simulation must find it. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { COORDINATION_MUTANTS } from './mutants-coordination.ts';

const SEEDS = 150;
/** Prints the first seed that fails, and its violation. */
const SEARCH = `
  import { synchronousWasm } from './dist/src/simulation/index.js';
  import { simulateCoordination } from './dist/test/simulation/coordination/simulation.js';
  synchronousWasm();
  for (let seed = 1; seed <= ${SEEDS}; seed++) {
    const { failure } = await simulateCoordination({ seed });
    if (failure === undefined) continue;
    console.log('seed ' + seed + ': ' + failure.message);
    break;
  }`;

for (const { what, file, find, replace, violation } of COORDINATION_MUTANTS) {
  test(what, async t => {
    const folder = temporaryDirectory(t);
    for (const name of ['package.json', 'dist/src', 'dist/test/simulation', 'dist/test/support']) {
      cpSync(path.join(ROOT, name), path.join(folder, name), { recursive: true });
    }
    symlinkSync(path.join(ROOT, 'node_modules'), path.join(folder, 'node_modules'));
    const target = path.join(folder, 'dist/src', `${file}.js`);
    const parts = readFileSync(target, 'utf8').split(find);
    assert.equal(parts.length, 2, `${file} contains "${find}" once`);
    writeFileSync(target, parts.join(replace));
    writeFileSync(path.join(folder, 'search.js'), SEARCH);
    const { stdout } = await promisify(execFile)(process.execPath, ['search.js'], { cwd: folder });
    t.diagnostic(stdout.trim());
    assert.match(stdout, violation);
  });
}
