/**
 * The memory layout of SQLite's `Mem` struct, which holds one value of a result row. Reading the structs directly takes one
 * WASM call per row. SQLite's column functions need two or three calls per value, which is a third of the run time for large
 * results. The flags (`Mem.flags` in vdbeInt.h) are stable since 2004. The offsets are found by probing.
 */

import { assert } from '../../../base/lib/assert.ts';
import { SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import type { Heap } from './heap.ts';
import type { Exports, Pointer } from './wasm.ts';

export interface ValueLayout {
  /** The size of a value in bytes. */
  readonly size: number;
  /** The offset of the 16-bit flags. Mask them with `VALUE_FLAGS`. */
  readonly flags: number;
  /** The offset of the 64-bit integer or double. */
  readonly number: number;
  /** For a text or blob: the offsets of its 32-bit data pointer and its 32-bit length. */
  readonly pointer: number;
  readonly length: number;
}

/**
 * The mask of a value's type flags, plus 0x400 for an unexpanded zeroblob. If the masked flags match none of the constants below,
 * use SQLite's column functions.
 */
export const VALUE_FLAGS = 0x43f;
export const VALUE_NULL = 0x01;
export const VALUE_TEXT = 0x02;
export const VALUE_INTEGER = 0x04;
export const VALUE_FLOAT = 0x08;
export const VALUE_BLOB = 0x10;

const PROBE_INTEGER = 0x5eed_1dea_5eed_1deen;
const PROBE_FLOAT = -1.5e300;
const PROBE_TEXT_LENGTH = 0x5ee;
const PROBE_BLOB_LENGTH = 0x1de;
const PROBE_SQL = `SELECT ${PROBE_INTEGER}, ${PROBE_FLOAT}, '${'t'.repeat(PROBE_TEXT_LENGTH)}', x'${'b0'.repeat(PROBE_BLOB_LENGTH)}', NULL`;
const PROBE_COLUMN_TYPES = [VALUE_INTEGER, VALUE_FLOAT, VALUE_TEXT, VALUE_BLOB, VALUE_NULL];
const TEXT_COLUMN = 2;
const BLOB_COLUMN = 3;

/** The members of a compiled statement that the probe needs. */
interface ProbeStatement {
  readonly pointer: Pointer;
  step(): number;
  finalize(): void;
}

/** Finds the layout by running a probe statement on an open connection. The layout is the same for all statements. */
export function findValueLayout(exports: Exports, heap: Heap, prepare: (sql: string) => ProbeStatement): ValueLayout {
  const statement = prepare(PROBE_SQL);
  try {
    assert(statement.step() === SQLITE_ROW, 'a row of constants');
    const values = Array.from(PROBE_COLUMN_TYPES, (_, column) =>
      exports.sqlite3_column_value(statement.pointer, column),
    );
    const [first, second] = values as [Pointer, Pointer];
    const size = second - first;
    assert(size > 0 && size <= 256, `values are ${size} bytes apart`);
    assert(
      values.every((value, column) => value === first + column * size),
      'values do not lie side by side',
    );
    const { view } = heap;
    const find = (what: string, step: number, matches: (offset: number) => boolean): number => {
      for (let offset = 0; offset < size; offset += step) if (matches(offset)) return offset;
      assert(false, `${what} is not in the structure of a value`);
    };
    const wordIs = (column: number, offset: number, word: number): boolean =>
      view.getUint32(values[column]! + offset, true) === word;
    const pointers = {
      text: exports.sqlite3_column_text(statement.pointer, TEXT_COLUMN),
      blob: exports.sqlite3_column_blob(statement.pointer, BLOB_COLUMN),
    };
    return {
      size,
      flags: find('what a value is', 2, offset =>
        PROBE_COLUMN_TYPES.every(
          (kind, column) => (view.getUint16(values[column]! + offset, true) & VALUE_FLAGS) === kind,
        ),
      ),
      number: find(
        'a number',
        8,
        offset =>
          view.getBigInt64(first + offset, true) === PROBE_INTEGER &&
          view.getFloat64(second + offset, true) === PROBE_FLOAT,
      ),
      pointer: find(
        'a pointer',
        4,
        offset => wordIs(TEXT_COLUMN, offset, pointers.text) && wordIs(BLOB_COLUMN, offset, pointers.blob),
      ),
      length: find(
        'a length',
        4,
        offset => wordIs(TEXT_COLUMN, offset, PROBE_TEXT_LENGTH) && wordIs(BLOB_COLUMN, offset, PROBE_BLOB_LENGTH),
      ),
    };
  } finally {
    statement.finalize();
  }
}
