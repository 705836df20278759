/** Thousands of seeds of the simulated cluster. SEED sets the first, to continue where another run has stopped. */

import { test } from 'node:test';
import { chaos } from '../core/raft/chaos.ts';
import { losingDisks } from '../core/raft/lost-disks.ts';

const FIRST = Number(process.env['SEED'] ?? 1000);
const COUNT = 20_000;
const LOST_DISKS_COUNT = 1000;

test(`the Raft simulation passes with ${COUNT} seeds`, () => {
  for (let seed = FIRST; seed < FIRST + COUNT; seed++) chaos({ seed });
});

test(`the Raft simulation with disk loss passes with ${LOST_DISKS_COUNT} seeds`, () => {
  for (let seed = FIRST; seed < FIRST + LOST_DISKS_COUNT; seed++) losingDisks({ seed });
});
