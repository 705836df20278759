/**
 * One linear history of a cluster in its archive. A cluster that reverts to an older copy of its data reuses log
 * indexes, so it starts a new, self-contained timeline (docs/internals/archive-format.md, "Timelines").
 *
 * Listings can lag, so a listing never proves that an object is missing.
 */

import type { ObjectStore } from '../../../base/host/types.ts';
import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { MIN_INDEXED_BYTES } from '../format/chunk-index.ts';
import { MAX_CHUNK_ENTRIES } from '../format/chunk.ts';
import { formatPartName, padNumber, parseChunkName, parseMergedName, parseBaseSnapshotName } from '../format/names.ts';
import type { ChunkName, MergedObjectName, SnapshotPartKind, BaseSnapshotName } from '../format/names.ts';
import { buildChain, type LogObject, type LogObjectSlice } from './chain.ts';
import { SortedListing, type StoredObject } from './sorted-listing.ts';

export interface TimelineStart {
  /** Restore points before this time belong to the previous timeline, unless a clock was wrong (`timelineAt`). */
  readonly beganMs: number;
  /** Entries before this index exist only in previous timelines. */
  readonly firstEntry: LogIndex;
}

export interface SnapshotPart {
  readonly number: number;
  readonly path: string;
  readonly size: number;
}

/** A base snapshot whose objects all exist. `size` is their total size in bytes. */
export interface BaseSnapshot extends StoredObject<BaseSnapshotName> {
  readonly parts: readonly SnapshotPart[];
  /** The path of the snapshot's index object. Undefined for format 1, which has no index. */
  readonly indexPath: string | undefined;
}

export class Timeline {
  readonly objects: ObjectStore;
  readonly cluster: string;
  readonly number: number;
  readonly start: TimelineStart;
  readonly chunks: SortedListing<ChunkName>;
  /** The indexes of large chunks. Each index has the same name as its chunk. */
  readonly chunkIndexes: SortedListing<ChunkName>;
  readonly merged: SortedListing<MergedObjectName>;
  readonly snapshots: SortedListing<BaseSnapshotName>;

  constructor(objects: ObjectStore, cluster: string, number = 0, start: TimelineStart = { beganMs: 0, firstEntry: 0 }) {
    this.objects = objects;
    this.cluster = cluster;
    this.number = number;
    this.start = start;
    const directory = number === 0 ? `${cluster}/` : `${cluster}/timelines/${padNumber(number)}/`;
    this.chunks = new SortedListing(objects, `${directory}log/`, parseChunkName);
    this.chunkIndexes = new SortedListing(objects, `${directory}log-index/`, parseChunkName);
    this.merged = new SortedListing(objects, `${directory}merged/`, parseMergedName);
    this.snapshots = new SortedListing(objects, `${directory}state/`, parseBaseSnapshotName);
  }

  get recordPath(): string {
    return recordPath(this.cluster, this.number);
  }

  /** Returns the timelines after this one. Reads their records directly by name, because a listing could lag. */
  async laterTimelines(): Promise<Timeline[]> {
    const { objects, cluster } = this;
    const found: Timeline[] = [];
    for (let number = this.number + 1; ; number++) {
      const record = await objects.read(recordPath(cluster, number));
      if (record === undefined) return found;
      found.push(
        new Timeline(
          objects,
          cluster,
          number,
          parseTimelineStart(record, `${objects.name}/${recordPath(cluster, number)}`),
        ),
      );
    }
  }

  /** Writes this timeline's record again if it was lost. Without it, a restore would read an earlier timeline. */
  async ensureRecord(): Promise<void> {
    const path = recordPath(this.cluster, this.number);
    const record = await this.objects.read(path);
    if ((record?.length ?? 0) === 0) await this.objects.write(path, encodeUtf8(JSON.stringify(this.start)));
  }

  async branch(start: TimelineStart): Promise<Timeline> {
    const { objects, cluster, number } = this;
    await objects.write(recordPath(cluster, number + 1), encodeUtf8(JSON.stringify(start)));
    return new Timeline(objects, cluster, number + 1, start);
  }

  /** Returns the objects with entries from `first` to `last`, and some of their neighbors. */
  async logBetween(first: LogIndex, last: LogIndex): Promise<LogObject[]> {
    // List chunks first: a merge writes its object before it removes chunks, so no entry is missed by both listings.
    const chunks = await this.chunks.listFrom(first - MAX_CHUNK_ENTRIES, chunk => chunk.first <= last);
    return [...chunks, ...(await this.merged.listFrom(first, object => object.first <= last))];
  }

