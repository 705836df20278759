/** Groups slots into few reads, for all bulk readers of the page file. Locations are pairs of slot number and checksum. */

import { PageSet } from './page-set.ts';
import { PAGE_SIZE } from './slabs.ts';
import type { StoredVersion } from './stored-version.ts';

/** A cloud volume counts a read of up to this many slots (256 KiB) as one operation. */
export const MAX_RUN_SLOTS = 64;
/** Reading this many unwanted slots costs about as much as another operation, at 3,000 IOPS and 125 MB/s. */
const MAX_GAP_SLOTS = 10;

/** The slots from `first` to before `end`, which one read fetches. */
export interface SlotRun {
  readonly first: number;
  end: number;
  /** The indexes of the wanted locations, in the order of their slots. */
  readonly indexes: number[];
}

/** Plans the reads for these locations: in file order, across small gaps, and without slot 0. */
export function* runsOf(locations: Int32Array): Generator<SlotRun, void> {
  const count = locations.length / 2;
  // Each key holds a slot and its index, because a typed array sorts much faster without a callback.
  const keys = new Float64Array(count);
  for (let index = 0; index < count; index++) keys[index] = locations[2 * index]! * count + index;
  keys.sort();
  let run: SlotRun | undefined;
  for (const key of keys) {
    const index = key % count;
    const slot = locations[2 * index]!;
    if (slot === 0) continue;
    if (run === undefined || slot - run.end > MAX_GAP_SLOTS || slot - run.first >= MAX_RUN_SLOTS) {
      if (run !== undefined) yield run;
      run = { first: slot, end: slot, indexes: [] };
    }
    run.end = slot + 1;
    run.indexes.push(index);
  }
  if (run !== undefined) yield run;
}

/** Whether a run has no gaps and is in the order of its locations, so that it can be read directly into its target. */
export function isRunInOrder({ first, end, indexes }: SlotRun, locations: Int32Array): boolean {
  return (
    end - first === indexes.length &&
    indexes.every((index, i) => index === indexes[0]! + i && locations[2 * index] === first + i)
  );
}

/** Copies each wanted slot from the `content` of a run to the page of `target` that has its index. */
export function scatterRun(run: SlotRun, locations: Int32Array, content: Uint8Array, target: Uint8Array): void {
  for (const index of run.indexes) target.set(pageAt(content, locations[2 * index]! - run.first), index * PAGE_SIZE);
}

export const pageAt = (pages: Uint8Array, index: number): Uint8Array =>
  pages.subarray(index * PAGE_SIZE, (index + 1) * PAGE_SIZE);

/** Yields the locations of the page tables of these versions, in groups that one read fetches. A shared table appears once. */
export function* tableRunsOf(versions: readonly StoredVersion[]): Generator<Int32Array, void> {
  const seen = new PageSet();
  const locations: number[] = [];
  for (const { root } of versions) {
    for (let i = 0; i < root.length; i += 2) {
      if (!seen.has(root[i]!)) locations.push(root[i]!, root[i + 1]!);
      seen.add(root[i]!);
    }
  }
  for (const { indexes } of runsOf(new Int32Array(locations))) {
    yield new Int32Array(2 * indexes.length).map((_, word) => locations[2 * indexes[word >> 1]! + (word & 1)]!);
  }
}
