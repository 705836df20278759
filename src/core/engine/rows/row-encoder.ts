/**
 * Encodes the rows of a statement. The declared type of a column can change the type of its values (wire spec sections 2.4
 * and 2.5), unless the client has asked for values as SQLite stores them. Copies values from SQLite's heap straight into the
 * response, without creating JavaScript values.
 */

import { assert } from '../../../base/lib/assert.ts';
import { WORD_SIZE, ByteWriter, encodeUtf8, pad8 } from '../../../base/lib/bytes.ts';
import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import {
  TYPE_BLOB,
  TYPE_FLOAT,
  TYPE_INTEGER,
  TYPE_NULL,
  TYPE_TEXT,
  VALUE_BLOB,
  VALUE_FLAGS,
  VALUE_FLOAT,
  VALUE_INTEGER,
  VALUE_NULL,
  VALUE_TEXT,
  type Heap,
  type Pointer,
  type Sqlite,
  type SqlStatement,
  type ValueLayout,
} from '../../sqlite/index.ts';
import {
  beginMessage,
  beginRow,
  declaredKind,
  declaredKindOf,
  endMessage,
  responseType,
  setColumnType,
  STORED_ROWS_SCHEMA,
  valueType,
  writeColumns,
  writeRowsEnd,
  type DeclaredKind,
  type ValueType,
} from '../../../protocol/wire/index.ts';
import {
  checkRowSize,
  rowTooLargeError,
  UNMEASURED_ROW_BYTES,
  type EncodedSizes,
  type RowAdmission,
} from './row-size.ts';

/**
 * Marks a floating-point value that must be read with `sqlite3_column_double`, because SQLite may hold it as an
 * integer. Not one of `VALUE_FLAGS`.
 */
const CONVERTED_FLOAT = -1;

/** Texts up to this length are copied in a loop, which is faster than creating a view for a native copy. */
const SHORT_TEXT_BYTES = 48;

const STORED_SIZES: EncodedSizes = { ofBlob: size => size, ofText: text => text.length, maxTextExpansion: 1 };
/** Unless the client wants stored values, a text ends at its first NUL. */
const TERMINATED_SIZES: EncodedSizes = {
  ...STORED_SIZES,
  ofText: text => {
    const end = text.indexOf(0);
    return end < 0 ? text.length : end;
  },
};

/** Encodes the rows of a running statement in one protocol, chunk by chunk. */
export interface RowWriter {
  readonly columnCount: number;
  /**
   * Must be called after the first step, when SQLite has detected any schema change. `storedValues` requests values as they
   * are stored. `rows` is the number of rows that the client already has.
   */
  refreshColumns(storedValues: boolean, rows: number): void;
  /** Begins a chunk of the result. Returns its offset. */
  begin(writer: ByteWriter): number;
  /** Writes the current row of the statement. Throws SqlError if it is too large. */
  writeRow(writer: ByteWriter, admit?: RowAdmission): void;
  /** Ends the chunk that began at `start`. `isLast` marks the end of the result. */
  end(writer: ByteWriter, start: number, isLast: boolean): void;
}

export class RowEncoder implements RowWriter {
  readonly #statement: SqlStatement;
  readonly #sqlite: Sqlite;
  readonly #layout: ValueLayout;
  readonly maxRowBytes: number;
  #recompileCount = -1;
  #columnCount = 0;
  /** Whether the client wants values as SQLite stores them. */
  #storedValues = false;
  /** How the declared type of each column changes its values. */
  #declaredKinds: DeclaredKind[] = [];
  /** The encoded column names and, with `#storedValues`, declared types. Every message begins with them. */
  #encodedColumns: Uint8Array = new Uint8Array(0);

  constructor(statement: SqlStatement, maxRowBytes: number) {
    this.#statement = statement;
    const { sqlite } = statement.connection;
    this.#sqlite = sqlite;
    assert(sqlite.valueLayout !== undefined, 'a connection is open');
    this.#layout = sqlite.valueLayout;
    this.maxRowBytes = maxRowBytes;
  }

  get columnCount(): number {
    return this.#columnCount;
  }

