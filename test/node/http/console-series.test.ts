/** The values that the console computes for its charts. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MetricRows } from '../../../src/node/console/page/responses.ts';
import {
  alignToAxis,
  currentValue,
  hitRate,
  timeAxis,
  totalSeries,
  type Point,
} from '../../../src/node/console/page/series.ts';

test('the cache hit rate excludes periods without reads and members without a page cache', () => {
  const rows: MetricRows['rows'] = [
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

test('throughput has a gap instead of zeros where the samples of the leader are lost', () => {
  const rows: MetricRows['rows'] = [0, 0, 1].map((isLeader, i) => [10_000 * i, 0, isLeader]);
  assert.deepEqual(totalSeries([{ columns: ['at', 'reads', 'isLeader'], rows }], 'reads'), [[20_000, 0]]);
  assert.equal(totalSeries([{ columns: ['at', 'reads'], rows }], 'reads').length, 3, 'an older member');
});

test('a chart line bridges a skipped sample but has a gap where its node was down', () => {
  const points: Point[] = [
    [10_000, 1],
    [30_000, 0],
    [70_000, 3],
  ];
  assert.deepEqual(alignToAxis(points, timeAxis(85_000, 80_000)), [null, 1, undefined, 0, null, null, null, 3, null]);
});

test('a figure is not current once the members have much later samples', () => {
  const until = (at: number): MetricRows[] => [{ columns: ['at'], rows: [[at]] }];
  assert.deepEqual(
    [45_000, 55_000].map(at => currentValue([[10_000, 8]], until(at))),
    [8, undefined],
  );
});
