/**
 * Reads the databases of a root file to send them to another node, omitting pages shared with an earlier database (raft and disk
 * spec section 5.9). Functions reject with `DamagedSlotError` or `FileError`.
 */

import type { File } from '../../base/host/types.ts';
import { PAGE_SIZE, PAGES_PER_TABLE, withHeaderPageCount } from '../pages/index.ts';
import type { StoredDatabase, StoredVersion } from '../pages/index.ts';
import {
  encodeDatabaseHeader,
  encodePageSources,
  encodeSnapshotHeader,
  pageSourcesSize,
} from '../disk-format/index.ts';
import { contentSize, readSlots, readTable } from './stored-content.ts';

/** For each database, the page sources (`encodePageSources`) of its page tables with shared pages, by number. */
type PageSources = readonly Map<number, Int32Array>[];

interface DeduplicatedContent {
  readonly size: number;
  chunks(): AsyncGenerator<Uint8Array>;
}

/** Returns the snapshot content without duplicate shared pages; undefined if omitting them would save nothing. */
export async function deduplicatedContent(
  file: File,
  databases: readonly StoredDatabase[],
): Promise<DeduplicatedContent | undefined> {
  const sources = await findSharedPages(file, databases);
  let addedBytes = 0;
  for (const [database, { stored }] of databases.entries()) {
    addedBytes += pageSourcesSize(stored.size);
    for (const table of sources[database]!.values())
      for (const source of table) if (source !== 0) addedBytes -= PAGE_SIZE;
  }
  if (addedBytes >= 0) return undefined;
  return { size: contentSize(databases) + addedBytes, chunks: () => chunksOf(file, databases, sources) };
}

/** Finds the shared pages. Forks share a page only at the same page number, so only page tables of equal number are compared. */
async function findSharedPages(file: File, databases: readonly StoredDatabase[]): Promise<PageSources> {
  const sources = databases.map(() => new Map<number, Int32Array>());
  let remaining = [...databases.entries()];
  for (let table = 0; remaining.length > 1; table++) {
    const owners = new Map<number, number>();
    for (const [database, { stored }] of remaining) {
      const locations = await locationsOf(file, stored, table);
      const found = new Int32Array(locations.length / 2);
      // Page 1 is always sent, because it states the size of its database.
      for (let entry = table === 0 ? 1 : 0; entry < found.length; entry++) {
        const key = locations[2 * entry]! * PAGES_PER_TABLE + entry;
        found[entry] = owners.get(key) ?? 0;
        if (found[entry] === 0) owners.set(key, database + 1);
      }
      if (found.some(source => source !== 0)) sources[database]!.set(table, found);
    }
    remaining = remaining.filter(([, { stored }]) => stored.size > (table + 1) * PAGES_PER_TABLE);
  }
  return sources;
}

async function locationsOf(file: File, { size, root }: StoredVersion, table: number): Promise<Int32Array> {
  const locations = await readTable(file, root[2 * table]!, root[2 * table + 1]!);
  return locations.subarray(0, 2 * (size - table * PAGES_PER_TABLE));
}

async function* chunksOf(
  file: File,
  databases: readonly StoredDatabase[],
  sources: PageSources,
): AsyncGenerator<Uint8Array> {
  yield encodeSnapshotHeader(databases.length, true);
  for (const [database, { name, stored }] of databases.entries()) {
    yield encodeDatabaseHeader({ name, pageCount: stored.size });
    for (let table = 0; 2 * table < stored.root.length; table++) {
      const locations = await locationsOf(file, stored, table);
      const found = sources[database]!.get(table) ?? new Int32Array(locations.length / 2);
      yield encodePageSources(found);
      const pages = await readSlots(
        file,
        locations.filter((_, word) => found[word >> 1] === 0),
      );
      if (table === 0) pages.set(withHeaderPageCount(pages.subarray(0, PAGE_SIZE), stored.size));
      if (pages.length > 0) yield pages;
    }
  }
}
