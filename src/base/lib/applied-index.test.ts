import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppliedIndexWaiters } from './applied-index.ts';

test('a wait for a log index ends exactly once: when the entry is applied, on timeout, or on close', () => {
  const timers = new Map<number, () => void>();
  const setTimer = (delayMs: number, callback: () => void) => {
    timers.set(delayMs, callback);
    return { cancel: () => void timers.delete(delayMs) };
  };
  let current = 3;
  const applied = new AppliedIndexWaiters({ setTimer }, () => current);
  const ended: string[] = [];
  const wait = (index: number, timeoutMs: number): void =>
    applied.wait(index, timeoutMs, isApplied => ended.push(`${index} ${isApplied}`));
  wait(3, 10);
  wait(4, 0);
  for (const index of [5, 9, 7]) wait(index, 10 * index);
  assert.equal(applied.highestAwaited, 9);
  current = 6;
  applied.notifyAdvanced();
  timers.get(90)!();
  applied.close();
  assert.deepEqual(ended, ['3 true', '4 false', '5 true', '9 false', '7 false']);
  assert.equal(timers.size, 0);
});
