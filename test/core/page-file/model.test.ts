/** Runs the page file model (`model.ts`). `SEED` sets the first seed, and `RUNS` their number. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { messageOf } from '../../../src/base/lib/errors.ts';
import { runModel, type Counts } from './model.ts';

const FIRST_SEED = Number(process.env['SEED'] ?? 1);
const RUNS = Number(process.env['RUNS'] ?? 12);

/** The default seeds must reach all of these, or the model has stopped testing them. */
const EVENTS = [
  'spilled transactions',
  'transactions of runners',
  'transactions completed after an undo',
  'replacements',
  'failed transactions',
  'relocations',
  'truncations',
  'root files',
  'whole snapshots',
  'snapshots sent',
  'snapshots installed',
  'databases made dormant',
  'lock-free reads',
  'pages read ahead',
  'flipped bits in read-ahead',
  'reads of held transactions',
  'power failures',
  'leak checks',
];

test('the page file agrees with its model under faults and power failures', async t => {
  const counts: Counts = {};
  for (let seed = FIRST_SEED; seed < FIRST_SEED + RUNS; seed++) {
    await runModel(seed, counts).catch((error: unknown) => {
      throw new Error(`SEED=${seed} RUNS=1: ${messageOf(error)}`, { cause: error });
    });
  }
  t.diagnostic(JSON.stringify(counts));
  const missing = EVENTS.filter(event => counts[event] === undefined);
  if (process.env['SEED'] === undefined) assert.deepEqual(missing, []);
});
