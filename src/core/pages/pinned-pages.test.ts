import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PagePool } from './page-pool.ts';
import { PinnedPages } from './pinned-pages.ts';
import { shareVersion } from './shared-version.ts';
import { PAGE_SIZE, PageSlabs } from './slabs.ts';
import { EMPTY_STORED_VERSION } from './stored-version.ts';

test('finds the pages that are in memory, whichever page was read before', () => {
  const size = 16;
  const pool = new PagePool(new PageSlabs());
  pool.copyCold = () => true;
  const images = new Map(
    [1, 2, 5, 6, 7, 10, 13].map(page => [page, pool.storeImage(new Uint8Array(PAGE_SIZE).fill(page))]),
  );
  const pages = new PinnedPages(pool, shareVersion(pool, 1, { size, images, stored: EMPTY_STORED_VERSION }));
  const all = Array.from({ length: size }, (_, i) => i + 1);
  for (const page of all.flatMap(first => all.flatMap(second => [first, second]))) {
    const target = new Uint8Array(1);
    const isCold = pages.read(page, 1, target, 0, 0, 1);
    assert.deepEqual([isCold, target[0]], images.has(page) ? [false, page] : [true, 0]);
  }
});
