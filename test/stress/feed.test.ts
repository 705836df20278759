/** Consumers of the change feed through 100 killed leaders (or KILLS), in the simulator and with real processes. */

import { test } from 'node:test';
import { feedThroughKills } from '../chaos/feed.ts';
import { simulateFeed } from '../simulation/feed-simulation.ts';
import { FIRST_SEED } from '../support/seeds.ts';

const KILLS = Number(process.env['KILLS'] ?? 100);
const seed = FIRST_SEED;

test(`the change feed misses and repeats no event while simulated leaders are killed, seed ${seed}`, async t => {
  t.diagnostic(JSON.stringify(await simulateFeed(seed, KILLS)));
});

test(`the change feed misses and repeats no event while real leaders are killed, seed ${seed}`, async t => {
  t.diagnostic(JSON.stringify(await feedThroughKills(t, seed, KILLS)));
});
