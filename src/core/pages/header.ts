/**
 * The 100-byte header in page 1 of a SQLite database, as far as the page store needs it. Page 1 has two forms. The *stored*
 * form is replicated and kept on disk. C dqlite runs SQLite in WAL mode, so its bytes 18 and 19 (file format versions) are
 * 2. The *presented* form is what this node's SQLite reads. Bytes 18 and 19 are 1, which is rollback mode. Bytes 24-27
 * (change counter) and 92-95 (version-valid-for) hold the version number of the page store, because SQLite keeps a
 * connection's page cache as long as the change counter stays the same (design rules, "Change counter"). The stored counters
 * are unsuitable: an undo restores old values, while version numbers are never reused. Numbers in the header are big-endian
 * (SQLite file format, section 1.3).
 */

import { PAGE_SIZE } from './slabs.ts';

const MAGIC = 'SQLite format 3\0';
const PAGE_SIZE_OFFSET = 16;
const FORMAT_VERSIONS_OFFSET = 18;
const RESERVED_OFFSET = 20;
const CHANGE_COUNTER_OFFSET = 24;
const SIZE_OFFSET = 28;
const FREE_PAGES_OFFSET = 32;
const SCHEMA_COOKIE_OFFSET = 40;
const ENCODING_OFFSET = 56;
const VALID_FOR_OFFSET = 92;
const LIBRARY_VERSION_OFFSET = 96;

/** The size of the header. The rest of page 1 is a B-tree page. */
export const HEADER_SIZE = 100;
/** The offset of the number of cells in the root page of the schema table. */
const SCHEMA_CELLS_OFFSET = HEADER_SIZE + 3;

const STORED_FORMAT = 2;
const PRESENTED_FORMAT = 1;

/** The number of the page that contains SQLite's lock bytes. SQLite never uses it, and it is never stored. */
export const LOCK_BYTE_PAGE: number = 0x40000000 / PAGE_SIZE + 1;

export function readUint32(bytes: Uint8Array, offset: number): number {
  return ((bytes[offset]! << 24) | (bytes[offset + 1]! << 16) | (bytes[offset + 2]! << 8) | bytes[offset + 3]!) >>> 0;
}

export function writeUint32(bytes: Uint8Array, offset: number, value: number): void {
  bytes[offset] = value >>> 24;
  bytes[offset + 1] = value >>> 16;
  bytes[offset + 2] = value >>> 8;
  bytes[offset + 3] = value;
}

/** Returns the size in pages from the header; undefined if it is 0 or stale (change counter and version-valid-for differ). */
export function headerPageCount(bytes: Uint8Array): number | undefined {
  const size = rawPageCount(bytes);
  const valid = readUint32(bytes, CHANGE_COUNTER_OFFSET) === readUint32(bytes, VALID_FOR_OFFSET);
  return size !== 0 && valid ? size : undefined;
}

/** Returns the size field without checking that it is valid. In a replicated page 1, 0 means a deleted database. */
export function rawPageCount(bytes: Uint8Array, offset = 0): number {
  return readUint32(bytes, offset + SIZE_OFFSET);
}

/** Writes a size into the header and marks it as valid. */
export function setHeaderPageCount(bytes: Uint8Array, pages: number): void {
  writeUint32(bytes, SIZE_OFFSET, pages);
  writeUint32(bytes, VALID_FOR_OFFSET, readUint32(bytes, CHANGE_COUNTER_OFFSET));
}

/**
 * Returns a copy of page 1 for a plain SQLite file with `pages` pages. It is in rollback mode, so that SQLite can open
 * the file without creating `-wal` and `-shm` files, even on read-only media.
 */
export function plainFirstPage(page: Uint8Array, pages: number): Uint8Array {
  const plain = page.slice();
  plain.fill(PRESENTED_FORMAT, FORMAT_VERSIONS_OFFSET, FORMAT_VERSIONS_OFFSET + 2);
  setHeaderPageCount(plain, pages);
  return plain;
}

