/** Medians of the rounds of a measurement. */

import type { LoadResult } from './load.ts';

export const median = (list: readonly number[]): number => list.toSorted((a, b) => a - b)[list.length >> 1]!;

export function medianResult(results: readonly LoadResult[]): LoadResult {
  const of = (field: 'rate' | 'errorRate' | 'p50' | 'p99' | 'p999'): number =>
    median(results.map(result => result[field]));
  return {
    ...{ rate: of('rate'), errorRate: of('errorRate'), p50: of('p50'), p99: of('p99'), p999: of('p999') },
    firstError: results.find(({ firstError }) => firstError !== '')?.firstError ?? '',
  };
}

/** The median and the quartiles of the ratios of all rounds. */
export interface Ratio {
  readonly median: number;
  readonly low: number;
  readonly high: number;
}

export function ratioByRound(dividends: readonly number[], divisors: readonly number[]): Ratio {
  const sorted = dividends.map((value, round) => value / divisors[round]!).sort((a, b) => a - b);
  const quarter = sorted.length >> 2;
  return { median: median(sorted), low: sorted[quarter]!, high: sorted.at(-1 - quarter)! };
}
