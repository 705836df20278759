/**
 * Reads stored versions from the page file without blocking the thread and without the cache: to send snapshots, to
 * sweep, and to verify checksums. Functions reject with `DamagedSlotError` or `FileError`.
 */

import type { File } from '../../base/host/types.ts';
import { checksumOf, DamagedSlotError, PAGE_SIZE, PAGES_PER_TABLE, withHeaderPageCount } from '../pages/index.ts';
import type { StoredDatabase, StoredVersion } from '../pages/index.ts';
import { encodeDatabaseHeader, encodeSnapshotHeader, snapshotContentSize } from '../disk-format/index.ts';

/** Reads the slots at these locations, which are pairs of slot number and checksum. */
export async function readSlots(file: File, locations: Int32Array): Promise<Uint8Array> {
  const count = locations.length / 2;
  const bytes = new Uint8Array(count * PAGE_SIZE);
  for (let first = 0, end = 1; first < count; first = end++) {
    const slot = locations[2 * first]!;
    if (slot === 0) continue;
    // Read consecutive slots in one call.
    while (locations[2 * end] === slot + end - first) end++;
    const run = bytes.subarray(first * PAGE_SIZE, end * PAGE_SIZE);
    for (let done = 0, size = -1; done < run.length && size !== 0; done += size) {
      size = await file.read(run.subarray(done), slot * PAGE_SIZE + done);
    }
    for (let i = first; i < end; i++) {
      const content = bytes.subarray(i * PAGE_SIZE, (i + 1) * PAGE_SIZE);
      if (checksumOf(content) !== locations[2 * i + 1]) throw new DamagedSlotError(locations[2 * i]!);
    }
  }
  return bytes;
}

export async function readTable(file: File, slot: number, checksum: number): Promise<Int32Array> {
  return new Int32Array((await readSlots(file, Int32Array.of(slot, checksum))).buffer);
}

/** Reads the pages that one page table of a stored version points to. */
export async function readTablePages(file: File, { size, root }: StoredVersion, table: number): Promise<Uint8Array> {
  const locations = await readTable(file, root[2 * table]!, root[2 * table + 1]!);
  return readSlots(file, locations.subarray(0, 2 * (size - table * PAGES_PER_TABLE)));
}

export function contentSize(databases: readonly StoredDatabase[]): number {
  return snapshotContentSize(databases.map(({ name, stored }) => ({ name, pageCount: stored.size })));
}

/** Returns the databases in C dqlite's snapshot format. */
export async function* contentChunks(file: File, databases: readonly StoredDatabase[]): AsyncGenerator<Uint8Array> {
  yield encodeSnapshotHeader(databases.length);
  for (const { name, stored } of databases) {
    yield encodeDatabaseHeader({ name, pageCount: stored.size });
    for (let table = 0; 2 * table < stored.root.length; table++) {
      const pages = await readTablePages(file, stored, table);
      if (table === 0) pages.set(withHeaderPageCount(pages.subarray(0, PAGE_SIZE), stored.size));
      yield pages;
    }
  }
}