/** Returns page 1, or a corrected copy if its size field is not `pages`. C dqlite reads the database size from that field. */
export function withHeaderPageCount(page: Uint8Array, pages: number): Uint8Array {
  if (headerPageCount(page) === pages) return page;
  const copy = page.slice();
  setHeaderPageCount(copy, pages);
  return copy;
}

/** Writes the first trunk page and the page count of SQLite's freelist into the header. */
export function setFreelist(bytes: Uint8Array, trunk: number, count: number): void {
  writeUint32(bytes, FREE_PAGES_OFFSET, trunk);
  writeUint32(bytes, FREE_PAGES_OFFSET + 4, count);
}

export function freePageCount(bytes: Uint8Array): number {
  return readUint32(bytes, FREE_PAGES_OFFSET + 4);
}

/** Writes a freelist trunk page. `next` is the next trunk page, or 0. */
export function writeFreeTrunk(bytes: Uint8Array, next: number, free: readonly number[]): void {
  bytes.fill(0, 0, PAGE_SIZE);
  writeUint32(bytes, 0, next);
  writeUint32(bytes, 4, free.length);
  for (const [position, page] of free.entries()) writeUint32(bytes, 8 + 4 * position, page);
}

export function setSchemaCookie(bytes: Uint8Array, cookie: number): void {
  writeUint32(bytes, SCHEMA_COOKIE_OFFSET, cookie);
}

/** Returns whether the schema table is empty, because nothing was created or everything was dropped. */
export function isSchemaEmpty(bytes: Uint8Array): boolean {
  return bytes[SCHEMA_CELLS_OFFSET] === 0 && bytes[SCHEMA_CELLS_OFFSET + 1] === 0;
}

export function schemaCookie(bytes: Uint8Array, offset = 0): number {
  return readUint32(bytes, offset + SCHEMA_COOKIE_OFFSET);
}

/** Whether text is encoded in UTF-16, little-endian (2) or big-endian (3). */
export function isUtf16(bytes: Uint8Array): boolean {
  return readUint32(bytes, ENCODING_OFFSET) > 1;
}

/** Returns why these bytes cannot be page 1 of a replicated database; undefined if they can. */
export function headerError(bytes: Uint8Array, offset = 0): string | undefined {
  for (let i = 0; i < MAGIC.length; i++) {
    if (bytes[offset + i] !== MAGIC.charCodeAt(i)) return 'page 1 does not start with the SQLite magic string';
  }
  const pageSize = (bytes[offset + PAGE_SIZE_OFFSET]! << 8) | bytes[offset + PAGE_SIZE_OFFSET + 1]!;
  if (pageSize !== PAGE_SIZE) return `page size ${pageSize} is not ${PAGE_SIZE}`;
  if (bytes[offset + RESERVED_OFFSET] !== 0) return `${bytes[offset + RESERVED_OFFSET]} reserved bytes per page`;
  return undefined;
}

/** Returns whether the file is in WAL mode, so that its newest pages may be in a write-ahead log. */
export function isWalMode(bytes: Uint8Array): boolean {
  return bytes[FORMAT_VERSIONS_OFFSET + 1] === STORED_FORMAT;
}

/** Converts a page 1 that SQLite has written to the stored form. */
export function toStoredForm(bytes: Uint8Array, offset: number): void {
  bytes[offset + FORMAT_VERSIONS_OFFSET] = STORED_FORMAT;
  bytes[offset + FORMAT_VERSIONS_OFFSET + 1] = STORED_FORMAT;
}

/**
 * Converts part of page 1 to the presented form in place. The part is `size` bytes from page offset `from`, stored at `target` in
 * `bytes`. If `version` is undefined, the counters are left unchanged, because a writer must read back the values it wrote.
 */
