/** A few runs of the simulation of `dqlite-node run`. `npm run sim -- --kind supervision` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulateSupervision } from './simulation.ts';

test('no write of an old epoch commits after a new one has begun, under random faults', async () => {
  let fenced = 0;
  for (let seed = 4; seed <= 5 || (fenced === 0 && seed < 30); seed++) {
    const { failure, counts } = await simulateSupervision({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind supervision --seed ${seed}: ${failure?.stack}`);
    fenced += counts['terminated by the fence'] ?? 0;
  }
  assert.ok(fenced > 0);
});

test('the supervision simulation is deterministic for a given seed', async () => {
  const { hash } = await simulateSupervision({ seed: 1, steps: 1 });
  assert.equal((await simulateSupervision({ seed: 1, steps: 1 })).hash, hash);
});
