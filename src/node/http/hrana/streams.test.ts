import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock } from '../../../base/host/types.ts';
import type { HranaStream } from './requests.ts';
import { StreamRegistry } from './streams.ts';

test('a stream returns its share of the reserve when it is resumed or expires', async () => {
  let expireLast: () => void;
  const setTimer: Clock['setTimer'] = (_, callback) => {
    expireLast = callback;
    return { cancel() {} };
  };
  const registry = new StreamRegistry(1n, { setTimer } as Clock);
  const open = (user: string): string => {
    const stream = { user, hasRun: false, resume() {}, close() {} } as HranaStream;
    registry.checkStreamLimit(stream);
    const { baton, release } = registry.issueBaton(stream, 'x', 'none', () => {});
    release();
    return baton;
  };
  for (let i = 0; i < 10_000; i++) open('busy');
  assert.throws(() => open('busy'), /too many open streams/);
  for (let i = 0; i < 7; i++) open('quiet');
  await registry.redeemBaton(open('quiet'), 'x', 'quiet');
  open('quiet');
  expireLast!();
  open('quiet');
  assert.throws(() => open('quiet'), /too many open streams/);
});