export function toPresentedForm(
  bytes: Uint8Array,
  target: number,
  from: number,
  size: number,
  version: number | undefined,
  pages: number,
): void {
  const base = target - from;
  const end = from + size;
  if (from <= FORMAT_VERSIONS_OFFSET && end > FORMAT_VERSIONS_OFFSET + 1) {
    bytes[base + FORMAT_VERSIONS_OFFSET] = PRESENTED_FORMAT;
    bytes[base + FORMAT_VERSIONS_OFFSET + 1] = PRESENTED_FORMAT;
  }
  if (version === undefined) return;
  if (from <= CHANGE_COUNTER_OFFSET && end >= CHANGE_COUNTER_OFFSET + 4) {
    writeUint32(bytes, base + CHANGE_COUNTER_OFFSET, version);
  }
  if (from <= SIZE_OFFSET && end >= SIZE_OFFSET + 4) writeUint32(bytes, base + SIZE_OFFSET, pages);
  if (from <= VALID_FOR_OFFSET && end >= VALID_FOR_OFFSET + 4) {
    writeUint32(bytes, base + VALID_FOR_OFFSET, version);
  }
}

/**
 * Returns whether two headers are equal except for bytes that every transaction changes: the change counter,
 * version-valid-for and the library version. The file format bytes may also differ, because one header may be in the
 * stored and one in the presented form.
 */
export function isSameHeaderContent(a: Uint8Array, aOffset: number, b: Uint8Array, bOffset: number): boolean {
  for (let i = 0; i < HEADER_SIZE; i++) {
    if (a[aOffset + i] === b[bOffset + i]) continue;
    const isFormat = i >= FORMAT_VERSIONS_OFFSET && i < RESERVED_OFFSET;
    const isCounter = i >= CHANGE_COUNTER_OFFSET && i < SIZE_OFFSET;
    if (!isFormat && !isCounter && i < VALID_FOR_OFFSET) return false;
  }
  return true;
}

/** The header of a new database, which has one page (raft and disk spec section 4.4). */
const TEMPLATE_HEADER: readonly (readonly [offset: number, ...bytes: number[]])[] = [
  [PAGE_SIZE_OFFSET, PAGE_SIZE >> 8, PAGE_SIZE & 0xff, STORED_FORMAT, STORED_FORMAT, 0, 64, 32, 32],
  [CHANGE_COUNTER_OFFSET, 0, 0, 0, 1, 0, 0, 0, 1],
  [VALID_FOR_OFFSET, 0, 0, 0, 1],
  // SQLite 3.40.1, as C dqlite on Debian 12 writes it.
  [LIBRARY_VERSION_OFFSET, 0, 0x2e, 0x63, 0x01],
  // An empty leaf page for the schema table. Its cell content starts at the end of the page.
  [100, 0x0d, 0, 0, 0, 0, PAGE_SIZE >> 8, PAGE_SIZE & 0xff, 0],
];

/** Writes page 1 of a new, empty database. This initial version is not replicated: every node creates it locally. */
export function writeEmptyFirstPage(bytes: Uint8Array, offset: number): void {
  bytes.fill(0, offset, offset + PAGE_SIZE);
  for (let i = 0; i < MAGIC.length; i++) bytes[offset + i] = MAGIC.charCodeAt(i);
  for (const [start, ...values] of TEMPLATE_HEADER) bytes.set(values, offset + start);
}

/**
 * Writes the special page 1 that deletes a database when it is replicated (wire spec section 5.12). `cookie` is the schema cookie
 * before the deletion. The cookie must not restart from 0: SQLite caches a parsed schema while the cookie is unchanged, so
 * connections would look for the new tables at the old root pages.
 */
export function writeDeletionMarker(bytes: Uint8Array, offset: number, cookie: number): void {
  writeEmptyFirstPage(bytes, offset);
  writeUint32(bytes, offset + SIZE_OFFSET, 0);
  writeUint32(bytes, offset + SCHEMA_COOKIE_OFFSET, cookie + 1);
}
