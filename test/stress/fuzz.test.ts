/** Runs hostile clients for minutes. FUZZ_SECONDS sets the duration, and SEED the seed of the first round. */

import { test } from 'node:test';
import { FIRST_SEED } from '../support/seeds.ts';
import { describeRun, fuzz } from '../support/faults/fuzz-run.ts';

const SECONDS = Number(process.env['FUZZ_SECONDS'] ?? 180);

test('a node survives a long run of fuzzed clients', { timeout: (SECONDS + 120) * 1000 }, async t => {
  t.diagnostic(`SEED=${FIRST_SEED} and following`);
  t.diagnostic(describeRun(await fuzz([], FIRST_SEED, (2 * SECONDS) / 3)));
  t.diagnostic(`lock grants: ${describeRun(await fuzz([], FIRST_SEED, SECONDS / 3, true))}`);
});
