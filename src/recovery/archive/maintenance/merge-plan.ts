/** Decides which log objects to merge and which are redundant. These are pure functions of the object names. */

import type { LogIndex } from '../../../core/raft/index.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../archived-node.ts';
import type { MergedObjectName } from '../format/names.ts';
import { buildChain, clipChain, gapsIn, type LogObject, type LogObjectSlice } from '../read/chain.ts';
import type { StoredObject } from '../read/sorted-listing.ts';

export const SHORTEST_PERIOD_MS: number = 5 * MINUTE_MS;
const PERIODS_MS = [DAY_MS, HOUR_MS, SHORTEST_PERIOD_MS];
/** A period is merged this long after it ends, so that its chunks have time to appear in listings. */
export const MERGE_DELAY_MS: number = MINUTE_MS;
/** Objects that are fuller than this percentage are never merged again. Any two objects at or below it fit into one. */
const MAX_MERGEABLE_FILL_PERCENT = 50;

export interface ReplacedObject {
  readonly object: LogObject;
  /** The merged objects that together contain all entries of `object`. The last of them contains its last entry. */
  readonly replacedBy: readonly StoredObject<MergedObjectName>[];
}

/**
 * Groups slices by completed day, hour or five-minute period. No group spans a base snapshot, so retention can remove
 * everything before a snapshot.
 */
export function planMerges(
  chain: readonly LogObjectSlice[],
  snapshots: readonly LogIndex[],
  nowMs: number,
): LogObjectSlice[][] {
  const groups: LogObjectSlice[][] = [];
  let open: { key: string; load: number; slices: LogObjectSlice[] } | undefined;
  let passed = 0;
  for (const slice of chain) {
    const { object, first, last } = slice;
    while ((snapshots[passed] ?? Infinity) < last) passed++;
    const period = periodOf(object.toMs, nowMs);
    const load = object.kind === 'merged' ? object.load : 0;
    if (period === undefined || load > MAX_MERGEABLE_FILL_PERCENT) continue;
    const key = `${period} ${passed}`;
    if (open?.key !== key || open.slices.at(-1)!.last !== first - 1 || open.load + load > 100) {
      open = { key, load: 0, slices: [] };
      groups.push(open.slices);
    }
    open.slices.push(slice);
    open.load += load;
  }
  return groups.filter(slices => slices.length > 1 || slices[0]!.object.kind === 'chunk');
}

/** Returns a key for the longest finished period containing `timeMs`. A future period (clock skew) counts as finished. */
function periodOf(timeMs: number, nowMs: number): string | undefined {
  if (Math.abs(nowMs - timeMs) < MERGE_DELAY_MS) return undefined;
  const length = PERIODS_MS.find(ms => Math.floor(timeMs / ms) !== Math.floor((nowMs - MERGE_DELAY_MS) / ms));
  return length === undefined ? undefined : `${length} ${Math.floor(timeMs / length)}`;
}

/**
 * Returns the objects that `merged` makes redundant. Several nodes may remove them at once, from different listings and with
 * any delay. That is safe because objects are strictly ordered (`supersedes`) and only a greater object replaces another, so
 * the greatest object that contains an entry is never removed.
 */
export function findReplacedObjects(
  objects: readonly LogObject[],
  merged: readonly StoredObject<MergedObjectName>[],
): ReplacedObject[] {
  const cover = buildChain(merged);
  const replaced = objects.flatMap((object): ReplacedObject[] => {
    if (object.kind === 'merged') {
      const greater = cover
        .map(slice => slice.object as StoredObject<MergedObjectName>)
        .find(other => supersedes(other, object));
      return greater === undefined ? [] : [{ object, replacedBy: [greater] }];
    }
    const slices = clipChain(cover, object.first, object.last);
    const isCovered = gapsIn(slices, object.first, object.last).length === 0;
    return isCovered
      ? [{ object, replacedBy: slices.map(slice => slice.object as StoredObject<MergedObjectName>) }]
      : [];
  });
  // Keep the newest replaced chunk, so that a listing that misses a merged object shows a gap, not a shorter log.
  const chunks = replaced.filter(({ object }) => object.kind === 'chunk');
  const newest = chunks.reduce((a, b) => (b.object.last > a!.object.last ? b : a), chunks[0]);
  return replaced.filter(replacement => replacement !== newest);
}

function supersedes(a: StoredObject<MergedObjectName>, b: StoredObject<MergedObjectName>): boolean {
  if (a.first > b.first || a.last < b.last) return false;
  if (a.first < b.first || a.last > b.last) return true;
  return a.writtenMs === b.writtenMs ? a.path > b.path : a.writtenMs > b.writtenMs;
}
