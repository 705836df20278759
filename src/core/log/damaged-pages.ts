/** Reads the databases of a root file while skipping damaged slots, for tools that inspect or salvage a directory. */

import { FileError, type File } from '../../base/host/types.ts';
import { DecodeError, decodeUtf8 } from '../../base/lib/bytes.ts';
import { DamagedSlotError, PAGE_SIZE, PAGES_PER_TABLE, withHeaderPageCount } from '../pages/index.ts';
import type { StoredDatabase, StoredVersion } from '../pages/index.ts';
import type { SnapshotFileName, SnapshotSink } from '../disk-format/index.ts';
import type { CapturedFiles } from './captured-files.ts';
import { openPageFile, openSnapshotData } from './snapshot-data.ts';
import { dataFileOf } from './snapshot-inventory.ts';
import { readSlots, readTable, readTablePages } from './stored-content.ts';

/** Consecutive pages of a database that cannot be read. */
export interface DamagedPages {
  readonly database: string;
  readonly first: number;
  readonly last: number;
}

/** Appends a page to `list`, extending the last range if it is adjacent. Pages must be added in ascending order. */
export function addDamagedPage(list: DamagedPages[], database: string, page: number): void {
  const previous = list.at(-1);
  if (previous?.database === database && previous.last === page - 1) list.splice(-1, 1, { ...previous, last: page });
  else list.push({ database, first: page, last: page });
}

/** Returns the databases of a snapshot, or undefined unless it is a valid root file. Rejects with `FileError`. */
export async function readRootFile(
  files: CapturedFiles,
  snapshot: SnapshotFileName,
): Promise<StoredDatabase[] | undefined> {
  try {
    const data = await openSnapshotData(files, files.join(files.directory, dataFileOf(snapshot)));
    if (Array.isArray(data)) return data;
    await data.close();
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
  return undefined;
}

/**
 * Passes the databases of a root file to a sink, with zeros in place of damaged pages, and returns the damaged ranges. Rejects
 * with DqliteError LOCKED, with DecodeError if the page file is missing, or with `FileError`.
 */
export async function readSkippingDamage(
  files: CapturedFiles,
  snapshot: SnapshotFileName,
  databases: readonly StoredDatabase[],
  sink: SnapshotSink,
): Promise<DamagedPages[]> {
  const file = await openPageFile(files, files.directory);
  const damaged: DamagedPages[] = [];
  for (const { name, stored } of databases) {
    sink.beginDatabase(name, stored.size);
    for (let table = 0; table * PAGES_PER_TABLE < stored.size; table++) {
      const pages = await readablePages(file, stored, table);
      if (pages.includes(undefined)) await files.checkSnapshot(snapshot);
      for (const [i, content] of pages.entries()) {
        const page = table * PAGES_PER_TABLE + i + 1;
        if (content === undefined) addDamagedPage(damaged, decodeUtf8(name), page);
        sink.page(
          page,
          content === undefined ? ZEROS : page === 1 ? withHeaderPageCount(content, stored.size) : content,
        );
      }
    }
    sink.endDatabase(stored.size);
  }
  return damaged;
}

const ZEROS = new Uint8Array(PAGE_SIZE);

/** Returns the pages of one page table, with undefined for the damaged ones. */
async function readablePages(file: File, stored: StoredVersion, table: number): Promise<(Uint8Array | undefined)[]> {
  const length = Math.min(PAGES_PER_TABLE, stored.size - table * PAGES_PER_TABLE);
  const all = await unlessDamaged(readTablePages(file, stored, table));
  if (all !== undefined) return Array.from({ length }, (_, i) => all.subarray(i * PAGE_SIZE, (i + 1) * PAGE_SIZE));
  const locations = await unlessDamaged(readTable(file, stored.root[2 * table]!, stored.root[2 * table + 1]!));
  const pages: (Uint8Array | undefined)[] = [];
  for (let i = 0; i < length; i++) {
    pages.push(locations && (await unlessDamaged(readSlots(file, locations.subarray(2 * i, 2 * i + 2)))));
  }
  return pages;
}

/** Resolves with undefined if the read fails with a wrong checksum, or with EIO, which indicates a bad sector. */
async function unlessDamaged<T>(reading: Promise<T>): Promise<T | undefined> {
  try {
    return await reading;
  } catch (error) {
    if (error instanceof DamagedSlotError || (error instanceof FileError && error.code === 'EIO')) return undefined;
    throw error;
  }
}
