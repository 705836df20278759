import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ProvisionalRowids } from './provisional-rowids.ts';

test('assigns the final rowids to the results that were not read', () => {
  const ids = new ProvisionalRowids(true);
  const getters = [1n, 2n, 3n].map(id => ids.add(id));
  getters[1]!();
  assert.deepEqual(ids.startCommit(), [3, 2, 0b01]);
  ids.settle([7n, 9n]);
  assert.deepEqual(
    getters.map(get => get()),
    [7n, 2n, 9n],
  );
});
