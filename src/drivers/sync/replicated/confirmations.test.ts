import assert from 'node:assert/strict';
import { test } from 'node:test';
import { realClock } from '../../../base/host/index.ts';
import { Confirmations } from './confirmations.ts';

test('a confirmation lasts through the microtasks of its callback, and not into the next callback', async t => {
  t.mock.method(realClock, 'monotonicMs', () => 0);
  const confirmations = new Confirmations();
  const seen: unknown[] = [];
  const confirm = async (): Promise<void> => {
    confirmations.set('a.db', 'current');
    for (let i = 0; i < 10; i++) await Promise.resolve();
    seen.push(confirmations.get('a.db'), confirmations.get('b.db'));
  };
  // Both callbacks run in the same turn of the event loop.
  realClock.defer(() => void confirm());
  await new Promise<void>(resolve => realClock.defer(() => resolve(void seen.push(confirmations.get('a.db')))));
  assert.deepEqual(seen, ['current', undefined, undefined]);
});

test('a confirmation expires after 5 ms in a callback that never yields, however often it is used', t => {
  let nowMs = 0;
  t.mock.method(realClock, 'monotonicMs', () => nowMs);
  const confirmations = new Confirmations();
  confirmations.set('a.db', 'current');
  for (; nowMs < 5; nowMs++) assert.equal(confirmations.get('a.db'), 'current');
  assert.equal(confirmations.get('a.db'), undefined);
});
