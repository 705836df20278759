/** Hostile clients (`../support/fuzzer.ts`), with both fixed and fresh seeds. */

import { test } from 'node:test';
import { freshSeed } from '../support/fresh-seed.ts';
import { describeRun, fuzz } from '../support/faults/fuzz-run.ts';

/** SEED repeats one round. */
const ONLY = process.env['SEED'];
const FIXED = [1, 2];
const SECONDS = 3;

test('fuzzed clients neither block other clients nor leak resources', { timeout: 170_000 }, async t => {
  const fresh = freshSeed();
  if (ONLY === undefined) t.diagnostic(`SEED=${fresh} and following`);
  const report = ONLY === undefined ? await fuzz(FIXED, fresh, SECONDS) : await fuzz([Number(ONLY)], undefined, 0);
  t.diagnostic(describeRun(report));
});
