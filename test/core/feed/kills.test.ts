/** The short form of the chaos run in `test/stress/feed.test.ts`. */

import { test } from 'node:test';
import { feedThroughKills } from '../../chaos/feed.ts';
import { FIRST_SEED } from '../../support/seeds.ts';
import { repetitions } from '../../support/gate.ts';

test('change feed consumers neither miss nor repeat events while leaders are killed', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  t.diagnostic(JSON.stringify(await feedThroughKills(t, seed, repetitions(3, { gate: 2 }))));
});
