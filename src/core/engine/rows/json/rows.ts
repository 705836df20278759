/** Writes the rows of a statement as JSON, directly from SQLite's memory, without JavaScript values in between. */

import { decodeUtf8, encodeUtf8, type ByteWriter } from '../../../../base/lib/bytes.ts';
import {
  escapedSize,
  writeAscii,
  writeInteger,
  writeReal,
  writeShortBytes,
  writeString,
} from '../../../../base/lib/json-text.ts';
import { SQLITE_NOMEM } from '../../../../base/lib/sqlite-codes.ts';
import { TYPE_BLOB, TYPE_FLOAT, TYPE_INTEGER, TYPE_TEXT } from '../../../sqlite/index.ts';
import type { Sqlite, SqlStatement } from '../../../sqlite/index.ts';
import type { RowWriter } from '../row-encoder.ts';
import {
  checkRowSize,
  rowTooLargeError,
  UNMEASURED_ROW_BYTES,
  type EncodedSizes,
  type RowAdmission,
} from '../row-size.ts';

export interface ResultColumn {
  readonly name: string;
  readonly decltype: string | null;
}

/** The text before and after a value. */
type Delimiters = readonly [before: Uint8Array, after: Uint8Array];

/** The JSON for each type of value. */
export interface ValueStyle {
  readonly integer: Delimiters;
  /** The text around integers that a double cannot represent exactly. */
  readonly largeInteger: Delimiters;
  readonly float: Delimiters;
  readonly text: Delimiters;
  readonly blob: Delimiters;
  readonly null: Uint8Array;
  /** Whether the base64 of a BLOB has no padding. */
  readonly isUnpadded?: boolean;
  /** The JSON for an infinite REAL. The default is `1e999`, which many parsers convert to infinity. */
  readonly infinite?: Uint8Array;
}

export const delimiters = (before: string, after: string): Delimiters => [encodeUtf8(before), encodeUtf8(after)];

/** A placeholder in `RowStyle.head` for a JSON array of the columns: their full descriptions, or one field of each. */
export interface ColumnList {
  readonly columns: 'all' | keyof ResultColumn;
}

/** The JSON around the rows of a result. It must be plain data, because it is sent to runners. */
export interface RowStyle {
  readonly values: ValueStyle;
  /** The JSON fragments that precede the first row, in order. */
  readonly head: readonly (string | ColumnList)[];
  readonly beforeRow: Uint8Array;
  readonly afterRow: Uint8Array;
  readonly betweenRows: Uint8Array;
  readonly end: string;
  /** Whether the client wants only the columns. */
  readonly isWithoutRows?: boolean;
}

const COMMA = encodeUtf8(',');

const unpaddedBase64Size = (size: number): number => Math.ceil((size * 4) / 3);
const JSON_SIZES: EncodedSizes = {
  ofBlob: unpaddedBase64Size,
  ofText: escapedSize,
  maxTextExpansion: '\\u0000'.length,
};

export function columnsOf(statement: SqlStatement): ResultColumn[] {
  return Array.from({ length: statement.columnCount }, (_, column) => ({
    name: decodeUtf8(statement.columnName(column)),
    decltype: statement.columnDeclaredType(column) ?? null,
  }));
}

/** Returns the JSON before the first row. */
export function jsonBeforeRows({ head }: Pick<RowStyle, 'head'>, columns: readonly ResultColumn[]): string {
  return head
    .map(part => {
      if (typeof part === 'string') return part;
      const { columns: field } = part;
      return JSON.stringify(field === 'all' ? columns : columns.map(column => column[field]));
    })
    .join('');
}

export class JsonRowWriter implements RowWriter {
  columnCount = 0;
  readonly #statement: SqlStatement;
  readonly #sqlite: Sqlite;
  readonly #maxRowBytes: number;
  readonly #style: RowStyle;
  #hasWrittenHead = false;
  #hasRows = false;
  /** The offset in the writer beyond which the current row must be measured. Infinity once it has been. */
  #unmeasuredEnd = 0;
  #admit: RowAdmission | undefined = undefined;

  constructor(statement: SqlStatement, maxRowBytes: number, style: RowStyle) {
    this.#statement = statement;
    this.#sqlite = statement.connection.sqlite;
    this.#maxRowBytes = maxRowBytes;
    this.#style = style;
  }

