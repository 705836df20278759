/** A few runs of the simulation of `once` and locks. `npm run sim -- --kind coordination` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulateCoordination, simulateLive, simulateOptimistic } from './simulation.ts';
import { gateTestIf } from '../../support/gate.ts';

test('idempotency keys take effect once and locks have one owner under random faults', async () => {
  const { failure, counts } = await simulateCoordination({ seed: 1 });
  assert.equal(failure, undefined, `npm run sim -- --kind coordination --seed 1: ${failure?.stack}`);
  for (const what of ['once: result', 'once: runs again', 'HTTP: result', 'HTTP: different', 'locks: acquired']) {
    assert.ok(counts[what]! > 0, `${what}: ${JSON.stringify(counts)}`);
  }
});

for (const seed of [1, 3]) {
  gateTestIf(seed === 1)(
    `listeners get each message once and live queries stay current, under random faults (seed ${seed})`,
    async () => {
      const { failure, counts } = await simulateLive({ seed });
      assert.equal(failure, undefined, `npm run sim -- --kind live --seed ${seed}: ${failure?.stack}`);
      assert.ok(counts['listen: message']! > 0 && counts['live: result']! > 0, JSON.stringify(counts));
    },
  );
}

test('optimistic clients stay serializable and use no id twice, beside ordinary writers and under random faults', async () => {
  const { failure, counts } = await simulateOptimistic({ seed: 1 });
  assert.equal(failure, undefined, `npm run sim -- --kind optimistic --seed 1: ${failure?.stack}`);
  for (const what of [
    'order: committed',
    'order: failed',
    'other: committed',
    'append: committed',
    'ids out of order',
  ]) {
    assert.ok(counts[what]! > 0, `${what}: ${JSON.stringify(counts)}`);
  }
});

test('the coordination simulation is deterministic for a given seed', async () => {
  const { hash } = await simulateCoordination({ seed: 5, steps: 2 });
  assert.equal((await simulateCoordination({ seed: 5, steps: 2 })).hash, hash);
});
