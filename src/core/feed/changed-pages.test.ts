import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChangedPageSet } from './changed-pages.ts';

test('the set of changed pages keeps its contents when it becomes a bitmap, and can exceed the size limit of a Set', () => {
  const changed = new ChangedPageSet();
  const some = Array.from({ length: 20_000 }, (_, i) => 3 * i + 1);
  changed.addAll(some.toReversed());
  assert.deepEqual([[...changed], changed.has(4), changed.has(5)], [some, true, false]);
  changed.addAll(new Int32Array(2 ** 24 + 1).map((_, i) => i + 1));
  assert.equal(changed.size, 2 ** 24 + 1);
});
