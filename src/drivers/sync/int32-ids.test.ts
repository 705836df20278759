import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Int32Ids } from './int32-ids.ts';

test('ids wrap around early, and skip zero and the ids in use', () => {
  const ids = new Int32Ids(new Set([1, 2, 4]));
  assert.deepEqual(
    Array.from({ length: 4 }, () => ids.next()),
    [2 ** 31 - 2, 2 ** 31 - 1, 3, 5],
  );
});
