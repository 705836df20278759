/**
 * Reads stored versions from the page file without blocking the thread and without the cache: to send snapshots, to
 * sweep, and to verify checksums. Functions reject with `DamagedSlotError` or `FileError`.
 */

import { FileError, type File } from '../../base/host/types.ts';
import { checksumOf, DamagedSlotError, PAGE_SIZE, PAGES_PER_TABLE, withHeaderPageCount } from '../pages/index.ts';
import { isRunInOrder, MAX_RUN_SLOTS, pageAt, runsOf, scatterRun } from '../pages/index.ts';
import type { SlotRun, StoredDatabase, StoredVersion } from '../pages/index.ts';
import {
  encodeDatabaseHeader,
  encodePageSources,
  encodeSnapshotHeader,
  snapshotContentSize,
} from '../disk-format/index.ts';

/** Two reads at a time hide the latency of a volume, and leave threads of the pool for the log. */
const PARALLEL_READS = 2;
/** A stream sorts the slots of up to this many pages (4 MiB) together. */
const BATCH_PAGES = 2 * PAGES_PER_TABLE;
/** A stream reads this many page tables together. */
const BATCH_TABLES = 64;

export type SlotSource = Pick<File, 'read'>;
export type PageTableRef = readonly [version: StoredVersion, number: number];

/** Reads the slots at these locations, which are pairs of slot number and checksum. */
export async function readSlots(file: SlotSource, locations: Int32Array): Promise<Uint8Array> {
  const bytes = new Uint8Array((locations.length / 2) * PAGE_SIZE);
  // The readers share this generator. One that fails closes it, which stops the others.
  const runs = runsOf(locations);
  const readRuns = async (): Promise<void> => {
    let buffer: Uint8Array | undefined;
    for (const run of runs) {
      if (isRunInOrder(run, locations)) {
        await readRange(file, run.first, run.end, bytes.subarray(run.indexes[0]! * PAGE_SIZE));
      } else {
        buffer ??= new Uint8Array(MAX_RUN_SLOTS * PAGE_SIZE);
        await readAcrossGaps(file, run, locations, buffer);
        scatterRun(run, locations, buffer, bytes);
      }
      for (const i of run.indexes) {
        const content = pageAt(bytes, i);
        if (checksumOf(content) !== locations[2 * i + 1]) throw new DamagedSlotError(locations[2 * i]!);
      }
    }
  };
  // Wait for all readers, because the caller may close the file after an error.
  for (const result of await Promise.allSettled(Array.from({ length: PARALLEL_READS }, readRuns))) {
    if (result.status === 'rejected') throw result.reason;
  }
  return bytes;
}

async function readAcrossGaps(
  file: SlotSource,
  run: SlotRun,
  locations: Int32Array,
  target: Uint8Array,
): Promise<void> {
  try {
    await readRange(file, run.first, run.end, target);
  } catch (error) {
    if (!(error instanceof FileError && error.code === 'EIO')) throw error;
    // The bad sector may be in a gap.
    for (const index of run.indexes) {
      const slot = locations[2 * index]!;
      await readRange(file, slot, slot + 1, pageAt(target, slot - run.first));
    }
  }
}

/** Reads the slots from `first` to before `end`. Those beyond the end of the file are zeros. */
async function readRange(file: SlotSource, first: number, end: number, target: Uint8Array): Promise<void> {
  const length = (end - first) * PAGE_SIZE;
  let done = 0;
  for (let size = -1; done < length && size !== 0; done += size) {
    size = await file.read(target.subarray(done, length), first * PAGE_SIZE + done);
  }
  target.fill(0, done, length);
}

export async function readTables(file: SlotSource, locations: Int32Array): Promise<Int32Array[]> {
  const { buffer } = await readSlots(file, locations);
  return Array.from({ length: locations.length / 2 }, (_, i) => new Int32Array(buffer, i * PAGE_SIZE, PAGE_SIZE / 4));
}

export async function readTable(file: SlotSource, slot: number, checksum: number): Promise<Int32Array> {
  return new Int32Array((await readSlots(file, Int32Array.of(slot, checksum))).buffer);
}

/** Reads the pages that one page table of a stored version points to. */
export async function readTablePages(
  file: SlotSource,
  { size, root }: StoredVersion,
  table: number,
): Promise<Uint8Array> {
  const locations = await readTable(file, root[2 * table]!, root[2 * table + 1]!);
  return readSlots(file, locations.subarray(0, 2 * (size - table * PAGES_PER_TABLE)));
}

