/** The fence is removed in a copy of the compiled package, where the simulation must find the late writes. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { assertPatchesApply, patchedBuild, type Patch } from '../support/builds/patched-build.ts';

const SEEDS = 100;
/** Prints the first seed that fails, and its violation. */
const SEARCH = `
  import { simulateSupervision } from './dist/test/simulation/supervision/simulation.js';
  for (let seed = 1; seed <= ${SEEDS}; seed++) {
    const { failure } = await simulateSupervision({ seed });
    if (failure === undefined) continue;
    console.log('seed ' + seed + ': ' + failure.message);
    break;
  }`;

const MUTANTS: Readonly<Record<string, Patch>> = {
  'the leader lets an old epoch open a database': {
    file: 'core/engine/engine',
    find: 'this.epochs.fencingError(dialect.epoch)',
    replace: 'undefined',
  },
  'a new epoch leaves the sessions of the old one open': {
    file: 'core/engine/admin/epoch-change',
    find: 'session.epochChanged();',
    replace: ';',
  },
};

assertPatchesApply(Object.values(MUTANTS));

for (const [what, patch] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const folder = patchedBuild(t, [patch]);
    writeFileSync(path.join(folder, 'search.js'), SEARCH);
    const { stdout } = await promisify(execFile)(process.execPath, ['search.js'], { cwd: folder });
    t.diagnostic(stdout.trim());
    assert.match(stdout, /wrote after a later one had begun/);
  });
}
