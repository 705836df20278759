/** Decides which entries stay on disk before a snapshot (design rules, "Snapshots"). */

import type { Index } from '../raft/index.ts';

/** As many entries stay as fit both limits, in whole segments. */
export interface LogRetention {
  readonly entries: number;
  readonly bytes: number;
  /** Only entries after this one may stay, unless `from` keeps more. */
  readonly after?: Index | undefined;
  /** All entries from this one on stay, whatever the limits are. */
  readonly from?: Index | undefined;
}

/**
 * Returns the first entry that must stay after a snapshot at `snapshotIndex`. `firstIndex`: the oldest entry on disk.
 * `sizeOf` returns the size of an entry's data.
 */
export function firstKept(
  snapshotIndex: Index,
  { entries, bytes: maxBytes, after = 0, from }: LogRetention,
  firstIndex: Index,
  sizeOf: (index: Index) => number,
): Index {
  let first = snapshotIndex + 1;
  let bytes = 0;
  const oldest = Math.max(firstIndex, after + 1);
  while (first > oldest && snapshotIndex + 1 - first < entries) {
    bytes += sizeOf(first - 1);
    if (bytes > maxBytes) break;
    first--;
  }
  return Math.min(first, from ?? first);
}
