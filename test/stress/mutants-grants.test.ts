/** Each bug of `mutants-grants.ts` in a copy of the compiled package, where the simulation of embedded clients must fail. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply } from '../support/builds/patched-build.ts';
import { GRANT_MUTANTS } from './mutants-grants.ts';

/** Any code change alters the schedule of a seed. */
const MAX_RUNS = 100;

assertPatchesApply(GRANT_MUTANTS.flatMap(({ edits }) => edits));

for (const { what, edits, seed, failure } of GRANT_MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const search = { simulation: ['grants', 'simulateGrants'], firstSeed: seed, seeds: MAX_RUNS } as const;
    assert.match(await findFailingSeed(t, edits, { ...search, matching: failure }), failure);
  });
}
