/** A short run of the differential test and of the simulations, for the quick suite. `npm run system` runs them in full. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runRoute } from './differential/run-route.ts';
import { simulateCluster } from './simulation/cluster-simulation.ts';
import { simulateHealth } from './simulation/health/simulation.ts';

test('a cluster returns the same results as SQLite for random SQL', async t => {
  const outcome = await runRoute(t, { route: 'cluster', firstSeed: 1, seeds: 1, coverage: undefined });
  assert.equal('difference' in outcome ? outcome.difference : undefined, undefined);
});

test('a simulated cluster keeps every acknowledged write under faults', async () => {
  const { failure, counts } = await simulateCluster({ seed: 3, steps: 4 });
  assert.equal(failure, undefined, `npm run sim -- --kind cluster --seed 3 --steps 4: ${failure?.stack}`);
  assert.ok(counts['acknowledged']! > 0, JSON.stringify(counts));
});

test('a simulated cluster that reports itself healthy can be restarted and restored', async () => {
  const { failure, counts } = await simulateHealth({ seed: 2 });
  assert.equal(failure, undefined, `npm run sim -- --kind health --seed 2: ${failure?.stack}`);
  assert.ok(counts['restores']! > 0, JSON.stringify(counts));
});
