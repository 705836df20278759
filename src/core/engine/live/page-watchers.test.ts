import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PageWatchers } from './page-watchers.ts';

test('the cost of a large commit does not scale with the number of live queries', () => {
  const watchers = new PageWatchers<number>();
  const pagesUpTo = (last: number): Uint32Array => Uint32Array.from({ length: 100 }, (_, i) => last - 99 + i);
  for (let query = 0; query < 100; query++) watchers.add(query, pagesUpTo(query === 7 ? 1000 : 999));
  let reads = 0;
  const pages = Array.from({ length: 5000 }, (_, i) => 1000 + i);
  const changed = new Proxy(pages, { get: (target, key) => (reads++, Reflect.get(target, key) as unknown) });
  assert.deepEqual([...watchers.watchersOf(changed)], [7]);
  assert.ok(reads < 10 * pages.length, `${reads} reads`);
});
