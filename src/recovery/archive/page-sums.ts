/**
 * A checksum for each page of all databases at one log entry. Comparing checksums avoids transferring the pages between two
 * nodes, or between a node and an archive. The checksums are loaded from a snapshot and then updated by log commands.
 */

import { DecodeError } from '../../base/lib/bytes.ts';
import { IntTable } from '../../base/lib/int-table.ts';
import { crc32, decodeCommand, type FramesCommand, type SnapshotSink } from '../../core/disk-format/index.ts';
import type { Term } from '../../core/raft/index.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE, rawPageCount, headerPageCount } from '../../core/pages/index.ts';
import { databaseKey } from './format/chunk.ts';

/** Bytes of page 1 that differ between nodes: file format, change counter, page count, version-valid-for and SQLite version. */
const NODE_LOCAL_RANGES: readonly (readonly [start: number, end: number])[] = [
  [18, 20],
  [24, 32],
  [92, 100],
];

const ZERO_PAGE_CHECKSUM = crc32(new Uint8Array(PAGE_SIZE));
/** The placeholder checksum of a page that sampled verification did not read. A page that really has it (1 in 2^32) is skipped. */
export const UNREAD_PAGE_CHECKSUM = 0;

/** A FRAMES command with checksums in place of its pages. It is plain data, so it can be computed on another thread. */
export interface CommandChecksums extends Pick<FramesCommand, 'part'> {
  readonly term: Term;
  readonly databaseKey: string;
  readonly sourceKey: string | undefined;
  readonly pageNumbers: readonly number[];
  readonly checksums: readonly number[];
  /** Set if the command writes page 1. */
  readonly header: { readonly statedSize: number | undefined; readonly isZero: boolean } | undefined;
}

export function pageChecksum(page: number, bytes: Uint8Array): number {
  if (page === LOCK_BYTE_PAGE) return ZERO_PAGE_CHECKSUM;
  if (page !== 1) return crc32(bytes);
  const first = new Uint8Array(bytes);
  for (const [start, end] of NODE_LOCAL_RANGES) first.fill(0, start, end);
  return crc32(first);
}

/** The pages of a transaction whose last part has not arrived. Each page takes only 8 bytes, because a transaction can be huge. */
interface UnfinishedTransaction {
  readonly pageNumbers: IntTable;
  readonly checksums: IntTable;
  highestPage: number;
  statedSize: number | undefined;
  isZero: boolean;
}

class DatabaseChecksums {
  checksums: Uint32Array = new Uint32Array(16);
  pageCount = 0;
  unfinished: UnfinishedTransaction | undefined = undefined;

  set(page: number, sum: number): void {
    if (page > this.checksums.length) {
      const grown = new Uint32Array(Math.max(page, 2 * this.checksums.length));
      grown.set(this.checksums);
      this.checksums = grown;
    }
    this.checksums[page - 1] = sum;
  }

  /** Sets the page count. Added pages count as zeros, because SQLite has not written them. */
  resize(pageCount: number): void {
    for (let page = this.pageCount + 1; page <= pageCount; page++) this.set(page, ZERO_PAGE_CHECKSUM);
    this.pageCount = pageCount;
  }
}

export class PageChecksums implements SnapshotSink {
  readonly #databases = new Map<string, DatabaseChecksums>();
  #currentDatabase = new DatabaseChecksums();
  #term: Term = 0;

