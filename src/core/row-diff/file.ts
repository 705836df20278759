/** B-tree pages, cells and overflow chains, as in section 1 of SQLite's file format (sqlite.org/fileformat.html). */

import { LOCK_BYTE_PAGE, readUint32 } from '../pages/index.ts';
import { MalformedPageError, readPage, type PageView, type Pausable } from './view.ts';

const INDEX_INTERIOR = 2;
const TABLE_INTERIOR = 5;
const INDEX_LEAF = 10;
const TABLE_LEAF = 13;
const FILE_HEADER_BYTES = 100;
const MAX_PAYLOAD_BYTES = 2 ** 31;
/** SQLite rejects deeper trees. */
export const MAX_DEPTH = 20;

const uint16 = (bytes: Uint8Array, at: number): number => (bytes[at]! << 8) | bytes[at + 1]!;

export function endOfVarint(bytes: Uint8Array, at: number): number {
  let last = at;
  while (last < at + 8 && bytes[last]! > 127) last++;
  return last + 1;
}

/** Decodes a varint for a size or serial type, which is far below 2^53 unless the page is malformed. */
export function varint(bytes: Uint8Array, at: number, end: number): number {
  let value = 0;
  for (let i = at; i < end; i++) value = value * 128 + (bytes[i]! & 127);
  return value;
}

function rowidAt(bytes: Uint8Array, at: number): bigint {
  const end = endOfVarint(bytes, at);
  if (end - at < 8) return BigInt(varint(bytes, at, end));
  const high = (BigInt(varint(bytes, at, at + 4)) << 28n) | BigInt(varint(bytes, at + 4, at + 8));
  return end - at === 8 ? high : BigInt.asIntN(64, (high << 8n) | BigInt(bytes[at + 8]!));
}

export function isSameRange(a: Uint8Array, from: number, b: Uint8Array, at: number, length: number): boolean {
  for (let i = 0; i < length; i++) if (a[from + i] !== b[at + i]) return false;
  return true;
}

export const isSameBytes = (a: Uint8Array, b: Uint8Array): boolean =>
  a.length === b.length && isSameRange(a, 0, b, 0, a.length);

/** A row of a table, or an entry of an index. Offsets are relative to the page. */
export interface Cell {
  readonly page: TreePage;
  /** Where the cell begins, after the child pointer of an interior page. */
  readonly start: number;
  readonly end: number;
  /** The range of the payload that is stored in this page. `payloadBytes` is the total size, including overflow. */
  readonly payloadStart: number;
  readonly payloadEnd: number;
  readonly payloadBytes: number;
  /** The first overflow page, or 0 if the whole payload is in this page. */
  readonly overflow: number;
}

export class TreePage {
  readonly number: number;
  readonly bytes: Uint8Array;
  readonly count: number;
  readonly isLeaf: boolean;
  /** Whether the page belongs to a table with rowids. Otherwise it belongs to an index or a WITHOUT ROWID table. */
  readonly hasRowids: boolean;
  readonly #headerOffset: number;
  readonly #cellPointersOffset: number;
  readonly #usableBytes: number;

  static hasTreeType(number: number, bytes: Uint8Array): boolean {
    const type = bytes[number === 1 ? FILE_HEADER_BYTES : 0];
    return type === TABLE_LEAF || type === INDEX_LEAF || type === TABLE_INTERIOR || type === INDEX_INTERIOR;
  }

