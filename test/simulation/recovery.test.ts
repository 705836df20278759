/** A few runs of the simulation in which all disks are lost. `npm run sim -- --kind recovery` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulateRecovery } from './recovery-simulation.ts';

const MAX_SEEDS = 20;
const EVENTS = ['restores', 'refusals', 'a disk survived', 'killed after "restoring the cluster from the archive"'];

test('empty nodes refuse to bootstrap, or exactly one of them restores the archive, under random faults', async () => {
  let missing = EVENTS;
  for (let seed = 1; missing.length > 0; seed++) {
    assert.ok(seed <= MAX_SEEDS, `never seen: ${missing.join(', ')}`);
    const { failure, counts } = await simulateRecovery({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind recovery --seed ${seed}: ${failure?.stack}`);
    missing = missing.filter(what => counts[what] === undefined);
  }
});
