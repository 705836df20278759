/**
 * Statements that run many times with changing parameters, on every route. The workload and the reference are those of
 * `planner.test.ts`, which covers `:memory:`. `SEED=7 SEEDS=1 ROUTE=sync npm test -- cached-statements` repeats a run.
 *
 * SQLite can choose a plan for the values that are bound, so every route's cache must notice when one of them changes.
 * `npm run search -- --kind cached-statements` tries fresh seeds.
 */

import assert from 'node:assert/strict';
import { gateTestIf, repetitions } from '../support/gate.ts';
import { FIRST_SEED, seedCount } from '../support/seeds.ts';
import { ROUTES } from './routes.ts';
import { runRoute } from './run-route.ts';

const { ROUTE } = process.env;
/** Together, these use every statement cache. Runners have none. */
const GATE_ROUTES = new Set([
  'inline',
  'early-responses',
  'optimistic',
  'local-reads',
  'live',
  'http',
  'sync',
  'sqlite3',
]);

for (const route of ROUTE === undefined ? Object.keys(ROUTES) : [ROUTE]) {
  const routeTest = gateTestIf(GATE_ROUTES.has(route));
  routeTest(
    `cached statements on route ${route} return the same results as fresh ones (SEED=${FIRST_SEED})`,
    async t => {
      const seeds = seedCount(repetitions(6, { gate: 3 }));
      const outcome = await runRoute(t, { workload: 'plans', route, firstSeed: FIRST_SEED, seeds });
      if ('difference' in outcome) assert.fail(outcome.difference);
      t.diagnostic(`${route}: ${JSON.stringify(outcome.counts)}`);
    },
  );
}
