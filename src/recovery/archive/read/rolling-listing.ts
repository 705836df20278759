/**
 * Lists the newest base snapshot and the log after it, for checks that do so regularly. While merging fails, that log
 * can have tens of thousands of chunks. Their names are then remembered, and each check lists only the new chunks and
 * the next window of the others.
 */

import type { LogIndex } from '../../../core/raft/index.ts';
import { MAX_CHUNK_ENTRIES } from '../format/chunk.ts';
import { findSnapshotAndLog, type SnapshotAndLog } from './archived-log.ts';
import { gapsIn, type LogObject } from './chain.ts';
import type { ArchiveReader } from './reader.ts';
import { Timeline } from './timeline.ts';

/** Takes three requests. An archive that is being merged has fewer chunks, so each check lists all of them. */
const WINDOW_CHUNKS = 3000;

export class RollingListing {
  #timeline: RememberedTimeline | undefined = undefined;

  /** Calls must not overlap. */
  async findSnapshotAndLog(reader: ArchiveReader, timeline: Timeline): Promise<SnapshotAndLog> {
    const { objects, cluster, number, start } = timeline;
    if (this.#timeline?.number !== number) this.#timeline = new RememberedTimeline(objects, cluster, number, start);
    const basis = await findSnapshotAndLog(reader, this.#timeline, Infinity);
    const usable = basis.chain.filter(({ object }) => object.size > 0);
    const gaps = gapsIn(usable, (basis.snapshot?.index ?? 0) + 1, basis.chain.at(-1)?.last ?? 0);
    // The chunks that fill a gap may be outside the next window.
    if (gaps.length > 0) this.forget();
    return basis;
  }

  /** Makes the next call list every chunk. */
  forget(): void {
    this.#timeline = undefined;
  }
}

class RememberedTimeline extends Timeline {
  /** The chunks from entry `#listedFrom` onward, sorted by name. Empty if they fit into one window. */
  #remembered: readonly LogObject[] = [];
  #listedFrom: LogIndex = 0;
  /** The name after which the next window begins. Undefined for the first window. */
  #windowAfter: string | undefined = undefined;

  override async logBetween(first: LogIndex, last: LogIndex): Promise<LogObject[]> {
    if (last !== Infinity) return super.logBetween(first, last);
    const from = first - MAX_CHUNK_ENTRIES;
    let chunks = from === this.#listedFrom ? await this.#refresh() : undefined;
    if (chunks === undefined) {
      chunks = await this.chunks.listFrom(from);
      this.#listedFrom = from;
      this.#windowAfter = undefined;
    }
    this.#remembered = chunks.length > WINDOW_CHUNKS ? chunks : [];
    return [...chunks, ...(await this.merged.listFrom(first))];
  }

  /** Returns undefined if all chunks must be listed. */
  async #refresh(): Promise<LogObject[] | undefined> {
    const newest = this.#remembered.at(-1);
    if (newest === undefined) return undefined;
    const tail = await this.chunks.listFrom(newest.first);
    // Merging has caught up, or the archive was emptied or replaced.
    if (!tail.some(({ path }) => path === newest.path)) return undefined;
    const known = [...this.#remembered.filter(({ first }) => first < newest.first), ...tail];
    const after = this.#windowAfter;
    const { items, next } = await this.chunks.listPage(after ?? this.#listedFrom, WINDOW_CHUNKS);
    this.#windowAfter = next;
    const earlier = after === undefined ? [] : known.filter(({ path }) => path <= this.chunks.path + after);
    const later = next === undefined ? [] : known.filter(({ path }) => path > this.chunks.path + next);
    return [...earlier, ...items, ...later];
  }
}
