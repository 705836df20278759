/** Online index builds in a simulated cluster, amid writes, operations and faults. `SEED` and `SEEDS` select other runs. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { warmUpLazyImports } from './kinds.ts';
import { COMMITTED } from './moved-transactions.ts';
import { DISTURBANCES } from './online-index/disturbances.ts';
import { simulateBuilds } from './online-index/simulation.ts';

const counts: Record<string, number> = {};

await warmUpLazyImports();

for (const seed of seeds(4)) {
  test(`a build commits correct indexes with their record, or nothing (SEED=${seed})`, () =>
    simulateBuilds(seed, what => (counts[what] = (counts[what] ?? 0) + 1)));
}

if (USES_DEFAULT_SEEDS) {
  test('the default seeds reach both outcomes, every execution path and most disturbances', t => {
    t.diagnostic(JSON.stringify(counts));
    const paths = ['statement', 'script', 'immediate', 'lazy', 'concurrent', 'synchronous'];
    const required = [
      ...['successful builds', 'failed builds', 'comparisons with a blocking build'],
      ...['integrity checks after staging commits', 'shipped transactions', COMMITTED],
      ...paths.map(path => `writes: ${path}`),
    ];
    assert.deepEqual(
      required.filter(what => (counts[what] ?? 0) < 2),
      [],
    );
    // A build can end before its disturbance is due.
    const missed = Object.keys(DISTURBANCES).filter(name => counts[name] === undefined);
    assert.ok(missed.length <= 5, `not reached: ${missed.join(', ')}`);
  });
}
