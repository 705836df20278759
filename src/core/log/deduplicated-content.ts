/**
 * Reads the databases of a root file to send them to another node, omitting pages shared with an earlier database (raft and disk
 * spec section 5.9). Functions reject with `DamagedSlotError` or `FileError`.
 */

import { PAGE_SIZE, PAGES_PER_TABLE, type StoredDatabase } from '../pages/index.ts';
import { pageSourcesSize } from '../disk-format/index.ts';
import { contentChunks, contentSize, streamLocations, type SlotSource } from './stored-content.ts';

/** For each database, the page sources (`encodePageSources`) of its page tables with shared pages, by number. */
type PageSources = readonly Map<number, Int32Array>[];

interface DeduplicatedContent {
  readonly size: number;
  chunks(): AsyncGenerator<Uint8Array>;
}

/** Returns the snapshot content without duplicate shared pages; undefined if omitting them would save nothing. */
export async function deduplicatedContent(
  file: SlotSource,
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
  const sourcesOf = (database: number, table: number): Int32Array =>
    sources[database]!.get(table) ??
    new Int32Array(Math.min(PAGES_PER_TABLE, databases[database]!.stored.size - table * PAGES_PER_TABLE));
  return { size: contentSize(databases) + addedBytes, chunks: () => contentChunks(file, databases, sourcesOf) };
}

/** Finds the shared pages. Forks share a page only at the same page number, so only page tables of equal number are compared. */
async function findSharedPages(file: SlotSource, databases: readonly StoredDatabase[]): Promise<PageSources> {
  const sources = databases.map(() => new Map<number, Int32Array>());
  let remaining = [...databases.entries()];
  for (let table = 0; remaining.length > 1; table++) {
    const owners = new Map<number, number>();
    const stream = streamLocations(
      file,
      remaining.map(([, { stored }]) => [stored, table]),
    );
    for (const [database] of remaining) {
      const locations = (await stream.next()).value!;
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
