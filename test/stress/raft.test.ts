/** Thousands of seeds of the simulated cluster. SEED sets the first, to continue where another run has stopped. */

import { test } from 'node:test';
import { chaos } from '../core/raft/chaos.ts';
import { losingDisks } from '../core/raft/lost-disks.ts';

const FIRST = Number(process.env['SEED'] ?? 1000);
const COUNT = 20_000;
const LOST_DISKS_COUNT = 1000;

test(`${COUNT} seeds of a cluster of cores`, () => {
  for (let seed = FIRST; seed < FIRST + COUNT; seed++) chaos({ seed });
});

test(`${LOST_DISKS_COUNT} seeds of cores that lose their disks`, () => {
  for (let seed = FIRST; seed < FIRST + LOST_DISKS_COUNT; seed++) losingDisks({ seed });
});