  constructor(number: number, bytes: Uint8Array, usableBytes: number) {
    if (!TreePage.hasTreeType(number, bytes)) throw new MalformedPageError(number, 'it is not a B-tree page');
    const headerOffset = number === 1 ? FILE_HEADER_BYTES : 0;
    const type = bytes[headerOffset];
    this.number = number;
    this.bytes = bytes;
    this.count = uint16(bytes, headerOffset + 3);
    this.isLeaf = type === TABLE_LEAF || type === INDEX_LEAF;
    this.hasRowids = type === TABLE_LEAF || type === TABLE_INTERIOR;
    this.#headerOffset = headerOffset;
    this.#cellPointersOffset = headerOffset + (this.isLeaf ? 8 : 12);
    this.#usableBytes = usableBytes;
    if (this.#cellPointersOffset + 2 * this.count > usableBytes)
      throw new MalformedPageError(number, 'it has too many cells');
  }

  /** False for the interior pages of a rowid table, which hold only keys. */
  get hasPayloads(): boolean {
    return this.isLeaf || !this.hasRowids;
  }

  #cellOffset(position: number): number {
    const offset = uint16(this.bytes, this.#cellPointersOffset + 2 * position);
    if (offset >= this.#cellPointersOffset + 2 * this.count && offset + 4 <= this.#usableBytes) return offset;
    throw new MalformedPageError(this.number, `cell ${position} begins outside the page's content`);
  }

  /** Returns the page to the left of a cell, or the rightmost child for position `count`. */
  child(position: number): number {
    return readUint32(this.bytes, position === this.count ? this.#headerOffset + 8 : this.#cellOffset(position));
  }

  rowid(position: number): bigint {
    const offset = this.#cellOffset(position);
    return rowidAt(this.bytes, this.isLeaf ? endOfVarint(this.bytes, offset) : offset + 4);
  }

  cell(position: number): Cell {
    const { bytes } = this;
    const start = this.#cellOffset(position) + (this.isLeaf ? 0 : 4);
    const afterSize = endOfVarint(bytes, start);
    const payloadBytes = varint(bytes, start, afterSize);
    const payloadStart = this.hasRowids ? endOfVarint(bytes, afterSize) : afterSize;
    const local = this.#localBytes(payloadBytes);
    const payloadEnd = payloadStart + local;
    const end = local < payloadBytes ? payloadEnd + 4 : payloadEnd;
    if (end > this.#usableBytes || payloadBytes >= MAX_PAYLOAD_BYTES)
      throw new MalformedPageError(this.number, `cell ${position} ends outside the page`);
    const overflow = local < payloadBytes ? readUint32(bytes, payloadEnd) : 0;
    return { page: this, start, end, payloadStart, payloadEnd, payloadBytes, overflow };
  }

  #localBytes(payloadBytes: number): number {
    const usable = this.#usableBytes;
    const maxLocal = this.hasRowids ? usable - 35 : Math.floor(((usable - 12) * 64) / 255) - 23;
    if (payloadBytes <= maxLocal) return payloadBytes;
    const minLocal = Math.floor(((usable - 12) * 32) / 255) - 23;
    const local = minLocal + ((payloadBytes - minLocal) % (usable - 4));
    return local <= maxLocal ? local : minLocal;
  }

  /** Returns a copy with only the headers, the cells and the reserved bytes. The rest of a page can hold deleted cells. */
  withUnusedBytesZeroed(): Uint8Array {
    const { bytes } = this;
    const copy = new Uint8Array(bytes.length);
    const keep = (start: number, end: number): void => copy.set(bytes.subarray(start, end), start);
    keep(0, this.#cellPointersOffset + 2 * this.count);
    keep(this.#usableBytes, bytes.length);
    for (let position = 0; position < this.count; position++) {
      const start = this.#cellOffset(position);
      keep(start, this.hasPayloads ? this.cell(position).end : endOfVarint(bytes, start + 4));
    }
    for (let previous = 0, free = uint16(bytes, this.#headerOffset + 1); free !== 0; free = uint16(bytes, free)) {
      if (free <= previous || free + 4 > this.#usableBytes)
        throw new MalformedPageError(this.number, 'its list of free blocks is invalid');
      keep(free, free + 4);
      previous = free;
    }
    return copy;
  }

  /** Returns the first page of each overflow chain that this page's cells point to. */
  overflowPages(): number[] {
    const pages: number[] = [];
    for (let position = 0; this.hasPayloads && position < this.count; position++) {
      const { overflow } = this.cell(position);
      if (overflow !== 0) pages.push(overflow);
    }
    return pages;
  }
}

export const rowidOf = ({ page, start }: Cell): bigint => rowidAt(page.bytes, endOfVarint(page.bytes, start));

/** Compares the size, the rowid, the local payload and the overflow pointer. */
export const isSameCell = (a: Cell, b: Cell): boolean =>
  a.end - a.start === b.end - b.start && isSameRange(a.page.bytes, a.start, b.page.bytes, b.start, a.end - a.start);

/** A `PageView` together with the page layout from the database header. */
export class BtreeFile {
  readonly view: PageView;
  readonly header: Uint8Array;
  /** The size of a page without the reserved bytes at its end. */
  readonly usableBytes: number;

  static *open(view: PageView): Pausable<BtreeFile> {
    return new BtreeFile(view, yield* readPage(view, 1));
  }

  private constructor(view: PageView, header: Uint8Array) {
    this.view = view;
    this.header = header;
    this.usableBytes = header.length - header[20]!;
  }

  *readTreePage(page: number): Pausable<TreePage> {
    return new TreePage(page, yield* readPage(this.view, page), this.usableBytes);
  }

  /** Returns the number of overflow pages that a cell has. */
  chainLength({ payloadBytes, payloadStart, payloadEnd }: Cell): number {
    return Math.ceil((payloadBytes - (payloadEnd - payloadStart)) / (this.usableBytes - 4));
  }

  /** Returns a copy of a cell's whole payload. */
  *payload(cell: Cell): Pausable<Uint8Array> {
    const { page, payloadStart, payloadEnd, payloadBytes } = cell;
    if (this.chainLength(cell) > this.view.size)
      throw new MalformedPageError(page.number, 'a row is larger than the database');
    const payload = new Uint8Array(payloadBytes);
    payload.set(page.bytes.subarray(payloadStart, payloadEnd));
    for (
      let done = payloadEnd - payloadStart, next = cell.overflow;
      done < payloadBytes;
      done += this.usableBytes - 4
    ) {
      const bytes = yield* readPage(this.view, next);
      payload.set(bytes.subarray(4, Math.min(this.usableBytes, 4 + payloadBytes - done)), done);
      next = readUint32(bytes, 0);
    }
    return payload;
  }

  /** Returns whether the page is a pointer map. Only databases with `auto_vacuum` have them. */
  isPointerMap(page: number): boolean {
    if (page < 2 || readUint32(this.header, 52) === 0) return false;
    const map = page - ((page - 2) % (Math.floor(this.usableBytes / 5) + 1));
    return page === (map === LOCK_BYTE_PAGE ? map + 1 : map);
  }

  /**
   * Returns whether a non-free page is an overflow page, which begins with the number of the next page. In databases above 128
   * GiB, that number can look like a B-tree page type, so the page is then parsed to check for valid cells.
   */
  looksLikeOverflow(page: number, bytes: Uint8Array): boolean {
    if (page === 1 || readUint32(bytes, 0) > this.view.size || this.isPointerMap(page)) return false;
    return !TreePage.hasTreeType(page, bytes) || !this.parse(page, bytes)?.tree.count;
  }

  /** Parses a B-tree page and lists its overflow chains. Returns undefined for other content, such as that of a free page. */
  parse(page: number, bytes: Uint8Array): { tree: TreePage; chains: number[] } | undefined {
    if (!TreePage.hasTreeType(page, bytes) || this.isPointerMap(page)) return undefined;
    try {
      const tree = new TreePage(page, bytes, this.usableBytes);
      if (!tree.isLeaf) for (let position = 0; position < tree.count; position++) tree.child(position);
      return { tree, chains: tree.overflowPages() };
    } catch (error) {
      if (error instanceof MalformedPageError) return undefined;
      throw error;
    }
  }
}
