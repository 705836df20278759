/** A few runs of the simulation in which all disks are lost. `npm run sim -- --kind recovery` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulateRecovery } from './recovery-simulation.ts';

const SEEDS = [1, 3, 6, 7];

test('empty nodes refuse to bootstrap, or exactly one of them restores the archive, under random faults', async () => {
  const seen = new Set<string>();
  for (const seed of SEEDS) {
    const { failure, counts } = await simulateRecovery({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind recovery --seed ${seed}: ${failure?.stack}`);
    for (const what of Object.keys(counts)) seen.add(what);
  }
  for (const what of ['restores', 'refusals', 'a disk survived', 'killed after "all nodes are empty: restoring"']) {
    assert.ok(seen.has(what), `${what}: ${[...seen].join('; ')}`);
  }
});
