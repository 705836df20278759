/** Decides which of the entries that a snapshot covers stay on disk (design rules, "Snapshots"). */

import type { Files } from '../../base/host/types.ts';
import type { LogIndex } from '../raft/index.ts';
import type { ClosedSegmentName } from './load-segments.ts';
import { removeIfExists } from '../../base/host/index.ts';

/** Limits on the entries retained before a snapshot. The log keeps as many as fit both limits, rounded to whole segments. */
export interface LogRetention {
  readonly entries: number;
  readonly bytes: number;
  /** Only entries after this index are retained, unless `from` requires more. */
  readonly after?: LogIndex | undefined;
  /** All entries from this index on are retained, regardless of the limits. */
  readonly from?: LogIndex | undefined;
  /** Whether to remove the previous snapshot too, which is useless without the entries that follow it. */
  readonly dropsOlderSnapshot?: boolean;
}

/**
 * Returns the index of the oldest entry to keep after a snapshot at `snapshotIndex`. `firstIndex` is the oldest entry on
 * disk, and `sizeOf` returns the size of an entry's data.
 */
export function firstRetainedIndex(
  snapshotIndex: LogIndex,
  { entries, bytes: maxBytes, after = 0, from }: LogRetention,
  firstIndex: LogIndex,
  sizeOf: (index: LogIndex) => number,
): LogIndex {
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

/** Removes closed segments that a snapshot has replaced. */
export class ObsoleteSegments {
  readonly #files: Files;
  readonly #directory: string;
  /** The segments that are still to be removed, oldest first. */
  readonly #names: ClosedSegmentName[];
  /** Resolves when nothing is being removed. Never rejects. */
  #idle: Promise<void> = Promise.resolve();

  constructor(files: Files, directory: string, names: readonly ClosedSegmentName[]) {
    this.#files = files;
    this.#directory = directory;
    this.#names = [...names];
  }

  /** The last entry in any of these segments; 0 if there are none. */
  get lastIndex(): LogIndex {
    return this.#names[this.#names.length - 1]?.last ?? 0;
  }

  add(name: ClosedSegmentName): void {
    this.#names.push(name);
  }

  /** Removes all segments. The removal is durable when it resolves. */
  remove(): Promise<void> {
    const removed = this.#idle.then(() => this.#remove());
    this.#idle = removed.catch(() => {});
    return removed;
  }

  async #remove(): Promise<void> {
    for (let oldest = this.#names[0]; oldest !== undefined; oldest = this.#names[0]) {
      // Remove the newest segment only after the other removals are durable, because startup numbers the entries of an
      // open segment from the end of the last closed segment.
      const isNewest = this.#names.length === 1;
      if (isNewest) await this.#files.syncDirectory(this.#directory);
      await removeIfExists(this.#files, this.#files.join(this.#directory, oldest.name));
      if (isNewest) await this.#files.syncDirectory(this.#directory);
      this.#names.shift();
    }
  }
}
