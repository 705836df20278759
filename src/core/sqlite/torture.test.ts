/** Runs `Torture` with a few seeds. `TORTURE_SECONDS=600` tries seeds for that long. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { World } from './sqlite.test.helpers.ts';
import { Torture, type Counts } from './torture.test.helpers.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../../../test/support/seeds.ts';

const STEPS = 1000;

const seconds = Number(process.env['TORTURE_SECONDS'] ?? 0);

async function runSeed(seed: number, total: Counts): Promise<void> {
  const autoVacuum = seed % 3;
  const world = await World.create();
  let step = 0;
  try {
    const torture = new Torture(world, seed, autoVacuum);
    for (; step < STEPS; step++) {
      torture.step();
      if (step % 400 === 399) await torture.breakInstance();
    }
    torture.finish();
    for (const [what, count] of Object.entries(torture.counts)) total[what] = (total[what] ?? 0) + count;
  } catch (error) {
    throw new Error(`SEED=${seed} failed at step ${step}`, { cause: error });
  }
}

test('under random operations, each connection reads its own snapshot and followers have identical pages', async () => {
  const total: Counts = {};
  const endMs = performance.now() + seconds * 1000;
  for (let seed = FIRST_SEED; seed < FIRST_SEED + seedCount(3) || performance.now() < endMs; seed++) {
    await runSeed(seed, total);
  }
  if (seconds > 0) console.log(total);
  if (!USES_DEFAULT_SEEDS) return;
  for (const what of ['versions', 'reads', 'streams', 'undos', 'faults', 'followers', 'error 5', 'error 517', 'left']) {
    assert.ok((total[what] ?? 0) > 3, `${what}: ${JSON.stringify(total)}`);
  }
});
