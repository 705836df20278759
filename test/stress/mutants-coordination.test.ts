/** Each bug of `mutants-coordination.ts` in a copy of the compiled package, where the simulation must find it. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { COORDINATION_MUTANTS } from './mutants-coordination.ts';

const SEEDS = 150;
/** Prints the first seed that fails, and its violation. */
const search = (simulate: string, firstSeed: number): string => `
  import { ${simulate} } from './dist/test/simulation/coordination/simulation.js';
  for (let seed = ${firstSeed}; seed < ${firstSeed + SEEDS}; seed++) {
    const { failure } = await ${simulate}({ seed });
    if (failure === undefined) continue;
    console.log('seed ' + seed + ': ' + failure.message);
    break;
  }`;

assertPatchesApply(COORDINATION_MUTANTS);

for (const { what, violation, seed = 1, simulate = 'simulateCoordination', ...patch } of COORDINATION_MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const folder = patchedBuild(t, [patch]);
    writeFileSync(path.join(folder, 'search.js'), search(simulate, seed));
    const { stdout } = await promisify(execFile)(process.execPath, ['search.js'], { cwd: folder });
    t.diagnostic(stdout.trim());
    assert.match(stdout, violation);
  });
}
