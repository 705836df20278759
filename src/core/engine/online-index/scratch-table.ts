/** Encodes stored records as a table b-tree. Inserting them through SQL would apply affinities, which can change a value. */

import { PAGE_SIZE, writeUint32 } from '../../pages/index.ts';
import type { DiffRow } from '../../row-diff/index.ts';
import type { PageWrites } from './private-database.ts';

/** The most rows that one interior page can link to, with the longest rowids. */
export const MAX_SCRATCH_ROWS = 256;

// The constants of section 1.6 of SQLite's file format, for pages of 4096 bytes.
const INTERIOR = 5;
const LEAF = 13;
const MAX_LOCAL_BYTES = 4061;
const MIN_LOCAL_BYTES = 489;
const OVERFLOW_BYTES = PAGE_SIZE - 4;
const MIN_CELL_BYTES = 4;

function varintOf(value: bigint): number[] {
  let rest = BigInt.asUintN(64, value);
  const hasNineBytes = rest >= 1n << 56n;
  const lastBits = hasNineBytes ? 8 : 7;
  const bytes = [Number(BigInt.asUintN(lastBits, rest))];
  for (rest >>= BigInt(lastBits); rest > 0n || (hasNineBytes && bytes.length < 9); rest >>= 7n)
    bytes.unshift(Number(rest & 127n) | 128);
  return bytes;
}

function uint32Of(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  writeUint32(bytes, 0, value);
  return bytes;
}

/** Each cell is given as its parts. A leaf has no `rightChild`. */
function encodePage(cells: readonly (readonly ArrayLike<number>[])[], rightChild?: number): Uint8Array {
  const bytes = new Uint8Array(PAGE_SIZE);
  const view = new DataView(bytes.buffer);
  const pointers = rightChild === undefined ? 8 : 12;
  let start = PAGE_SIZE;
  for (const [position, parts] of cells.entries()) {
    const size = parts.reduce((sum, { length }) => sum + length, 0);
    start -= Math.max(MIN_CELL_BYTES, size);
    view.setUint16(pointers + 2 * position, start);
    let offset = start;
    for (const part of parts) {
      bytes.set(part, offset);
      offset += part.length;
    }
  }
  bytes[0] = rightChild === undefined ? LEAF : INTERIOR;
  view.setUint16(3, cells.length);
  view.setUint16(5, start);
  if (rightChild !== undefined) view.setUint32(8, rightChild);
  return bytes;
}

/** Returns the pages of a table with these rows, one in each leaf. They must be in rowid order. */
export function encodeTable(rows: readonly DiffRow[], root: number, allocate: () => number): PageWrites {
  const pages: PageWrites = new Map();
  const encodeOverflow = (content: Uint8Array): number => {
    const chain = Array.from({ length: Math.ceil(content.length / OVERFLOW_BYTES) }, allocate);
    for (const [position, page] of chain.entries()) {
      const bytes = new Uint8Array(PAGE_SIZE);
      writeUint32(bytes, 0, chain[position + 1] ?? 0);
      bytes.set(content.subarray(position * OVERFLOW_BYTES, (position + 1) * OVERFLOW_BYTES), 4);
      pages.set(page, bytes);
    }
    return chain[0]!;
  };
  const leaves = rows.map(({ rowid, record }) => {
    const cell: ArrayLike<number>[] = [varintOf(BigInt(record.length)), varintOf(rowid!)];
    if (record.length <= MAX_LOCAL_BYTES) cell.push(record);
    else {
      const fitted = MIN_LOCAL_BYTES + ((record.length - MIN_LOCAL_BYTES) % OVERFLOW_BYTES);
      const local = fitted <= MAX_LOCAL_BYTES ? fitted : MIN_LOCAL_BYTES;
      cell.push(record.subarray(0, local), uint32Of(encodeOverflow(record.subarray(local))));
    }
    const leaf = rows.length === 1 ? root : allocate();
    pages.set(leaf, encodePage([cell]));
    return leaf;
  });
  if (rows.length === 1) return pages;
  const dividers = leaves.slice(0, -1).map((leaf, position) => [uint32Of(leaf), varintOf(rows[position]!.rowid!)]);
  return pages.set(root, encodePage(dividers, leaves.at(-1)));
}
