/** Decodes a merged object: into the original entries, or into fewer entries with the same effect. */

import { DecodeError, ByteReader } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { framesSize, writeFrames } from '../../../core/disk-format/index.ts';
import type { RaftEntry, LogIndex, Term } from '../../../core/raft/index.ts';
import { ENTRY_TYPES } from './chunk.ts';
import { applyDelta } from './delta.ts';
import { decodeCommits, decodeIndex, entryChecksum, FIRST_DATABASE_KIND } from './merged-index.ts';
import type { MergeBoundary, CommitTable, DatabaseIndex, MergedIndex } from './merged-index.ts';
import type { LogRange, MergedObjectName } from './names.ts';
import { decodeBlock, PageCursor, type PageVersions } from './page-block.ts';
import { readBytes, readVarint } from './varint.ts';

/** The maximum number of pages in one combined command, which limits how long the command takes to apply. */
const MAX_COMBINED_PAGES = 256;
const PAGE_NUMBER_SIZE = 8;

/** The state of one database during a pass over the entries. */
interface DatabaseCursor {
  readonly name: Uint8Array;
  readonly boundaries: ReadonlyMap<LogIndex, MergeBoundary>;
  readonly cursors: Map<number, PageCursor>;
  commandHeader: Uint8Array;
}

/** An entry that has not been applied to the page cursors yet. The consumer must call `advanceCursors` or `rebuildEntry`. */
type PendingEntry = { readonly index: LogIndex; readonly term: Term } & (
  | { readonly database: undefined; readonly entry: RaftEntry }
  | { readonly database: DatabaseCursor; readonly pages: readonly number[] }
);

/** The constructor and all methods throw DecodeError. */
export class MergedContent {
  readonly index: MergedIndex;
  readonly commits: CommitTable;
  readonly #blocks: readonly (PageVersions[] | undefined)[];
  readonly #onlyDatabase: number | undefined;

  /**
   * If `only` is set, it is the position in the index of the one database to decode. Commands of other databases become
   * barriers, and `blocks` may omit the blocks whose pages the requested entries do not write.
   */
  constructor(
    index: MergedIndex,
    commits: CommitTable,
    blocks: readonly (PageVersions[] | undefined)[],
    only?: number,
  ) {
    this.index = index;
    this.commits = checkCommits(index, commits);
    this.#blocks = blocks;
    this.#onlyDatabase = only;
  }

  static decode(name: MergedObjectName, bytes: Uint8Array, unpack: (packed: Uint8Array) => Uint8Array): MergedContent {
    const reader = new ByteReader(bytes);
    const index = decodeAndCheckIndex(name, unpack(reader.slice(name.indexSize, 'index')));
    const commits = decodeCommits(unpack(reader.slice(index.commitTableSize, 'commit table')));
    const blocks = index.blockSizes.map(size => decodeBlock(unpack(reader.slice(size, 'page block'))));
    return new MergedContent(index, commits, blocks);
  }

  /** Checks that decoding yields the entries from which the object was built. */
  verify(): void {
    let sum = 0;
    for (const entry of this.entries(this.index.first, this.index.last)) sum = entryChecksum(entry, sum);
    if (sum !== this.index.sum) throw new DecodeError('the entries differ from those that were merged', 0);
  }

