/**
 * Runs the page file model (`model.ts`). `SEED=100 SEEDS=1000 npm test -- page-file/model` runs more seeds.
 *
 * `npm run stress -- mutants-page-file` removes safeguards, and the tests in this directory must then fail.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { messageOf } from '../../../src/base/lib/errors.ts';
import { runModel, type Counts } from './model.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';

/** The default seeds must reach all of these, or the model has stopped testing them. */
const EVENTS = [
  'spilled transactions',
  'transactions of runners',
  'transactions completed after an undo',
  'replacements',
  'failed transactions',
  'relocations',
  'defragmentations',
  'erasures',
  'slots taken in homes',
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
  for (const seed of seeds(12)) {
    await runModel(seed, counts).catch((error: unknown) => {
      throw new Error(`SEED=${seed} SEEDS=1: ${messageOf(error)}`, { cause: error });
    });
  }
  t.diagnostic(JSON.stringify(counts));
  const missing = EVENTS.filter(event => counts[event] === undefined);
  if (USES_DEFAULT_SEEDS) assert.deepEqual(missing, []);
});
