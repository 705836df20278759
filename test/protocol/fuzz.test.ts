/** Hostile clients (`../support/faults/fuzzer.ts`). */

import { test } from 'node:test';
import { seeds } from '../support/seeds.ts';
import { describeRun, fuzz } from '../support/faults/fuzz-run.ts';
import { repetitions } from '../support/gate.ts';

test('fuzzed clients neither block other clients nor leak resources', { timeout: 170_000 }, async t => {
  const report = await fuzz(seeds(repetitions(6, { gate: 2 })), undefined, 0);
  t.diagnostic(describeRun(report));
});
