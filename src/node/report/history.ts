/** A node's metrics for the last hour: one row every 10 s, 42 KiB in total. */

import type { Timer } from '../../base/host/types.ts';
import { BUCKET_BOUNDS_MS, type Histogram } from '../../base/lib/histogram.ts';
import type { NodeParts } from '../directory/open-directory.ts';
import type { DurationRecorder } from './observations.ts';
import type { StorageMonitor } from './storage.ts';

const INTERVAL_MS = 10_000;
const MAX_ROWS = 360;

/** Rates are per second. Latencies are the 50th and 99th percentiles, in milliseconds. */
const COLUMNS = [
  'at',
  'reads',
  'writes',
  'readMs50',
  'readMs99',
  'writeMs50',
  'writeMs99',
  'logWriteMs99',
  'memoryBytes',
  'databaseBytes',
  'diskBytes',
  'diskFreeBytes',
  'pageFileBytes',
  'cacheHits',
  'cacheMisses',
  'isLeader',
] as const;

/** The JSON of `rowsAfter`. */
export interface MetricRows {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly [at: number, ...values: number[]])[];
}

export class MetricHistory {
  readonly #parts: NodeParts;
  readonly #durations: DurationRecorder;
  readonly #storage: StorageMonitor;
  /** A ring buffer of rows. The next row is written at position `#count % MAX_ROWS`. */
  readonly #values = new Float64Array(MAX_ROWS * COLUMNS.length);
  #count = 0;
  #previousCounts: readonly (readonly number[])[] = [];
  #previousCacheStats = { cacheHits: 0, cacheMisses: 0 };
  #timer: Timer | undefined = undefined;

  constructor(parts: NodeParts, durations: DurationRecorder, storage: StorageMonitor) {
    this.#storage = storage;
    this.#parts = parts;
    this.#durations = durations;
    this.#takeBucketDeltas();
    this.#scheduleSample();
  }

  close(): void {
    this.#timer?.cancel();
  }

  #scheduleSample(): void {
    const { clock, memory } = this.#parts.host;
    this.#timer = clock.setTimer(INTERVAL_MS, () => {
      const { diskBytes, diskFreeBytes, pageFileBytes, cacheHits, cacheMisses } = this.#storage.read();
      const [statements, changes, logWrites] = this.#takeBucketDeltas();
      const reads = statements!.map((count, bucket) => count - changes![bucket]!);
      const row: readonly number[] = [
        Math.floor(clock.wallMs()),
        ...[rate(reads), rate(changes!)],
        ...[quantile(reads, 0.5), quantile(reads, 0.99)],
        ...[quantile(changes!, 0.5), quantile(changes!, 0.99), quantile(logWrites!, 0.99)],
        ...[memory?.residentBytes() ?? 0, this.#parts.engine.databaseBytes, diskBytes, diskFreeBytes, pageFileBytes],
        ...[
          rate([cacheHits - this.#previousCacheStats.cacheHits]),
          rate([cacheMisses - this.#previousCacheStats.cacheMisses]),
        ],
        Number(this.#parts.engine.isLeading),
      ];
      this.#previousCacheStats = { cacheHits, cacheMisses };
      this.#values.set(row, (this.#count++ % MAX_ROWS) * COLUMNS.length);
      this.#scheduleSample();
    });
  }

  /** Returns how much each bucket of each histogram has grown since the last call. */
  #takeBucketDeltas(): readonly (readonly number[])[] {
    const { statements, changes, logWrites } = this.#durations;
    const now = [statements, changes, logWrites].map(({ counts }: Histogram) => [...counts]);
    const grown = now.map((counts, i) =>
      counts.map((count, bucket) => count - (this.#previousCounts[i]?.[bucket] ?? 0)),
    );
    this.#previousCounts = now;
    return grown;
  }

  /** Returns the rows newer than the time `ms`, as JSON. */
  rowsAfter(ms: number): string {
    const rows: string[] = [];
    for (let row = Math.max(0, this.#count - MAX_ROWS); row < this.#count; row++) {
      const start = (row % MAX_ROWS) * COLUMNS.length;
      const values = this.#values.subarray(start, start + COLUMNS.length);
      if (values[0]! > ms) rows.push(`[${values.join(',')}]`);
    }
    return `{"columns":${JSON.stringify(COLUMNS)},"rows":[${rows.join(',')}]}`;
  }
}

const sum = (counts: readonly number[]): number => counts.reduce((all, count) => all + count, 0);

const rate = (counts: readonly number[]): number => Math.round((sum(counts) * 10_000) / INTERVAL_MS) / 10;

/** Returns a quantile of the durations, interpolated linearly within a bucket; 0 if there are none. */
export function quantile(counts: readonly number[], part: number): number {
  let left = sum(counts) * part;
  if (left === 0) return 0;
  for (const [bucket, count] of counts.entries()) {
    if (count === 0 || left > count) {
      left -= count;
      continue;
    }
    const from = BUCKET_BOUNDS_MS[bucket - 1] ?? 0;
    const to = BUCKET_BOUNDS_MS[bucket] ?? from;
    return Math.round((from + ((to - from) * left) / count) * 100) / 100;
  }
  return BUCKET_BOUNDS_MS.at(-1)!;
}
