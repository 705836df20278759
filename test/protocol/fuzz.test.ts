/** Hostile clients (`../support/faults/fuzzer.ts`). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Session } from '../../src/core/engine/index.ts';
import { seeds } from '../support/seeds.ts';
import { describeRun, fuzz } from '../support/faults/fuzz-run.ts';
import { repetitions } from '../support/gate.ts';

test('fuzzed clients neither block other clients nor leak resources', { timeout: 170_000 }, async t => {
  const report = await fuzz(seeds(repetitions(6, { gate: 2 })), undefined, 0);
  t.diagnostic(describeRun(report));
});

test('fuzzed requests of lock grants neither block other clients nor leak resources', { timeout: 170_000 }, async t => {
  const recorded = t.mock.method(Session.prototype, 'recordGrantedWrite');
  t.diagnostic(describeRun(await fuzz(seeds(repetitions(3, { gate: 1 })), undefined, 0, true)));
  assert.ok(
    recorded.mock.calls.some(({ error }) => error === undefined),
    'the leader has accepted no REPLAY',
  );
});
