/** A few runs of the simulation of two voters with a witness. `npm run sim -- --kind witness` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulateWitness } from './simulation.ts';
import { repetitions } from '../../support/gate.ts';

test('two voters with a witness lose no write and serve no stale read, under random faults', async () => {
  let takeovers = 0;
  const runs = repetitions(4, { gate: 2 });
  for (let seed = 1; seed <= runs; seed++) {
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
