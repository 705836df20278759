/**
 * Compares optimistic transactions with a serial run, for a few seeds. Set CONCURRENT_SECONDS (`npm run stress`) or SEEDS for
 * more.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConcurrentHistory, type Counts } from '../../support/engine/concurrent-history.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';

const SECONDS = Number(process.env['CONCURRENT_SECONDS'] ?? 0);
const SEEDS = seedCount(10);
/** A new seed costs as much as hundreds of transactions: SQLite's code is compiled twice. */
const TRANSACTIONS = SECONDS > 0 ? 2000 : 100;

test('optimistic transactions produce the same data and results as a serial run', async t => {
  const total: Counts = { committed: 0, conflicts: 0, alone: 0 };
  const endMs = performance.now() + SECONDS * 1000;
  let seed = FIRST_SEED;
  for (; seed < FIRST_SEED + SEEDS || performance.now() < endMs; seed++) {
    const counts = await ConcurrentHistory.play(seed, TRANSACTIONS);
    for (const key of Object.keys(total) as (keyof Counts)[]) total[key] += counts[key];
  }
  t.diagnostic(`SEED ${FIRST_SEED} to ${seed - 1}: ${JSON.stringify(total)}`);
  if (!USES_DEFAULT_SEEDS) return;
  for (const [what, count] of Object.entries(total)) assert.ok(count > 0, what);
});
