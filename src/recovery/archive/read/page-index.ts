/**
 * Records where the pages of all databases are at a restore point (docs/internals/archive-format.md, "Reading"). For merged
 * objects, large chunks and a format 2 snapshot, only the index is read. Other chunks and format 1 snapshots have no index,
 * so they are read whole and their pages go to a `PageSpool`. Each page has a list of records, newest first: one for each
 * merged object that contains it, and one for each spooled version. A record takes 8 bytes.
 */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { IntTable } from '../../../base/lib/int-table.ts';
import { decodeCommand, type FramesCommand, type SnapshotSink } from '../../../core/disk-format/index.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import { BoundaryFinder } from '../format/boundaries.ts';
import { termInChunk, databaseKey, type Chunk } from '../format/chunk.ts';
import { decodeAndCheckIndex } from '../format/merged-content.ts';
import { termIn, type MergeBoundary, type MergedIndex } from '../format/merged-index.ts';
import type { ChunkName } from '../format/names.ts';
import { decodeSnapshotIndex, slotCount } from '../format/snapshot.ts';
import { decodeAndCheckChunk, withDamageErrors } from '../jobs.ts';
import type { ArchivedLog, ReadProgress } from './archived-log.ts';
import { readSnapshot } from './base-snapshot.ts';
import type { BlockRange } from './blocks.ts';
import type { LogObject, LogObjectSlice } from './chain.ts';
import { IndexedDatabase } from './indexed-database.ts';
import { PageSpool, type SpoolOptions } from './page-spool.ts';
import type { ArchiveReader } from './reader.ts';
import { DatabaseSlots, SnapshotPages } from './snapshot-pages.ts';
import type { StoredObject } from './sorted-listing.ts';
import type { BaseSnapshot } from './timeline.ts';

/** The entries of a merged object or indexed chunk that lie between the snapshot and the restore point. */
interface IndexedSlice {
  readonly reader: ArchiveReader;
  readonly object: LogObject;
  readonly first: LogIndex;
  readonly last: LogIndex;
  /** The object's databases, in the order of the object's index. */
  readonly databases: readonly IndexedDatabase[];
}

export interface IndexedBlock extends BlockRange {
  /** Blocks are numbered in the order of the log. */
  readonly number: number;
  readonly slice: IndexedSlice;
}

export class PageIndex {
  readonly databases: Map<string, IndexedDatabase> = new Map();
  snapshot: SnapshotPages | undefined = undefined;
  readonly #spool: PageSpool;
  /** The entry that wrote the page in each slot of the spool. */
  readonly #spooledEntries: LogIndex[] = [];
  readonly #blocks: IndexedBlock[] = [];
  /** For each record, the next older one of the same page, or 0. */
  readonly #olderRecords = new IntTable();
  /** For each record, the number of its block, or the bitwise complement of its slot in the spool. */
  readonly #locations = new IntTable();
  /** The boundary finder of each database, for the current run of unindexed chunks. */
  readonly #boundaryFinders = new Map<IndexedDatabase, BoundaryFinder>();

  private constructor(spool: SpoolOptions) {
    this.#spool = new PageSpool(spool);
  }

  /** Indexes consecutive `logs`. The caller must close the index. Rejects with DqliteError or `FileError`. */
  static async of(
    logs: readonly ArchivedLog[],
    spool: SpoolOptions,
    onProgress: (progress: ReadProgress) => void,
  ): Promise<PageIndex> {
    const index = new PageIndex(spool);
    const { reader, snapshot } = logs[0]!;
    const snapshotBytes = snapshot !== undefined && snapshot.indexPath === undefined ? snapshot.size : 0;
    const chunkIndexes = await chunkIndexesOf(logs);
    const bytesToRead = ({ object }: LogObjectSlice): number =>
      indexByteRange(object, chunkIndexes)?.size ?? object.size;
    const total = logs.flatMap(({ chain }) => chain).reduce((sum, slice) => sum + bytesToRead(slice), snapshotBytes);
    const report = (entry: LogIndex, bytes: number): void =>
      onProgress({ entry, fraction: bytes >= total ? 1 : bytes / total });
    try {
      if (snapshot !== undefined) await index.#addSnapshot(reader, snapshot, bytes => report(snapshot.index, bytes));
      let done = snapshotBytes;
      for (const log of logs)
        await index.#addLog(log, chunkIndexes, slice => report(slice.last, (done += bytesToRead(slice))));
      return index;
    } catch (error) {
      index.close();
      throw error;
    }
  }

