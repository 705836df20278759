/** Counts durations in buckets, for Prometheus. */

/** Upper bounds of the buckets in milliseconds. */
export const BUCKET_BOUNDS_MS: readonly number[] = [
  0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10_000,
];

export class Histogram {
  /** The number of durations in each bucket. The last bucket has no upper bound. */
  readonly counts: number[] = Array.from({ length: BUCKET_BOUNDS_MS.length + 1 }, () => 0);
  sumMs = 0;

  add(ms: number): void {
    let bucket = 0;
    while (bucket < BUCKET_BOUNDS_MS.length && ms > BUCKET_BOUNDS_MS[bucket]!) bucket++;
    this.counts[bucket]!++;
    this.sumMs += ms;
  }
}
