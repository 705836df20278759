/** Each bug of `mutants-shipping.ts` in a copy of the compiled package, where the cluster simulation must fail. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';
import { SHIPPING_MUTANTS } from './mutants-shipping.ts';

const STEPS = 10;
/** Any code change alters the schedule of a seed. */
const MAX_RUNS = 100;
const RUN_MS = 3_600_000;

assertPatchesApply(SHIPPING_MUTANTS.flatMap(({ edits }) => edits));

for (const { what, edits, seed, failure, onRunners } of SHIPPING_MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const folder = patchedBuild(t, edits);
    const args = ['--kind', 'cluster', '--seed', seed, '--runs', MAX_RUNS, '--steps', STEPS, '--bail'].map(String);
    if (onRunners) args.push('--on-runners');
    const { stderr } = await run(t, process.execPath, [path.join(folder, 'dist/scripts/sim.js'), ...args], {
      deadlineMs: RUN_MS,
    });
    t.diagnostic(stderr.split('\n')[0]!);
    assert.match(stderr, failure);
  });
}