  refreshColumns(storedValues: boolean): void {
    const { recompileCount, columnCount } = this.#statement;
    const isSame =
      recompileCount === this.#recompileCount &&
      columnCount === this.#columnCount &&
      storedValues === this.#storedValues;
    if (isSame) return;
    this.#recompileCount = recompileCount;
    this.#columnCount = columnCount;
    this.#storedValues = storedValues;
    const names: Uint8Array[] = [];
    const types: Uint8Array[] = [];
    this.#declaredKinds = [];
    for (let column = 0; column < columnCount; column++) {
      const type = this.#statement.columnDeclaredType(column);
      names.push(this.#statement.columnName(column));
      if (storedValues) types.push(encodeUtf8(type ?? ''));
      this.#declaredKinds.push(storedValues ? declaredKind.other : declaredKindOf(type));
    }
    const writer = new ByteWriter();
    writeColumns(writer, names, types);
    this.#encodedColumns = writer.copy();
  }

  begin(writer: ByteWriter): number {
    const start = beginMessage(writer, responseType.rows, this.#storedValues ? STORED_ROWS_SCHEMA : 0);
    writer.raw(this.#encodedColumns);
    return start;
  }

  end(writer: ByteWriter, start: number, isLast: boolean): void {
    writeRowsEnd(writer, isLast);
    endMessage(writer, start);
  }

  writeRow(writer: ByteWriter, admit?: RowAdmission): void {
    const { exports, heap } = this.#sqlite;
    const { size, flags, length } = this.#layout;
    const header = beginRow(writer, this.#columnCount);
    let value = exports.sqlite3_column_value(this.#statement.pointer, 0);
    let { words } = heap;
    let isMeasured = false;
    for (let column = 0; column < this.#columnCount; column++, value += size) {
      let kind = words[(value + flags) >> 2]! & VALUE_FLAGS;
      if ((kind & (VALUE_TEXT | VALUE_BLOB)) !== 0 && !isMeasured) {
        // The length of a value that is not loaded, such as a zeroblob, is not in its length field.
        const valueBytes = isSingleTypeFlag(kind) ? words[(value + length) >> 2]! : Infinity;
        if (writer.offset - header + valueBytes > UNMEASURED_ROW_BYTES) {
          checkRowSize(this.#statement, this.maxRowBytes, this.#storedValues ? STORED_SIZES : TERMINATED_SIZES, admit);
          isMeasured = true;
          ({ words } = heap);
        }
      }
      if (!isSingleTypeFlag(kind)) {
        kind = this.#loadValue(column);
        // Get the view again, because the heap may have grown.
        ({ words } = heap);
      }
      setColumnType(writer, header, column, this.#writeValue(writer, column, words, value, kind));
      if (writer.offset - header > this.maxRowBytes) throw rowTooLargeError(this.maxRowBytes);
    }
  }

  /** Writes a value and returns its type on the wire. `words` is SQLite's heap. */
  #writeValue(writer: ByteWriter, column: number, words: Int32Array, value: Pointer, kind: number): ValueType {
    const { number, pointer, length } = this.#layout;
    const declared = this.#declaredKinds[column]!;
    switch (kind) {
      case VALUE_INTEGER:
        writer.uint32Pair(words[(value + number) >> 2]!, words[(value + number + 4) >> 2]!);
        return integerType(declared);
      case VALUE_FLOAT:
        writer.uint32Pair(words[(value + number) >> 2]!, words[(value + number + 4) >> 2]!);
        return valueType.float;
      case CONVERTED_FLOAT:
        writer.double(this.#sqlite.exports.sqlite3_column_double(this.#statement.pointer, column));
        return valueType.float;
      case VALUE_TEXT: {
        const start = writer.offset;
        const [text, size] = [words[(value + pointer) >> 2]!, words[(value + length) >> 2]!];
        const isWhole = writeText(writer, this.#sqlite.heap, text, size);
        if (isWhole || !this.#storedValues) return declared === declaredKind.date ? valueType.iso8601 : valueType.text;
        writer.offset = start;
        writeBlob(writer, this.#sqlite.heap, text, size);
        return valueType.countedText;
      }
      case VALUE_BLOB:
        writeBlob(writer, this.#sqlite.heap, words[(value + pointer) >> 2]!, words[(value + length) >> 2]!);
        return valueType.blob;
      case VALUE_NULL:
      default:
        writer.uint32Pair(0, 0);
        return valueType.null;
    }
  }

  /** Makes SQLite load a value that is held in two representations or only partly loaded. Returns its kind. */
  #loadValue(column: number): number {
    const { exports } = this.#sqlite;
    const { pointer, connection } = this.#statement;
    switch (exports.sqlite3_column_type(pointer, column)) {
      case TYPE_INTEGER:
        return VALUE_INTEGER;
      case TYPE_FLOAT:
        return CONVERTED_FLOAT;
      case TYPE_TEXT:
        if (exports.sqlite3_column_text(pointer, column) === 0) throw connection.error(SQLITE_NOMEM);
        return VALUE_TEXT;
      case TYPE_BLOB:
        if (exports.sqlite3_column_blob(pointer, column) === 0 && exports.sqlite3_column_bytes(pointer, column) > 0) {
          throw connection.error(SQLITE_NOMEM);
        }
        return VALUE_BLOB;
      case TYPE_NULL:
      default:
        return VALUE_NULL;
    }
  }
}

/** Whether `kind` is exactly one type flag that `#writeValue` can handle. */
function isSingleTypeFlag(kind: number): boolean {
  return kind <= VALUE_BLOB && kind > 0 && (kind & (kind - 1)) === 0;
}

/** Writes text up to its first NUL, which terminates it on the wire. Returns whether the whole text was written. */
function writeText(writer: ByteWriter, heap: Heap, text: Pointer, size: number): boolean {
  const { bytes: source, view } = heap;
  if (size > SHORT_TEXT_BYTES) {
    const end = source.subarray(text, text + size).indexOf(0);
    writer.textBytes(source.subarray(text, end < 0 ? text + size : text + end));
    return end < 0;
  }
  const padded = pad8(size + 1);
  writer.reserve(padded);
  const { bytes, offset, view: target } = writer;
  let length = 0;
  for (; length + 4 <= size; length += 4) {
    const word = view.getInt32(text + length, true);
    // Stop if one of the four bytes is NUL (Hacker's Delight, "Find First 0-Byte").
    if (((word - 0x01010101) & ~word & 0x80808080) !== 0) break;
    target.setInt32(offset + length, word, true);
  }
  for (; length < size; length++) {
    const byte = source[text + length]!;
    if (byte === 0) break;
    bytes[offset + length] = byte;
  }
  const end = pad8(length + 1);
  for (let i = length; i < end; i++) bytes[offset + i] = 0;
  writer.offset = offset + end;
  return length === size;
}

function writeBlob(writer: ByteWriter, heap: Heap, blob: Pointer, size: number): void {
  writer.reserve(WORD_SIZE + pad8(size));
  writer.safeUint64(size);
  writer.raw(heap.bytes.subarray(blob, blob + size));
  writer.zeros(pad8(size) - size);
}

function integerType(declared: DeclaredKind): ValueType {
  if (declared === declaredKind.date) return valueType.unixtime;
  return declared === declaredKind.boolean ? valueType.boolean : valueType.integer;
}
