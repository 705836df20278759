import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ProvisionalRowids } from './provisional-rowids.ts';

test('reports the final rowids whether or not the leader understands the masks of unread results', () => {
  for (const [assigned, expected] of [
    [
      [7n, 9n],
      [7n, 2n, 9n],
    ],
    [[9n], [1n, 2n, 9n]],
  ] as const) {
    const ids = new ProvisionalRowids(true);
    const getters = [1n, 2n, 3n].map(id => ids.add(id));
    getters[1]!();
    assert.deepEqual(ids.startCommit(), [3, 2, 0b01]);
    ids.settle(assigned);
    assert.deepEqual(
      getters.map(get => get()),
      expected,
    );
  }
});
