/** Fetches pages from the locations in a `PageIndex`. Each block is fetched once for all its pages. */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE } from '../../../core/pages/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { groupByDatabase } from '../format/chunk-index.ts';
import { decodeBlock, PageCursor } from '../format/page-block.ts';
import { decodeAndCheckChunk } from '../jobs.ts';
import { readBlocks } from './blocks.ts';
import type { IndexedDatabase } from './indexed-database.ts';
import type { IndexedBlock, PageIndex } from './page-index.ts';

/** Consecutive pages of a database. `key` is its name as a byte string. */
export interface PageRun {
  readonly key: string;
  readonly first: number;
  readonly count: number;
}

export interface PageSink {
  /** Returns whether to pass this page to `put`. Also called for pages that merely share a block with requested ones. */
  wants(key: string, page: number): boolean;
  /** `bytes` is valid only during the call. Undefined stands for a page of zeros. */
  put(key: string, page: number, bytes: Uint8Array | undefined): void;
}

/** The versions of one page in a block. `database` is the position of the page's database in the object's index. */
interface BlockPageVersions {
  readonly database: number;
  readonly page: number;
  readonly entries: readonly LogIndex[];
  image(position: number): Uint8Array;
}

interface PageRequest {
  /** `target` is the requested database, and `database` is the one being searched: its fork source if the page is inherited. */
  readonly target: IndexedDatabase;
  readonly database: IndexedDatabase;
  readonly page: number;
  readonly record: number;
}

/** Passes the pages of `runs` that `sink` wants to it, in any order. Rejects with DqliteError or `FileError`. */
export async function lookUpPages(index: PageIndex, runs: readonly PageRun[], sink: PageSink): Promise<void> {
  let pending: PageRequest[] = [];
  for (const { key, first, count } of runs) {
    const database = index.databases.get(key);
    for (let page = first; page < first + count; page++) {
      if (!sink.wants(key, page)) continue;
      if (database === undefined || page === LOCK_BYTE_PAGE) sink.put(key, page, undefined);
      else pending.push(nextPageRequest(index, database, page));
    }
  }
  const inSnapshot: (PageRequest & { readonly slot: number })[] = [];
  const image = new Uint8Array(PAGE_SIZE);
  while (pending.length > 0) {
    const inBlocks = new Map<IndexedBlock, PageRequest[]>();
    for (const wanted of pending) {
      const { target, database, page, record } = wanted;
      const block = index.blockOf(record);
      if (block !== undefined) {
        if (inBlocks.get(block)?.push(wanted) === undefined) inBlocks.set(block, [wanted]);
      } else if (record !== 0) {
        index.readSpooled(record, image);
        sink.put(target.databaseKey, page, image);
      } else {
        const slot = snapshotSlot(database, page);
        if (slot === undefined) sink.put(target.databaseKey, page, undefined);
        else inSnapshot.push({ ...wanted, slot });
      }
    }
    pending = await readFromLogBlocks(index, inBlocks, sink);
  }
  if (inSnapshot.length > 0) await readFromSnapshot(index, inSnapshot, sink);
}

/** Returns the next record to try: the newest one, or the one before `tried`. Follows forks to their sources. */
function nextPageRequest(index: PageIndex, target: IndexedDatabase, page: number, tried?: PageRequest): PageRequest {
  let database = tried?.database ?? target;
  let record = index.findRecord(database, page, tried?.record);
  for (let origin; record === 0 && (origin = database.forkSourceOf(page)) !== undefined; database = origin) {
    record = index.findRecord(origin, page);
  }
  return { target, database, page, record };
}

const snapshotSlot = (database: IndexedDatabase, page: number): number | undefined =>
  database.lastTruncationOf(page) > 0 ? undefined : database.snapshotSlots?.slotOf(page);

