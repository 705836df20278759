import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runAsActive, takeActiveHandles } from './activity.ts';

test('a handle is active while its statement runs, and once more after it ends', () => {
  const status = new Int32Array(3);
  const takeTwice = (): number[][] => [takeActiveHandles(status), takeActiveHandles(status)];
  assert.deepEqual(runAsActive(status, 7, takeTwice), [[7], [7]]);
  assert.deepEqual(takeTwice(), [[7], []]);
  assert.throws(() => runAsActive(status, 8, () => assert.fail('the statement fails')));
  assert.deepEqual(takeTwice(), [[8], []]);
});

test('a statement in a user function is active, and so is the outer statement afterwards', () => {
  const status = new Int32Array(3);
  const takeTwice = (): number[][] => [takeActiveHandles(status), takeActiveHandles(status)];
  runAsActive(status, 7, () => {
    assert.deepEqual(runAsActive(status, 8, takeTwice), [[8], [8]]);
    assert.deepEqual(takeTwice(), [[7, 8], [7]]);
  });
});