function pageTablesOf(databases: readonly StoredDatabase[]): PageTableRef[] {
  return databases.flatMap(({ stored }) =>
    Array.from({ length: stored.root.length / 2 }, (_, table) => [stored, table] as const),
  );
}

/** Yields the locations of the pages of each table. */
export async function* streamLocations(
  file: SlotSource,
  tables: readonly PageTableRef[],
): AsyncGenerator<Int32Array, void> {
  for (let first = 0; first < tables.length; first += BATCH_TABLES) {
    const batch = tables.slice(first, first + BATCH_TABLES);
    const locations = batch.flatMap(([{ root }, table]) => [root[2 * table]!, root[2 * table + 1]!]);
    const contents = await readTables(file, Int32Array.from(locations));
    for (const [i, [{ size }, table]] of batch.entries())
      yield contents[i]!.subarray(0, 2 * (size - table * PAGES_PER_TABLE));
  }
}

/** Yields the pages for each list of locations. Reads the next batch while the caller processes the current one. */
async function* streamPages(file: SlotSource, lists: AsyncIterable<Int32Array>): AsyncGenerator<Uint8Array, void> {
  const batches = readBatches(file, lists);
  try {
    for (let batch = await batches.next(); batch.done !== true;) {
      const next = batches.next();
      // The caller gets the error when it reaches that batch.
      next.catch(() => {});
      yield* batch.value;
      batch = await next;
    }
  } finally {
    // This waits for the running reads, so that the caller can close the file.
    await batches.return();
  }
}

async function* readBatches(file: SlotSource, lists: AsyncIterable<Int32Array>): AsyncGenerator<Uint8Array[], void> {
  const locations = new Int32Array(2 * BATCH_PAGES);
  let ends: number[] = [];
  const read = async (): Promise<Uint8Array[]> => {
    const pages = await readSlots(file, locations.subarray(0, 2 * ends.at(-1)!));
    return ends.map((end, i) => pages.subarray((ends[i - 1] ?? 0) * PAGE_SIZE, end * PAGE_SIZE));
  };
  for await (const list of lists) {
    if (ends.length === BATCH_TABLES || (ends.at(-1) ?? 0) + list.length / 2 > BATCH_PAGES) {
      yield await read();
      ends = [];
    }
    const start = ends.at(-1) ?? 0;
    locations.set(list, 2 * start);
    ends.push(start + list.length / 2);
  }
  if (ends.length > 0) yield await read();
}

export function contentSize(databases: readonly StoredDatabase[]): number {
  return snapshotContentSize(databases.map(({ name, stored }) => ({ name, pageCount: stored.size })));
}

/** Returns the page sources (`encodePageSources`) of a page table of the database with this position. */
type PageSourcesOf = (database: number, table: number) => Int32Array;

/** Returns the databases in C dqlite's snapshot format. With `sourcesOf`, returns the form that omits shared pages. */
export async function* contentChunks(
  file: SlotSource,
  databases: readonly StoredDatabase[],
  sourcesOf?: PageSourcesOf,
): AsyncGenerator<Uint8Array> {
  yield encodeSnapshotHeader(databases.length, sourcesOf !== undefined);
  const stream = streamPages(file, locationsToSend(file, databases, sourcesOf));
  try {
    for (const [database, { name, stored }] of databases.entries()) {
      yield encodeDatabaseHeader({ name, pageCount: stored.size });
      for (let table = 0; 2 * table < stored.root.length; table++) {
        if (sourcesOf !== undefined) yield encodePageSources(sourcesOf(database, table));
        const pages = (await stream.next()).value!;
        if (table === 0) pages.set(withHeaderPageCount(pages.subarray(0, PAGE_SIZE), stored.size));
        if (pages.length > 0) yield pages;
      }
    }
  } finally {
    await stream.return();
  }
}

async function* locationsToSend(
  file: SlotSource,
  databases: readonly StoredDatabase[],
  sourcesOf: PageSourcesOf | undefined,
): AsyncGenerator<Int32Array> {
  const stream = streamLocations(file, pageTablesOf(databases));
  for (const [database, { stored }] of databases.entries()) {
    for (let table = 0; 2 * table < stored.root.length; table++) {
      const locations = (await stream.next()).value!;
      const sources = sourcesOf?.(database, table);
      yield sources === undefined ? locations : locations.filter((_, word) => sources[word >> 1] === 0);
    }
  }
}