/** Reads pages from log blocks. If a block has no version of a page in effect, returns a request for its next older record. */
async function readFromLogBlocks(
  index: PageIndex,
  inBlocks: ReadonlyMap<IndexedBlock, readonly PageRequest[]>,
  sink: PageSink,
): Promise<PageRequest[]> {
  const older: PageRequest[] = [];
  const use = (block: IndexedBlock, content: Uint8Array): void => {
    const stored = new Map<IndexedDatabase | undefined, Map<number, BlockPageVersions>>();
    for (const versions of versionsIn(block, content)) {
      const database = block.slice.databases[versions.database];
      stored.set(database, (stored.get(database) ?? new Map<number, BlockPageVersions>()).set(versions.page, versions));
    }
    for (const wanted of inBlocks.get(block)!) {
      const { target, database, page } = wanted;
      const versions = stored.get(database.live)?.get(page);
      if (versions === undefined) throw new DecodeError(`page ${page} is missing from its block`, 0);
      const image = newestImage(block, database, versions);
      if (image !== undefined) sink.put(target.databaseKey, page, image);
      else older.push(nextPageRequest(index, target, page, wanted));
    }
    for (const { database, page } of inBlocks.get(block)!) stored.get(database)?.delete(page);
    for (const [database, pages] of stored) {
      if (database === undefined) continue;
      for (const [page, versions] of pages) {
        if (page === LOCK_BYTE_PAGE || !sink.wants(database.databaseKey, page)) continue;
        const image =
          index.blockOf(index.findRecord(database, page)) === block && newestImage(block, database, versions);
        if (image) sink.put(database.databaseKey, page, image);
      }
    }
  };
  const blocks = [...inBlocks.keys()].toSorted((a, b) => a.number - b.number);
  // Use each block's reader: a restored cluster's log may begin in another archive, which has different keys.
  for (const reader of new Set(blocks.map(({ slice }) => slice.reader))) {
    await readBlocks(
      reader,
      blocks.filter(({ slice }) => slice.reader === reader),
      use,
    );
  }
  return older;
}

/** Decodes the page versions in a block. This function and the returned `image` methods throw DecodeError. */
function versionsIn({ slice: { object } }: IndexedBlock, content: Uint8Array): BlockPageVersions[] {
  if (object.kind === 'merged') {
    return decodeBlock(content).map(versions => ({
      ...versions,
      image(position) {
        const cursor = new PageCursor(versions);
        for (let i = 0; i <= position; i++) cursor.advance(versions.entries[i]!);
        return cursor.image;
      },
    }));
  }
  return groupByDatabase(decodeAndCheckChunk(object, content)).flatMap(({ commands }, database) => {
    const pages = new Map<number, { entries: LogIndex[]; images: Uint8Array[] }>();
    for (const [entry, command] of commands) {
      for (let i = 0; i < command.count; i++) {
        const versions = pages.getOrInsert(command.pageNumber(i), { entries: [], images: [] });
        versions.entries.push(entry);
        versions.images.push(command.pageData(i));
      }
    }
    return [...pages].map(([page, { entries, images }]) => ({
      database,
      page,
      entries,
      image: (at: number) => images[at]!,
    }));
  });
}

/** Returns the newest version in a block that was in effect at the restore point, if any. Throws DecodeError. */
function newestImage(
  { slice }: IndexedBlock,
  database: IndexedDatabase,
  versions: BlockPageVersions,
): Uint8Array | undefined {
  const first = Math.max(slice.first, database.lastTruncationOf(versions.page) + 1);
  const { entries } = versions;
  const newest = entries.findLastIndex(
    entry => entry >= first && entry <= slice.last && database.hasTakenEffect(entry),
  );
  if (newest === -1) return undefined;
  return versions.image(newest);
}

function readFromSnapshot(
  index: PageIndex,
  wanted: readonly (PageRequest & { readonly slot: number })[],
  sink: PageSink,
): Promise<void> {
  return index.snapshot!.read(wanted, (items, pageIn) => {
    for (const { target, page, slot } of items) sink.put(target.databaseKey, page, pageIn(slot));
    const { target, database, page: known, slot: knownSlot } = items[0]!;
    for (const step of [-1, 1]) {
      for (let distance = step; pageIn(knownSlot + distance) !== undefined; distance += step) {
        const [page, slot] = [known + distance, knownSlot + distance];
        if (page === LOCK_BYTE_PAGE || snapshotSlot(database, page) !== slot || !sink.wants(target.databaseKey, page))
          continue;
        const found = nextPageRequest(index, target, page);
        if (found.record === 0 && found.database === database) sink.put(target.databaseKey, page, pageIn(slot));
      }
    }
  });
}
