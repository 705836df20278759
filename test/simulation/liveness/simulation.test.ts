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

test('writes resume within the stated bound if a partitioned successor wins with the vote of a slow disk', async () => {
  const lines: string[] = [];
  const { failure } = await simulateLiveness({ seed: 839252622, onTrace: line => lines.push(line) });
  assert.equal(failure, undefined, failure?.stack);
  const winners = lines.flatMap(line => /(n\d) is leader/.exec(line)?.[1] ?? []);
  assert.deepEqual(winners.slice(0, 3), ['n1', 'n2', 'n3'], 'the seed no longer elects the partitioned machine n2');
});

test('the liveness simulation is deterministic for a given seed', async () => {
  const { hash } = await simulateLiveness({ seed: 1 });
  assert.equal((await simulateLiveness({ seed: 1 })).hash, hash);
});
