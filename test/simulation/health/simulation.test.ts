/** A few runs of the simulation of operators' accidents. `npm run sim -- --kind health` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ACCIDENTS } from './accidents.ts';
import { simulateHealth } from './simulation.ts';

const MAX_SEEDS = 100;

test('status reports healthy only when the cluster really is, after every kind of fault', async () => {
  // A cluster that never reports health would pass every check.
  let missing = [
    ...Object.keys(ACCIDENTS).map(name => `tested after: ${name}`),
    ...['restarts', 'machines destroyed', 'restores', 'earlier restore points', 'automatic restores done'],
  ];
  for (let seed = 1; missing.length > 0; seed++) {
    assert.ok(seed <= MAX_SEEDS, `never seen: ${missing.join(', ')}`);
    const { failure, counts } = await simulateHealth({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind health --seed ${seed}: ${failure?.stack}`);
    missing = missing.filter(what => counts[what] === undefined);
  }
});
