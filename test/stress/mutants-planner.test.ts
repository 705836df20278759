/** Leaves out one patch of SQLite at a time. The planner's test must find the fault that the patch avoids. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PATCHES } from '../../src/core/sqlite/internals/patches.ts';
import { runRoute } from '../differential/run-route.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';

const SEEDS = 1000;

const without = (name: string): Patch => ({
  file: 'core/sqlite/internals/instance',
  find: 'Object.values(PATCHES)',
  replace: `Object.values(PATCHES).filter(patch => patch !== PATCHES.${name})`,
});

assertPatchesApply(Object.keys(PATCHES).map(without));

for (const name of Object.keys(PATCHES)) {
  test(`finds SQLite's fault without the patch ${name}`, async t => {
    const outcome = await runRoute(t, {
      workload: 'plans',
      route: 'memory',
      firstSeed: 1,
      seeds: SEEDS,
      patches: [without(name)],
    });
    assert.ok('difference' in outcome, `${SEEDS} seeds have not found it`);
    // Anything else is a mutant that does not even run. A heap overrun can also end in a trap.
    const [found] = /^SEED=\d+: (?:Expected values|memory access)/m.exec(outcome.difference) ?? [];
    assert.ok(found !== undefined, outcome.difference);
    t.diagnostic(`${name}: ${found}`);
  });
}
