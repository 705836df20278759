/**
 * Checks SQLite's query planner: generated statements must return the same results with indexes and statistics as on another
 * SQLite without them. `plans/` has the generator. It runs on `:memory:`, which is the fastest route.
 *
 * A failure prints the tables, the indexes, and the executions of the statement that differed. The reference can be the one
 * that is wrong, and a fault that both share without indexes goes unnoticed.
 *
 * The gate runs 200 seeds, and other runs 2,000. `npm run search -- --kind planner` tries fresh ones.
 * `npm run stress -- mutants-planner` checks that this test fails without any one of the patches to SQLite.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { repetitions } from '../support/gate.ts';
import { FIRST_SEED, seedCount } from '../support/seeds.ts';
import { runRoute } from './run-route.ts';

test(`indexes and statistics change no result (SEED=${FIRST_SEED})`, async t => {
  const seeds = seedCount(repetitions(2000, { gate: 200 }));
  const outcome = await runRoute(t, { workload: 'plans', route: 'memory', firstSeed: FIRST_SEED, seeds });
  if ('difference' in outcome) {
    const [seed = `SEED=${FIRST_SEED}`] = /^SEED=\d+/m.exec(outcome.difference) ?? [];
    assert.fail(`repeat with ${seed} SEEDS=1 npm test -- differential/planner\n${outcome.difference}`);
  }
  t.diagnostic(`${outcome.counts.statements} statements`);
});