  get pageCount(): number {
    return [...this.#databases.values()].reduce((sum, { pageCount }) => sum + pageCount, 0);
  }

  beginDatabase(name: Uint8Array): void {
    this.#currentDatabase = new DatabaseChecksums();
    this.#databases.set(databaseKey(name), this.#currentDatabase);
  }

  page(page: number, bytes: Uint8Array): void {
    this.setPageChecksum(page, pageChecksum(page, bytes));
  }

  setPageChecksum(page: number, sum: number): void {
    if (page > this.#currentDatabase.pageCount) this.#currentDatabase.resize(page);
    this.#currentDatabase.set(page, sum);
  }

  endDatabase(pageCount: number): void {
    this.#currentDatabase.resize(pageCount);
  }

  /** Applies a command by the rules of `ReplicatedDatabase.apply`. Throws DecodeError. */
  applyChecksums(command: CommandChecksums): void {
    const { term, databaseKey, sourceKey } = command;
    // A new leader does not finish its predecessor's transactions.
    if (term !== this.#term) for (const database of this.#databases.values()) database.unfinished = undefined;
    this.#term = term;
    const database =
      sourceKey === undefined ? (this.#databases.get(databaseKey) ?? new DatabaseChecksums()) : this.#copyOf(sourceKey);
    this.#databases.set(databaseKey, database);
    const { part } = command;
    if (part === undefined || part.pagesBefore === 0) database.unfinished = undefined;
    const pages = database.unfinished ?? {
      pageNumbers: new IntTable(),
      checksums: new IntTable(),
      highestPage: 0,
      statedSize: undefined,
      isZero: false,
    };
    addToTransaction(pages, command);
    database.unfinished = part?.isLast === false ? pages : undefined;
    if (database.unfinished !== undefined) return;
    if (pages.isZero && pages.highestPage === 1) {
      this.#databases.delete(databaseKey);
      return;
    }
    const size = pages.statedSize ?? Math.max(database.pageCount, pages.highestPage);
    database.resize(size);
    for (let i = 0; i < pages.pageNumbers.length; i++) {
      const page = pages.pageNumbers.get(i) >>> 0;
      if (page <= size) database.set(page, pages.checksums.get(i));
    }
  }

  #copyOf(key: string): DatabaseChecksums {
    const source = this.#databases.get(key);
    if (source === undefined) throw new DecodeError('the source of a fork is missing', 0);
    const copy = new DatabaseChecksums();
    [copy.checksums, copy.pageCount] = [source.checksums.slice(), source.pageCount];
    return copy;
  }

  /** Describes the first difference from `other` (the archive), if any. An empty database equals a missing one. */
  firstDifference(other: PageChecksums): string | undefined {
    const names = new Set([...this.#databases.keys(), ...other.#databases.keys()]);
    for (const name of names) {
      const [mine, others] = [this.#databases.get(name), other.#databases.get(name)];
      if (mine === undefined || others === undefined) {
        if ((mine ?? others)!.pageCount <= 1) continue;
        return `the database ${name} is missing ${mine === undefined ? 'on this node' : 'in the archive'}`;
      }
      if (mine.pageCount !== others.pageCount)
        return `the page count of ${name} differs: ${mine.pageCount} on this node, ${others.pageCount} in the archive`;
      const mismatch = others.checksums
        .subarray(0, mine.pageCount)
        .findIndex((sum, position) => sum !== UNREAD_PAGE_CHECKSUM && sum !== mine.checksums[position]);
      if (mismatch !== -1) return `page ${mismatch + 1} of ${name} differs`;
    }
    return undefined;
  }
}

/** Returns undefined for a command that changes no page. Throws DecodeError. */
export function commandChecksums(term: Term, data: Uint8Array): CommandChecksums | undefined {
  const command = decodeCommand(data);
  if (command.kind !== 'frames') return undefined;
  const pageNumbers: number[] = [];
  const checksums: number[] = [];
  let header: CommandChecksums['header'];
  for (let i = 0; i < command.count; i++) {
    const page = command.pageNumber(i);
    if (page === LOCK_BYTE_PAGE) continue;
    const bytes = command.pageData(i);
    pageNumbers.push(page);
    checksums.push(pageChecksum(page, bytes));
    if (page === 1) header = { statedSize: headerPageCount(bytes), isZero: rawPageCount(bytes) === 0 };
  }
  const { name, source, part } = command;
  return {
    term,
    databaseKey: databaseKey(name),
    sourceKey: source && databaseKey(source),
    part,
    pageNumbers,
    checksums,
    header,
  };
}

function addToTransaction(pages: UnfinishedTransaction, { pageNumbers, checksums, header }: CommandChecksums): void {
  for (const [i, page] of pageNumbers.entries()) {
    pages.pageNumbers.set(pages.pageNumbers.length, page);
    pages.checksums.set(pages.checksums.length, checksums[i]!);
    pages.highestPage = Math.max(pages.highestPage, page);
  }
  Object.assign(pages, header);
}