  /**
   * Returns the newest record that may hold a page at the restore point, or 0 if there is none. With `after`, considers only
   * records older than that record. A spooled record always holds the page, but a block may hold only versions that were not in
   * effect at the restore point.
   */
  findRecord(database: IndexedDatabase, page: number, after = 0): number {
    let record = after === 0 ? database.newestRecords.get(page) : this.#olderRecords.get(after);
    const droppedAt = record === 0 ? 0 : database.lastTruncationOf(page);
    for (; record !== 0; record = this.#olderRecords.get(record)) {
      const location = this.#locations.get(record);
      const entry = location < 0 ? this.#spooledEntries[~location]! : this.#blocks[location]!.slice.last;
      if (entry <= droppedAt) return 0;
      if (location < 0 ? database.hasTakenEffect(entry) : this.#blocks[location]!.slice.first <= database.lastEntry)
        return record;
    }
    return 0;
  }

  /** Returns undefined if the record is spooled, or is 0. */
  blockOf(record: number): IndexedBlock | undefined {
    const location = this.#locations.get(record);
    return record === 0 || location < 0 ? undefined : this.#blocks[location];
  }

  readSpooled(record: number, target: Uint8Array): void {
    this.#spool.read(~this.#locations.get(record), target);
  }

  close(): void {
    this.#spool.close();
  }

  async #addSnapshot(reader: ArchiveReader, snapshot: BaseSnapshot, onRead: (bytes: number) => void): Promise<void> {
    const { path, indexPath, index } = snapshot;
    if (indexPath === undefined) return readSnapshot(reader, snapshot, this.#spoolingSink(index), onRead);
    let firstSlot = 0;
    for (const stored of await reader.withDamageTracking(path, () =>
      reader.readDecoded(indexPath, undefined, decodeSnapshotIndex),
    )) {
      const database = this.#ensureDatabase(stored.name);
      [database.baseSize, database.snapshotSlots] = [stored.pageCount, new DatabaseSlots(stored, firstSlot)];
      firstSlot += slotCount(stored);
    }
    this.snapshot = new SnapshotPages(reader, snapshot);
    onRead(0);
  }

  #spoolingSink(entry: LogIndex): SnapshotSink {
    let database: IndexedDatabase;
    return {
      beginDatabase: name => void (database = this.#ensureDatabase(name)),
      page: (page, bytes) => this.#addSpooled(database, page, bytes, entry, true),
      endDatabase: pageCount => {
        database.baseSize = pageCount;
        database.newestRecords.truncate(pageCount + 1);
      },
    };
  }

  async #addLog(
    { reader, snapshot, chain }: ArchivedLog,
    chunkIndexes: ChunkIndexes,
    onRead: (slice: LogObjectSlice) => void,
  ): Promise<void> {
    let term: Term | undefined = snapshot?.term;
    const indexRangeOf = ({ object }: LogObjectSlice): BlockRange | undefined => indexByteRange(object, chunkIndexes);
    const fetch = (slice: LogObjectSlice): ReturnType<ArchiveReader['fetch']> =>
      reader.fetch((indexRangeOf(slice) ?? slice.object).path, indexRangeOf(slice));
    for (const [slice, fetched] of reader.prefetched(chain, one => (indexRangeOf(one) ?? one.object).size, fetch)) {
      const { object, first, last } = slice;
      const location = indexRangeOf(slice);
      await reader.withDamageTracking((location ?? object).path, async () => {
        const packed = await fetched;
        const content = await reader.run('unpack', packed);
        const checkTerms = (termAt: (index: LogIndex) => Term | undefined): void => {
          if (term !== undefined && termAt(first - 1) !== term) {
            throw new DqliteError('DAMAGED', `${packed.source} belongs to a different history than entry ${first - 1}`);
          }
          term = termAt(last);
        };
        withDamageErrors(packed.source, () => {
          if (object.kind === 'merged' || location !== undefined) {
            const index = decodeAndCheckIndex(object, content);
            checkTerms(entry => termIn(index.terms, entry));
            this.#addIndexedObject(reader, slice, index, object.kind === 'merged' ? object.indexSize : 0);
          } else {
            const chunk = decodeAndCheckChunk(object, content);
            checkTerms(entry => termInChunk(chunk, entry));
            this.#addChunk(slice, chunk);
          }
        });
      });
      onRead(slice);
    }
  }

