import assert from 'node:assert/strict';
import { test } from 'node:test';
import { coalesceCalls } from './service.ts';

test('concurrent callers share one call, and none receives a result older than its request', async () => {
  const calls: ((result: number) => void)[] = [];
  const turn = (): Promise<void> => new Promise(resolve => setImmediate(resolve));
  const ask = coalesceCalls(() => new Promise<number>(resolve => calls.push(resolve)));
  const first = [ask(), ask()];
  await turn();
  const later = Array.from({ length: 1000 }, ask);
  await turn();
  assert.equal(calls.length, 1);
  calls[0]!(1);
  assert.deepEqual(await Promise.all(first), [1, 1]);
  await turn();
  assert.equal(calls.length, 2);
  calls[1]!(2);
  assert.deepEqual(new Set(await Promise.all(later)), new Set([2]));
});

test('a failed call does not block the next one', async () => {
  let count = 0;
  const ask = coalesceCalls(() => (++count === 1 ? Promise.reject(new Error('first')) : Promise.resolve(count)));
  await assert.rejects(ask(), /first/);
  assert.equal(await ask(), 2);
});