  refreshColumns(_storedValues: boolean, rows: number): void {
    this.columnCount = this.#statement.columnCount;
    this.#hasWrittenHead = rows > 0;
    this.#hasRows = rows > 0;
  }

  begin(writer: ByteWriter): number {
    const start = writer.offset;
    if (!this.#hasWrittenHead) writer.raw(encodeUtf8(jsonBeforeRows(this.#style, columnsOf(this.#statement))));
    this.#hasWrittenHead = true;
    return start;
  }

  end(writer: ByteWriter, _start: number, isLast: boolean): void {
    if (isLast) writeAscii(writer, this.#style.end);
  }

  writeRow(writer: ByteWriter, admit?: RowAdmission): void {
    const { beforeRow, afterRow, betweenRows, isWithoutRows } = this.#style;
    if (isWithoutRows === true) return;
    const start = writer.offset;
    this.#unmeasuredEnd = start + UNMEASURED_ROW_BYTES;
    this.#admit = admit;
    if (this.#hasRows) writeShortBytes(writer, betweenRows);
    this.#hasRows = true;
    writeShortBytes(writer, beforeRow);
    for (let column = 0; column < this.columnCount; column++) {
      if (column > 0) writeShortBytes(writer, COMMA);
      this.#writeValue(writer, column);
      if (writer.offset - start > this.#maxRowBytes) throw rowTooLargeError(this.#maxRowBytes);
    }
    writeShortBytes(writer, afterRow);
  }

  /** Returns the size of a text or blob. Throws SqlError if its row is too large. */
  #checkedSize(writer: ByteWriter, column: number): number {
    const size = this.#sqlite.exports.sqlite3_column_bytes(this.#statement.pointer, column);
    if (writer.offset + size > this.#unmeasuredEnd) {
      checkRowSize(this.#statement, this.#maxRowBytes, JSON_SIZES, this.#admit);
      this.#unmeasuredEnd = Infinity;
    }
    return size;
  }

  #writeValue(writer: ByteWriter, column: number): void {
    const { pointer, connection } = this.#statement;
    const { values } = this.#style;
    const { exports, heap } = this.#sqlite;
    switch (exports.sqlite3_column_type(pointer, column)) {
      case TYPE_INTEGER: {
        const value = exports.sqlite3_column_double(pointer, column);
        if (Number.isSafeInteger(value)) {
          writeShortBytes(writer, values.integer[0]);
          writeInteger(writer, value);
          return writeShortBytes(writer, values.integer[1]);
        }
        writeShortBytes(writer, values.largeInteger[0]);
        writeAscii(writer, String(exports.sqlite3_column_int64(pointer, column)));
        return writeShortBytes(writer, values.largeInteger[1]);
      }
      case TYPE_FLOAT: {
        const value = exports.sqlite3_column_double(pointer, column);
        if (values.infinite !== undefined && !Number.isFinite(value)) return writeShortBytes(writer, values.infinite);
        writeShortBytes(writer, values.float[0]);
        writeReal(writer, value);
        return writeShortBytes(writer, values.float[1]);
      }
      case TYPE_TEXT: {
        const size = this.#checkedSize(writer, column);
        const text = exports.sqlite3_column_text(pointer, column);
        if (text === 0) throw connection.error(SQLITE_NOMEM);
        writeShortBytes(writer, values.text[0]);
        writeString(writer, heap.bytes, text, text + size);
        return writeShortBytes(writer, values.text[1]);
      }
      case TYPE_BLOB: {
        const size = this.#checkedSize(writer, column);
        const blob = exports.sqlite3_column_blob(pointer, column);
        if (blob === 0 && size > 0) throw connection.error(SQLITE_NOMEM);
        const { buffer, byteOffset } = heap.bytes;
        writeShortBytes(writer, values.blob[0]);
        const bytes = Buffer.from(buffer, byteOffset + blob, size);
        const base64 = bytes.toString('base64');
        writeAscii(writer, values.isUnpadded === true ? base64.slice(0, unpaddedBase64Size(size)) : base64);
        return writeShortBytes(writer, values.blob[1]);
      }
      default:
        return writeShortBytes(writer, values.null);
    }
  }
}
