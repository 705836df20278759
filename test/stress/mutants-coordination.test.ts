/** Each bug of `mutants-coordination.ts` in a copy of the compiled package, where the simulation must find it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply } from '../support/builds/patched-build.ts';
import { COORDINATION_MUTANTS } from './mutants-coordination.ts';

const SEEDS = 150;

assertPatchesApply(COORDINATION_MUTANTS);

for (const { what, violation, seed = 1, simulate = 'simulateCoordination', ...patch } of COORDINATION_MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const failure = await findFailingSeed(t, [patch], {
      simulation: ['coordination', simulate],
      firstSeed: seed,
      seeds: SEEDS,
    });
    assert.match(failure, violation);
  });
}
