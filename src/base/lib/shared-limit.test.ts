import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SharedLimit } from './shared-limit.ts';

/** Returns how much each of 40 identities gets, if each in turn takes all that it can. */
function amountsUnder(max: number): number[] {
  const limit = new SharedLimit(max);
  let used = 0;
  return Array.from({ length: 40 }, (_, user) => {
    const before = used;
    for (; limit.admits(`${user}`, used); used++) limit.take(`${user}`);
    return used - before;
  }).filter(amount => amount > 0);
}

test('the reserve has 32 shares, and at most doubles a limit', () => {
  assert.deepEqual(amountsUnder(1000), [1000, ...Array.from({ length: 32 }, () => 8)]);
  assert.deepEqual(amountsUnder(20), [20, 8, 8, 4]);
  assert.deepEqual(amountsUnder(3), [3, 3]);
});
