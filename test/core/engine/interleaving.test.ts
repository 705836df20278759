/**
 * Compares random clients with plain SQLite connections, for a few seeds. Set INTERLEAVING_SECONDS (`npm run stress`) or SEEDS
 * for more.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Interleaving, type Counts } from '../../support/engine/interleaving.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';
import { repetitions } from '../../support/gate.ts';

const SECONDS = Number(process.env['INTERLEAVING_SECONDS'] ?? 0);
const SEEDS = seedCount(repetitions(8, { gate: 3 }));
const STEPS = 800;
const RUNNERS = ['none', 'right', 'writes'] as const;

const NAMES = { none: '', right: ', with runners', writes: ', with writes on other threads' } as const;

for (const runners of RUNNERS) {
  test(`interleaved clients get the same results as from plain SQLite${NAMES[runners]}`, async t => {
    const total: Counts = { operations: 0, failures: 0, queued: 0, grouped: 0, undone: 0, early: 0 };
    const endMs = performance.now() + (SECONDS * 1000) / RUNNERS.length;
    let seed = FIRST_SEED;
    for (; seed < FIRST_SEED + SEEDS || performance.now() < endMs; seed++) {
      const counts = await Interleaving.play(seed, STEPS, runners);
      for (const key of Object.keys(total) as (keyof Counts)[]) total[key] += counts[key];
    }
    t.diagnostic(`SEED ${FIRST_SEED} to ${seed - 1}: ${JSON.stringify(total)}`);
    if (!USES_DEFAULT_SEEDS) return;
    for (const [what, count] of Object.entries(total)) assert.ok(count > 0, what);
  });
}