  #addIndexedObject(
    reader: ArchiveReader,
    { object, first, last }: LogObjectSlice,
    index: MergedIndex,
    indexSize: number,
  ): void {
    this.#boundaryFinders.clear();
    const slice = {
      reader,
      object,
      first,
      last,
      databases: index.databases.map(({ name }) => this.#ensureDatabase(name)),
    };
    const firstBlock = this.#blocks.length;
    let offset = indexSize + index.commitTableSize;
    for (const size of index.blockSizes) {
      // Use the listed size: a chunk that was written twice may not have the size that its index records.
      const stored = object.kind === 'chunk' ? object.size : size;
      this.#blocks.push({ number: this.#blocks.length, slice, path: object.path, offset, size: stored });
      offset += size;
    }
    const all = index.databases.flatMap(({ boundaries }, position) => boundaries.map(one => [one, position] as const));
    for (const [boundary, position] of all.toSorted(([a], [b]) => a.entry - b.entry)) {
      if (boundary.entry >= first && boundary.entry <= last) this.#addBoundary(slice.databases[position]!, boundary);
    }
    for (const [position, { pages, blocks }] of index.databases.entries()) {
      const database = slice.databases[position]!;
      for (let i = 0; i < pages.length; i++) {
        const block = blocks[i] ?? -1;
        if (block < 0 || block >= index.blockSizes.length) throw new DecodeError(`page ${pages[i]} has no block`, 0);
        this.#addRecord(database, pages[i]!, firstBlock + block);
      }
    }
  }

  #addChunk({ first, last }: LogObjectSlice, chunk: Chunk): void {
    for (let entry = first; entry <= last; entry++) {
      const { type, data } = chunk.entries[entry - chunk.first]!;
      const command = type === 'command' ? decodeFrames(entry, data) : undefined;
      if (command === undefined) continue;
      const database = this.#ensureDatabase(command.name);
      if (!this.#boundaryFinders.has(database)) this.#boundaryFinders.set(database, new BoundaryFinder());
      const boundary = this.#boundaryFinders.get(database)!.boundaryOf(entry, command);
      if (boundary !== undefined) this.#addBoundary(database, boundary);
      for (let i = 0; i < command.count; i++) {
        this.#addSpooled(database, command.pageNumber(i), command.pageData(i), entry, command.part === undefined);
      }
    }
  }

  #addBoundary(database: IndexedDatabase, boundary: MergeBoundary): void {
    const source = boundary.source && this.#ensureDatabase(boundary.source);
    if (source !== undefined && source.lastSize === undefined) {
      throw new DecodeError(`the source of the fork in entry ${boundary.entry} is missing`, 0);
    }
    database.addBoundary(boundary, source?.copyForFork(boundary.entry));
  }

  /** Spools a page version. If `isFinal` (committed), it overwrites the previous spooled version, unless a fork needs that version. */
  #addSpooled(database: IndexedDatabase, page: number, bytes: Uint8Array, entry: LogIndex, isFinal: boolean): void {
    let slot = ~this.#locations.get(database.newestRecords.get(page));
    if (isFinal && slot >= 0 && this.#spooledEntries[slot]! > database.lastForkIndex) this.#spool.write(slot, bytes);
    else {
      slot = this.#spool.add(bytes);
      this.#addRecord(database, page, ~slot);
    }
    this.#spooledEntries[slot] = entry;
  }

  #addRecord(database: IndexedDatabase, page: number, location: number): void {
    const record = Math.max(1, this.#locations.length);
    this.#locations.set(record, location);
    this.#olderRecords.set(record, database.newestRecords.get(page));
    database.newestRecords.set(page, record);
  }

  #ensureDatabase(name: Uint8Array): IndexedDatabase {
    const key = databaseKey(name);
    if (!this.databases.has(key)) this.databases.set(key, new IndexedDatabase(key));
    return this.databases.get(key)!;
  }
}

/** The index object of each chunk, keyed by the chunk's path. */
type ChunkIndexes = ReadonlyMap<string, StoredObject<ChunkName>>;

/** Finds the indexes of the chunks in `logs`. A chunk whose index is missing or damaged is left out, and is later read in full. */
async function chunkIndexesOf(logs: readonly ArchivedLog[]): Promise<ChunkIndexes> {
  const found = new Map<string, StoredObject<ChunkName>>();
  for (const { reader, timeline, chain } of logs) {
    for (const [path, index] of await reader.chunkIndexes(timeline, chain)) found.set(path, index);
  }
  return found;
}

function indexByteRange(object: LogObject, chunkIndexes: ChunkIndexes): BlockRange | undefined {
  if (object.kind === 'merged') return { path: object.path, offset: 0, size: object.indexSize };
  const index = chunkIndexes.get(object.path);
  return index && { path: index.path, offset: 0, size: index.size };
}

function decodeFrames(entry: LogIndex, data: Uint8Array): FramesCommand | undefined {
  try {
    const command = decodeCommand(data);
    return command.kind === 'frames' ? command : undefined;
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw new DqliteError('DAMAGED', `entry ${entry} cannot be applied: ${error.message}`, {
      cause: error,
      hint: 'a newer version of dqlite may have written this entry',
    });
  }
}
