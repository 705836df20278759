import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../../base/lib/bytes.ts';
import { MirrorBudget } from './mirror-budget.ts';

test('a full budget makes new mirrors small, and closes only mirrors that are not in use', () => {
  const budget = new MirrorBudget();
  const closed: number[] = [];
  const mirrors = Array.from({ length: 8 }, (_, i) => ({ isPinned: i === 0, close: () => closed.push(i) }));
  for (const [i, mirror] of mirrors.entries()) {
    assert.equal(budget.nextMirrorBytes, i < 4 ? 128 * MIB : MIB / 4);
    budget.recordSize(mirror, 128 * MIB);
  }
  budget.enforce(mirrors[1]);
  assert.deepEqual(closed, [2, 3]);
  for (const mirror of mirrors) budget.remove(mirror);
  assert.equal(budget.nextMirrorBytes, 128 * MIB);
});
