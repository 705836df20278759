/** Turns the members' metric histories into chart series. */

import type { MetricRows } from './responses.ts';

/** The sampling interval. The nodes do not sample at the same instants. */
const STEP_MS = 10_000;

/** A node without a sample for this long is considered down. */
const MAX_GAP_MS = 3 * STEP_MS;

export type Point = readonly [at: number, value: number];

const floorToStep = (at: number): number => Math.floor(at / STEP_MS) * STEP_MS;

/** Returns the `[time, value]` points of one metric of one member. */
export function memberSeries({ columns, rows }: MetricRows, name: string): Point[] {
  const column = columns.indexOf(name);
  return column < 0 ? [] : rows.map(row => [floorToStep(row[0]), row[column]!]);
}

/** Returns one member's page cache hit rate as `[time, percent]` points. Times without page reads are omitted. */
export function hitRate(history: MetricRows): Point[] {
  const misses = memberSeries(history, 'cacheMisses');
  return memberSeries(history, 'cacheHits').flatMap(([at, hits], i): Point[] => {
    const reads = hits + misses[i]![1];
    return reads === 0 ? [] : [[at, (100 * hits) / reads]];
  });
}

/** Sums a metric over all members, up to the latest time for which every running member has a sample. */
export function totalSeries(histories: readonly MetricRows[], name: string): Point[] {
  const sums = new Map<number, number>();
  const ends = histories.flatMap(({ rows }) => (rows.length === 0 ? [] : floorToStep(rows.at(-1)![0])));
  const end = Math.min(...ends.filter(at => at > Math.max(...ends) - MAX_GAP_MS));
  for (const history of histories) {
    for (const [at, value] of memberSeries(history, name)) sums.set(at, (sums.get(at) ?? 0) + value);
  }
  // Drop a zero sum if no leader has a sample for that time. A crashed leader loses its samples, so the true sum is unknown.
  const leaderSamples = histories.flatMap(({ columns, rows }) =>
    rows.filter(row => row[columns.indexOf('isLeader')] !== 0),
  );
  const known = new Set(leaderSamples.map(([at]) => floorToStep(at)));
  return sortedPoints(sums).filter(([at, sum]) => at <= end && (sum > 0 || known.has(at)));
}

/** Returns the metric `name` from whichever member has the highest `rateName` at each time. That is usually the leader. */
export function busiestSeries(histories: readonly MetricRows[], name: string, rateName: string): Point[] {
  const best = new Map<number, { rate: number; value: number }>();
  for (const history of histories) {
    const rates = new Map(memberSeries(history, rateName));
    for (const [at, value] of memberSeries(history, name)) {
      const rate = rates.get(at) ?? 0;
      if (rate > (best.get(at)?.rate ?? 0)) best.set(at, { rate, value });
    }
  }
  return sortedPoints(new Map([...best].map(([at, { value }]) => [at, value])));
}

/** Returns the last value, unless the members have much later samples. It does not use the browser's clock, which may be wrong. */
export function currentValue(points: readonly Point[], histories: readonly MetricRows[]): number | undefined {
  const [at = -Infinity, value] = points.at(-1) ?? [];
  return histories.some(({ rows }) => floorToStep(rows.at(-1)?.[0] ?? 0) - at > MAX_GAP_MS) ? undefined : value;
}

const sortedPoints = (values: ReadonlyMap<number, number>): Point[] => [...values].toSorted(([a], [b]) => a - b);

/** Returns the time axis that ends at `nowMs`. */
export function timeAxis(nowMs: number, spanMs: number): number[] {
  const steps = spanMs / STEP_MS;
  return Array.from({ length: steps + 1 }, (_, i) => floorToStep(nowMs) - (steps - i) * STEP_MS);
}

/** Returns a value for each of `times`. A missing sample is undefined in a short gap, or null if the node was down. */
export function alignToAxis(points: readonly Point[], times: readonly number[]): (number | null | undefined)[] {
  const values = new Map(points);
  let next = 0;
  return times.map(at => {
    if (values.has(at)) return values.get(at);
    while (next < points.length && points[next]![0] < at) next++;
    return next > 0 && next < points.length && points[next]![0] - points[next - 1]![0] <= MAX_GAP_MS ? undefined : null;
  });
}