  /** Returns the stored index objects of the large chunks among `objects`, keyed by chunk path. */
  async chunkIndexesOf(objects: readonly LogObject[]): Promise<Map<string, StoredObject<ChunkName>>> {
    const large = objects.filter(({ kind, size }) => kind === 'chunk' && size >= MIN_INDEXED_BYTES);
    if (large.length === 0) return new Map();
    const firsts = large.map(({ first }) => first).sort((a, b) => a - b);
    const listed = await this.chunkIndexes.listFrom(firsts[0]!, ({ first }) => first <= firsts.at(-1)!);
    return new Map(listed.map(index => [this.chunks.path + index.path.slice(this.chunkIndexes.path.length), index]));
  }

  /** Returns the last slices of the log. `hint` is an index that is probably just before the newest entry. */
  async lastSlices(hint: LogIndex = 0): Promise<LogObjectSlice[]> {
    const newest = await Promise.all([
      this.chunks.listAround(() => true, hint),
      this.merged.listAround(() => true, hint),
    ]);
    const chain = buildChain(newest.flat());
    return chain.length === 0 && hint > 0 ? this.lastSlices() : chain;
  }

  async newestLogObject(hint: LogIndex = 0): Promise<LogObject | undefined> {
    return (await this.lastSlices(hint)).at(-1)?.object;
  }

  /** Yields the complete snapshots taken at or before `last`, newest first. */
  async *snapshotsUpTo(last: LogIndex): AsyncGenerator<BaseSnapshot> {
    for (let limit = last; ;) {
      const isEarly = ({ index }: BaseSnapshotName): boolean => index <= limit;
      const names = (await this.snapshots.listAround(isEarly)).filter(isEarly);
      if (names.length === 0) return;
      for (const name of names.toReversed()) {
        const snapshot = await this.snapshotIfComplete(name);
        if (snapshot !== undefined) yield snapshot;
      }
      limit = names[0]!.index - 1;
    }
  }

  async newestSnapshot(last: LogIndex = Infinity): Promise<BaseSnapshot | undefined> {
    return (await this.snapshotsUpTo(last).next()).value;
  }

  /** Returns undefined if the snapshot's upload has not finished, or if retention has begun to remove it. */
  async snapshotIfComplete(name: StoredObject<BaseSnapshotName>): Promise<BaseSnapshot | undefined> {
    const sizes = new Map((await this.objects.list(name.path)).map(listed => [listed.name, listed.size]));
    for (const ending of ['index', 'last'] as const) {
      const final = [...sizes.keys()].find(part => new RegExp(`^\\d{5,}\\.${ending}$`).test(part));
      const count = Number.parseInt(final ?? '', 10);
      if (final === undefined || count > sizes.size) continue;
      const kindOf = (number: number): SnapshotPartKind =>
        ending === 'index' ? 'pages' : number === count ? 'last' : 'part';
      const names = Array.from({ length: count }, (_, i) => formatPartName(i + 1, kindOf(i + 1)));
      if (!names.every(part => sizes.has(part))) continue;
      const parts = names.map((part, i) => ({ number: i + 1, path: name.path + part, size: sizes.get(part)! }));
      const size = parts.reduce((sum, part) => sum + part.size, 0);
      return { ...name, size, parts, indexPath: ending === 'index' ? name.path + final : undefined };
    }
    return undefined;
  }
}

/** Returns all timelines of a cluster, oldest first. */
export async function readTimelines(objects: ObjectStore, cluster: string): Promise<Timeline[]> {
  const first = new Timeline(objects, cluster);
  return [first, ...(await first.laterTimelines())];
}

const recordPath = (cluster: string, number: number): string => `${cluster}/timelines/${padNumber(number)}.json`;

function parseTimelineStart(record: Uint8Array, source: string): TimelineStart {
  try {
    const { beganMs, firstEntry } = JSON.parse(decodeUtf8(record)) as TimelineStart;
    if (Number.isSafeInteger(beganMs) && Number.isSafeInteger(firstEntry)) return { beganMs, firstEntry };
  } catch {
    // Invalid JSON gets the same error as invalid fields.
  }
  throw new DqliteError('DAMAGED', `${source} is damaged: expected JSON with "beganMs" and "firstEntry"`, {
    hint: 'replace its contents with {"beganMs":0,"firstEntry":0}, which hides the earlier timelines',
  });
}
