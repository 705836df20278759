/** A few runs of the simulation of two voters with a witness. `npm run sim -- --kind witness` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulateWitness } from './simulation.ts';

test('two voters with a witness lose no write and serve no stale read, under random faults', async () => {
  let takeovers = 0;
  for (let seed = 1; seed <= 4; seed++) {
    const { failure, counts } = await simulateWitness({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind witness --seed ${seed}: ${failure?.stack}`);
    takeovers += counts['"this node continues without the other voter"'] ?? 0;
  }
  assert.ok(takeovers > 0);
});

test('the witness simulation is deterministic for a given seed', async () => {
  const { hash } = await simulateWitness({ seed: 1, steps: 2 });
  assert.equal((await simulateWitness({ seed: 1, steps: 2 })).hash, hash);
});
