/**
 * Reads individual pages of one database at a restore point, using range requests. It first reads the index of each
 * merged object since the base snapshot. After that, each page takes one block read from a merged object or the
 * snapshot.
 */

import { encodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE } from '../../pages/index.ts';
import type { Index } from '../../raft/index.ts';
import type { BuiltObject } from '../format/merged-builder.ts';
import { checkedIndex } from '../format/merged-content.ts';
import { blockRange, type Boundary, type DatabaseIndex, type MergedIndex } from '../format/merged-index.ts';
import { decodeBlock, PageCursor, type PageVersions } from '../format/page-block.ts';
import {
  BLOCK_SLOTS,
  BLOCK_TABLE_SIZE,
  blockRanges,
  decodeSnapshotIndex,
  pagesOfBlock,
  PART_SLOTS,
  slotCount,
  type SnapshotDatabase,
} from '../format/snapshot.ts';
import { decoding } from '../jobs.ts';
import { listedWithoutGaps, type ArchivedLog } from './archived-log.ts';
import type { Slice } from './chain.ts';
import { isSameName } from './changes.ts';
import { mergeSlices } from './merge-slices.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';

/** The database's part of a merged object, limited to the entries from `first` to `last`. */
interface Source {
  readonly first: Index;
  readonly last: Index;
  readonly number: number;
  readonly boundaries: readonly Boundary[];
  readonly pages: Uint32Array;
  readonly blocks: Uint32Array;
  readBlock(block: number): Promise<PageVersions[]>;
}

/** The log since the snapshot. */
interface History {
  /** Sorted newest first. */
  readonly sources: readonly Source[];
  /** Parts of transactions that had not taken effect at the restore point. */
  readonly unfinished: ReadonlySet<Index>;
  /** The entries that truncated the database to `size` pages, in ascending order. */
  readonly cuts: readonly { readonly entry: Index; readonly size: number }[];
}

/** Pages are not cached. Methods reject with DqliteError. */
export class PageReader {
  readonly #reader: ArchiveReader;
  readonly #log: ArchivedLog;
  readonly #name: Uint8Array;
  #history: Promise<History> | undefined = undefined;
  /** The listing from when the log was opened. Only the first `#readHistory` call uses it. */
  #chain: readonly Slice[] | undefined;
  #databases: readonly SnapshotDatabase[] | undefined = undefined;

  constructor(reader: ArchiveReader, log: ArchivedLog, database: string) {
    this.#reader = reader;
    this.#log = log;
    this.#name = encodeUtf8(database);
    this.#chain = log.chain;
  }

