/** A few runs of the liveness simulation. `npm run sim -- --kind liveness` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seeds } from '../../support/seeds.ts';
import { simulateLiveness } from './simulation.ts';
import { repetitions } from '../../support/gate.ts';

test('a working majority resumes writes in time while all other faults last', async () => {
  for (const seed of seeds(repetitions(12, { gate: 4 }))) {
    const { failure } = await simulateLiveness({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind liveness --seed ${seed}: ${failure?.stack}`);
  }
});

test('the unsent entries of a congested leader do not keep a follower that is behind from voting', async () => {
  const { failure } = await simulateLiveness({ seed: 727_397_331 });
  assert.equal(failure, undefined);
});

test('the liveness simulation is deterministic for a given seed', async () => {
  const { hash } = await simulateLiveness({ seed: 1 });
  assert.equal((await simulateLiveness({ seed: 1 })).hash, hash);
});
