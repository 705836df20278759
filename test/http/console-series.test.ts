/** The values that the console computes for its charts. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { ROOT } from '../support/paths.ts';

const { hitRate } = (await import(pathToFileURL(path.join(ROOT, 'src/http/console/page/series.js')).href)) as {
  readonly hitRate: (history: { columns: string[]; rows: number[][] }) => number[][];
};

test('the cache hit rate leaves out times without reads, and members without a page cache', () => {
  const rows = [
    [10_000, 3, 1],
    [20_000, 0, 0],
    [30_000, 0, 2],
  ];
  assert.deepEqual(hitRate({ columns: ['at', 'cacheHits', 'cacheMisses'], rows }), [
    [10_000, 75],
    [30_000, 0],
  ]);
  assert.deepEqual(hitRate({ columns: ['at', 'reads', 'writes'], rows }), []);
});
