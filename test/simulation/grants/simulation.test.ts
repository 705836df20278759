/** Runs `simulation.ts` a few times. `npm run sim -- --kind grants` runs longer. */

import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { fullTest, repetitions } from '../../support/gate.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';
import { warmUpLazyImports } from '../kinds.ts';
import { simulateGrants } from './simulation.ts';

before(warmUpLazyImports);

test("transactions in the application's thread keep every guarantee under random faults", async t => {
  const totals = new Map<string, number>();
  for (const seed of seeds(repetitions(12, { gate: 2 }))) {
    const { failure, counts } = await simulateGrants({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind grants --seed ${seed}: ${failure?.stack}`);
    for (const [what, count] of Object.entries(counts)) totals.set(what, (totals.get(what) ?? 0) + count);
  }
  const [local = 0, moved = 0, declined = 0] = ['local', 'moved', 'declined'].map(kind =>
    totals.entries().reduce((sum, [what, count]) => (what.startsWith(`transactions ${kind}`) ? sum + count : sum), 0),
  );
  const placements = `${local} local, ${moved} moved, ${declined} declined`;
  t.diagnostic(placements);
  if (USES_DEFAULT_SEEDS) assert.ok(local > 100 && moved > 10 && 3 * local > local + moved + declined, placements);
});

fullTest('the simulation of embedded clients is deterministic for a given seed', async () => {
  const { hash, counts } = await simulateGrants({ seed: 5, steps: 6 });
  assert.ok(counts['transactions local']! > 0);
  assert.equal((await simulateGrants({ seed: 5, steps: 6 })).hash, hash);
});
