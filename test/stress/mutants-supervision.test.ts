/** The fence is removed in a copy of the compiled package, where the simulation must find the late writes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';

const SEEDS = 100;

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
    const failure = await findFailingSeed(t, [patch], {
      simulation: ['supervision', 'simulateSupervision'],
      firstSeed: 1,
      seeds: SEEDS,
    });
    assert.match(failure, /wrote after a later one had begun/);
  });
}
