/** Decides which log objects to merge, and which ones merged objects have replaced. Pure functions of names. */

import type { Index } from '../../raft/index.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../archived-node.ts';
import type { MergedName } from '../format/names.ts';
import { chainOf, clipped, gapsIn, type LogObject, type Slice } from '../read/chain.ts';
import type { Stored } from '../read/sorted-folder.ts';

export const SHORTEST_PERIOD_MS: number = 5 * MINUTE_MS;
const PERIODS_MS = [DAY_MS, HOUR_MS, SHORTEST_PERIOD_MS];
/** A period is merged this long after its end, when its chunks are in listings. */
export const SETTLE_MS: number = MINUTE_MS;
/** A fuller object is never merged again. Any two others fit into one. */
const MAX_MERGED_LOAD = 50;

export interface Replacement {
  readonly object: LogObject;
  /** Together they contain all its entries. The last one contains its last entry. */
  readonly by: readonly Stored<MergedName>[];
}

/**
 * Returns groups of consecutive slices, each from one past day, hour or five minutes. A group does not reach across a
 * base snapshot, so that retention can remove everything before the snapshot.
 */
export function planMerges(chain: readonly Slice[], snapshots: readonly Index[], nowMs: number): Slice[][] {
  const groups: Slice[][] = [];
  let open: { key: string; load: number; slices: Slice[] } | undefined;
  let passed = 0;
  for (const slice of chain) {
    const { object, first, last } = slice;
    while ((snapshots[passed] ?? Infinity) < last) passed++;
    const period = periodOf(object.toMs, nowMs);
    const load = object.kind === 'merged' ? object.load : 0;
    if (period === undefined || load > MAX_MERGED_LOAD) continue;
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

/** Names the longest period that contains the time and is over. Future times from a wrong clock count as over too. */
function periodOf(timeMs: number, nowMs: number): string | undefined {
  if (Math.abs(nowMs - timeMs) < SETTLE_MS) return undefined;
  const length = PERIODS_MS.find(ms => Math.floor(timeMs / ms) !== Math.floor((nowMs - SETTLE_MS) / ms));
  return length === undefined ? undefined : `${length} ${Math.floor(timeMs / length)}`;
}

/**
 * Returns the objects that `merged` makes redundant. Several nodes may act on this at once, from different listings and
 * with any delay. That is safe because replacement is a strict order: an object is only ever replaced by greater ones,
 * so the greatest object that contains an entry is never removed.
 */
export function replacedBy(objects: readonly LogObject[], merged: readonly Stored<MergedName>[]): Replacement[] {
  const cover = chainOf(merged);
  const replaced = objects.flatMap((object): Replacement[] => {
    if (object.kind === 'merged') {
      const greater = cover.map(slice => slice.object as Stored<MergedName>).find(other => isGreater(other, object));
      return greater === undefined ? [] : [{ object, by: [greater] }];
    }
    const slices = clipped(cover, object.first, object.last);
    const isCovered = gapsIn(slices, object.first, object.last).length === 0;
    return isCovered ? [{ object, by: slices.map(slice => slice.object as Stored<MergedName>) }] : [];
  });
  // The newest replaced chunk stays. A reader whose listing misses a merged object then sees a gap, not an earlier end.
  const chunks = replaced.filter(({ object }) => object.kind === 'chunk');
  const newest = chunks.reduce((a, b) => (b.object.last > a!.object.last ? b : a), chunks[0]);
  return replaced.filter(replacement => replacement !== newest);
}

function isGreater(a: Stored<MergedName>, b: Stored<MergedName>): boolean {
  if (a.first > b.first || a.last < b.last) return false;
  if (a.first < b.first || a.last > b.last) return true;
  return a.writtenMs === b.writtenMs ? a.path > b.path : a.writtenMs > b.writtenMs;
}
