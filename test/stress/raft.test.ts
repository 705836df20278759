/** Thousands of seeds of the simulated cluster. SEED sets the first, to continue where another run has stopped. */

import { test } from 'node:test';
import { chaos } from '../core/raft/chaos.ts';
import { losingDisks } from '../core/raft/lost-disks.ts';
import { seedCount, seeds } from '../support/seeds.ts';

const COUNT = seedCount(20_000);
const LOST_DISKS_COUNT = seedCount(1000);

test(`the Raft simulation passes with ${COUNT} seeds`, () => {
  for (const seed of seeds(COUNT)) chaos({ seed });
});

test(`the Raft simulation with disk loss passes with ${LOST_DISKS_COUNT} seeds`, () => {
  for (const seed of seeds(LOST_DISKS_COUNT)) losingDisks({ seed });
});