  *entries(first: LogIndex, last: LogIndex): Generator<RaftEntry> {
    for (const step of this.#pendingEntries(first, last)) yield rebuildEntry(step);
  }

  /**
   * Returns commands that have the same effect on the databases as the entries from `first` to `last`. Overwritten page
   * versions are skipped, so restore time depends on the amount of changed data, not on the number of commits.
   */
  *combined(first: LogIndex, last: LogIndex): Generator<RaftEntry> {
    const changed = new Map<DatabaseCursor, Set<number>>();
    let term = 0;
    for (const step of this.#pendingEntries(first, last)) {
      const { index, database } = step;
      ({ term } = step);
      if (database === undefined) {
        if (step.entry.type === 'command') yield step.entry;
      } else if (database.boundaries.has(index)) {
        // At a fork, flush the changed pages of all databases, because the fork also depends on the pages of its source.
        for (const due of database.boundaries.get(index)!.source === undefined ? [database] : [...changed.keys()]) {
          yield* newestPageCommands(due, changed.get(due) ?? [], term);
          changed.delete(due);
        }
        yield rebuildEntry(step);
      } else {
        advanceCursors(step);
        if (!changed.has(database)) changed.set(database, new Set());
        for (const page of step.pages) changed.get(database)!.add(page);
      }
    }
    for (const [database, pages] of changed) yield* newestPageCommands(database, pages, term);
  }

  *#pendingEntries(first: LogIndex, last: LogIndex): Generator<PendingEntry> {
    const { kinds, counts, pages } = this.commits;
    const { starts, values } = this.index.terms;
    const databases = this.index.databases.map((database, number) => this.#createDatabaseCursor(database, number));
    const rest = new ByteReader(this.commits.rest);
    let [termRun, command, pageOffset] = [0, 0, 0];
    for (let index = this.index.first; index <= last; index++) {
      if (starts[termRun + 1] === index) termRun++;
      const term = values[termRun]!;
      const kind = kinds[index - this.index.first]!;
      const database = databases[kind - FIRST_DATABASE_KIND];
      let step: PendingEntry;
      if (database === undefined) {
        const type = ENTRY_TYPES[kind];
        if (type === undefined) throw new DecodeError(`entry ${index} does not belong to any database`, 0);
        step = { index, term, database, entry: { term, type, data: readBytes(rest, 'entry data') } };
      } else {
        const size = readVarint(rest, 'command size');
        if (size !== database.commandHeader.length) database.commandHeader = new Uint8Array(size);
        applyDelta(rest, database.commandHeader);
        const written = pages.slice(pageOffset, (pageOffset += counts[command++] ?? 0));
        if (this.#onlyDatabase === undefined) step = { index, term, database, pages: written };
        else if (this.#onlyDatabase !== kind - FIRST_DATABASE_KIND) {
          step = { index, term, database: undefined, entry: { term, type: 'barrier', data: new Uint8Array() } };
        } else
          step = { index, term, database, pages: written.filter(page => index >= first || database.cursors.has(page)) };
      }
      if (index >= first) yield step;
      else advanceCursors(step);
    }
  }

  /** Looks up pages through the index, like `PageIndex`, so that `verify` also checks the index. */
  #createDatabaseCursor({ name, boundaries, pages, blocks }: DatabaseIndex, number: number): DatabaseCursor {
    const cursors = new Map<number, PageCursor>();
    const blockOfPage = new Map(pages.map((page, position) => [page, blocks[position]]));
    for (const block of new Set(blocks)) {
      for (const versions of this.#blocks[block] ?? []) {
        const { database, page } = versions;
        if (database === number && blockOfPage.get(page) === block) cursors.set(page, new PageCursor(versions));
      }
    }
    return {
      name,
      boundaries: new Map(boundaries.map(one => [one.entry, one])),
      cursors,
      commandHeader: new Uint8Array(),
    };
  }
}

/** Decodes the index of a merged object. Throws DecodeError if it is invalid or does not match the object's name. */
export const decodeAndCheckIndex = (name: LogRange, content: Uint8Array): MergedIndex =>
  checkIndexRange(name, decodeIndex(content));

export function checkIndexRange({ first, last }: LogRange, index: MergedIndex): MergedIndex {
  if (index.first !== first || index.last !== last) {
    throw new DecodeError(`it contains entries ${index.first} to ${index.last}, which does not match its name`, 0);
  }
  return index;
}

export function checkCommits({ first, last }: Pick<LogRange, 'first' | 'last'>, commits: CommitTable): CommitTable {
  if (commits.kinds.length !== last - first + 1) throw new DecodeError('entries are missing', 0);
  return commits;
}

function cursorOf({ cursors }: DatabaseCursor, page: number): PageCursor {
  const cursor = cursors.get(page);
  if (cursor === undefined) throw new DecodeError(`page ${page} is missing`, 0);
  return cursor;
}

function advanceCursors(step: PendingEntry): void {
  if (step.database !== undefined) for (const page of step.pages) cursorOf(step.database, page).advance(step.index);
}

function rebuildEntry(step: PendingEntry): RaftEntry {
  if (step.database === undefined) return step.entry;
  const { index, term, database, pages } = step;
  const headerSize = framesSize(database.name, 0);
  if (database.commandHeader.length < headerSize)
    throw new DecodeError(`the command in entry ${index} is truncated`, 0);
  const data = new Uint8Array(database.commandHeader.length + pages.length * (PAGE_NUMBER_SIZE + PAGE_SIZE));
  const view = new DataView(data.buffer);
  data.set(database.commandHeader.subarray(0, headerSize));
  data.set(database.commandHeader.subarray(headerSize), framesSize(database.name, pages.length));
  const pagesOffset = headerSize + pages.length * PAGE_NUMBER_SIZE;
  for (const [i, page] of pages.entries()) {
    view.setUint32(headerSize + i * PAGE_NUMBER_SIZE, page, true);
    const offset = pagesOffset + i * PAGE_SIZE;
    cursorOf(database, page).advanceInto(index, data.subarray(offset, offset + PAGE_SIZE));
  }
  return { term, type: 'command', data };
}

/** Yields commands with the newest version of each changed page. Page 1 comes first, as it sets the database size. */
function* newestPageCommands(database: DatabaseCursor, changed: Iterable<number>, term: Term): Generator<RaftEntry> {
  const all = [...changed].toSorted((a, b) => a - b);
  for (let start = 0; start < all.length; start += MAX_COMBINED_PAGES) {
    const pages = all.slice(start, start + MAX_COMBINED_PAGES);
    const data = new Uint8Array(framesSize(database.name, pages.length));
    const pageData = (i: number): Uint8Array => cursorOf(database, pages[i]!).image;
    writeFrames(data, 0, database.name, { count: pages.length, pageNumber: i => pages[i]!, pageData });
    yield { term, type: 'command', data };
  }
}
