/** Bugs in rowid sequences and pipelining, which the simulation of kind `optimistic` must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild, type Patch } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const SEQUENCES = 'core/engine/database/rowid-sequences';

const MUTANTS: Readonly<Record<string, readonly [failure: RegExp, patch: Patch]>> = {
  'a deleted AUTOINCREMENT id counts as free': [
    /id was used twice/,
    { file: SEQUENCES, find: '!mayBeDeleted && ', replace: '' },
  ],
  'a reserved id replaces a row': [/overwritten/, { file: SEQUENCES, find: ' && insert.isFree(first)', replace: '' }],
  'a statement commits behind OR ROLLBACK': [
    /items do not match|lost update/,
    { file: 'core/engine/session/client-state', find: ' && !this.prefersOptimistic', replace: '' },
  ],
};

assertPatchesApply(Object.values(MUTANTS).map(([, patch]) => patch));

for (const [what, [failure, patch]] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const sim = path.join(patchedBuild(t, [patch]), 'dist/scripts/sim.js');
    const args = ['--kind', 'optimistic', '--seed', '1', '--runs', '10', '--bail'];
    const { stderr } = await run(t, process.execPath, [sim, ...args], { deadlineMs: 900_000 });
    t.diagnostic(stderr.split('\n')[0]!);
    assert.match(stderr, failure);
  });
}