  /**
   * Returns the page as stored in the log or the snapshot, or zeros if it was never written or is past the end of the
   * database. Page 1 contains the database size, which is 0 if the database did not exist.
   */
  page(page: number): Promise<Uint8Array> {
    return this.#reader.retrying(async () => {
      try {
        return (page === LOCK_BYTE_PAGE ? undefined : await this.#find(page)) ?? new Uint8Array(PAGE_SIZE);
      } catch (error) {
        // A merge may have replaced the objects.
        this.#history = undefined;
        throw error;
      }
    });
  }

  async #find(page: number): Promise<Uint8Array | undefined> {
    const { sources, unfinished, cuts } = await (this.#history ??= this.#readHistory());
    const droppedAt = cuts.findLast(({ size }) => size < page)?.entry ?? 0;
    for (const source of sources) {
      const position = source.last > droppedAt ? source.pages.indexOf(page) : -1;
      if (position === -1) continue;
      const block = await source.readBlock(source.blocks[position]!);
      const versions = block.find(found => found.database === source.number && found.page === page);
      if (versions === undefined)
        throw new DqliteError('DAMAGED', `a merged object is missing page ${page}, which its index lists`);
      const newest = versions.entries.findLastIndex(
        entry => entry >= source.first && entry <= source.last && entry > droppedAt && !unfinished.has(entry),
      );
      if (newest === -1) continue;
      const cursor = new PageCursor(versions);
      decoding(`page ${page}`, () => versions.entries.slice(0, newest + 1).forEach(entry => cursor.advance(entry)));
      return cursor.image;
    }
    return droppedAt > 0 ? undefined : this.#fromSnapshot(page);
  }

  async #readHistory(): Promise<History> {
    const [reader, listed] = [this.#reader, this.#chain];
    this.#chain = undefined;
    const { timeline, snapshot, lastIndex } = this.#log;
    const chain = listed ?? (await listedWithoutGaps(reader, timeline, (snapshot?.index ?? 0) + 1, lastIndex));
    const sources: Source[] = [];
    const merged = chain.flatMap(({ object, ...range }) => (object.kind === 'merged' ? [{ object, ...range }] : []));
    const readIndex = async ({ object, first, last }: (typeof merged)[number]): Promise<Source[]> => {
      const index = await reader.index(object);
      const layout = { ...index, databases: [] };
      const read = (block: number): Promise<PageVersions[]> =>
        reader.decoded(object.path, blockRange(layout, object.indexSize, block), decodeBlock);
      return this.#sourceIn(index, first, last, read);
    };
    for (const [, found] of prefetched(merged, reader.parallel, ({ object }) => object.indexSize, readIndex)) {
      sources.push(...(await found));
    }
    // Chunks have no index, so they are merged in memory.
    for await (const built of mergeSlices(
      reader,
      chain.filter(({ object }) => object.kind === 'chunk'),
      undefined,
    )) {
      sources.push(...(await this.#sourceInMemory(built)));
    }
    sources.sort((a, b) => a.first - b.first);
    return { ...effectsOf(sources.flatMap(({ boundaries }) => boundaries)), sources: sources.toReversed() };
  }

  async #sourceInMemory({ name, bytes }: BuiltObject): Promise<Source[]> {
    const unpack = ({ offset, size }: { offset: number; size: number }): Promise<Uint8Array> =>
      this.#reader.run('unpack', { source: 'memory', bytes: bytes.slice(offset, offset + size), keys: [] });
    const index = checkedIndex(name, await unpack({ offset: 0, size: name.indexSize }));
    const read = async (block: number): Promise<PageVersions[]> =>
      decodeBlock(await unpack(blockRange(index, name.indexSize, block)));
    return this.#sourceIn(index, name.first, name.last, read);
  }

  #sourceIn({ databases }: MergedIndex, first: Index, last: Index, readBlock: Source['readBlock']): Source[] {
    const number = databases.findIndex(({ name }) => isSameName(name, this.#name));
    const database: DatabaseIndex | undefined = databases[number];
    if (database === undefined) return [];
    const boundaries = database.boundaries.filter(({ entry }) => entry >= first && entry <= last);
    const [pages, blocks] = [Uint32Array.from(database.pages), Uint32Array.from(database.blocks)];
    return [{ first, last, number, boundaries, pages, blocks, readBlock }];
  }

  async #fromSnapshot(page: number): Promise<Uint8Array | undefined> {
    const [reader, { snapshot }] = [this.#reader, this.#log];
    if (snapshot === undefined) return undefined;
    if (snapshot.indexPath === undefined) {
      throw new DqliteError(
        'UNSUPPORTED',
        `${reader.objects.name}/${snapshot.path} uses format 1, which has no page index`,
      );
    }
    const databases = (this.#databases ??= await reader.decoded(snapshot.indexPath, undefined, decodeSnapshotIndex));
    const number = databases.findIndex(({ name }) => isSameName(name, this.#name));
    const { mainPages = 0, walPages = [], pageCount = 0 } = databases[number] ?? {};
    const frame = walPages.lastIndexOf(page);
    if (page > pageCount || (frame === -1 && page > mainPages)) return undefined;
    const firstSlot = databases.slice(0, number).reduce((sum, database) => sum + slotCount(database), 0);
    const slot = firstSlot + (frame === -1 ? page - 1 : mainPages + frame);
    const { path } = snapshot.parts[Math.floor(slot / PART_SLOTS)]!;
    const { source, bytes } = await reader.fetch(path, { offset: 0, size: BLOCK_TABLE_SIZE });
    const range = decoding(source, () => blockRanges(bytes))[Math.floor((slot % PART_SLOTS) / BLOCK_SLOTS)];
    if (range === undefined) throw new DqliteError('DAMAGED', `${source} is damaged: a block is missing`);
    const inBlock = slot % BLOCK_SLOTS;
    const pages = await reader.decoded(path, range, content => pagesOfBlock(content, slot - inBlock));
    return new Uint8Array(pages.subarray(inBlock * PAGE_SIZE, (inBlock + 1) * PAGE_SIZE));
  }
}

function effectsOf(boundaries: readonly Boundary[]): Omit<History, 'sources'> {
  const unfinished = new Set<Index>();
  const cuts: { entry: Index; size: number }[] = [];
  let parts: Boundary[] = [];
  for (const boundary of boundaries) {
    if (boundary.isFirst) parts = [];
    parts.push(boundary);
    unfinished.add(boundary.entry);
    if (!boundary.isLast) continue;
    for (const { entry } of parts) unfinished.delete(entry);
    const size = parts.findLast(part => part.size > 0)?.size;
    if (size !== undefined) cuts.push({ entry: boundary.entry, size });
  }
  return { unfinished, cuts };
}
