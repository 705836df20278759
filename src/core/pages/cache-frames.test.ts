import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allocateFrameBitmap, CacheFrames } from './cache-frames.ts';

test('cache frames released by one thread are reused once by another before new frames are allocated', () => {
  const words = allocateFrameBitmap(100);
  const [first, second] = [new CacheFrames(words, 100), new CacheFrames(words, 100)];
  for (let frame = 0; frame < 98; frame++) assert.equal(first.take(), frame);
  for (const released of [[0, 31, 32, 97], [5]]) {
    for (const frame of released) first.release(frame);
    assert.deepEqual(
      released.map(() => second.take()),
      released,
    );
  }
  assert.deepEqual([first.take(), second.take(), first.take()], [98, 99, -1]);
  assert.equal(second.usedCount, 100);
});
