/** Rejects an oversized row while it is still in SQLite's heap, because encoding it would take several times its size. */

import { SQLITE_NOMEM, SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, TYPE_BLOB, TYPE_TEXT, type SqlStatement } from '../../sqlite/index.ts';

/** An encoder measures a row before it copies more than this. Smaller rows are cheaper to check afterwards. */
export const UNMEASURED_ROW_BYTES: number = 64 * 1024;

/** The sizes of values in one encoding, without their delimiters. */
export interface EncodedSizes {
  ofBlob(size: number): number;
  ofText(text: Uint8Array): number;
  /** The most bytes that one byte of text can become. */
  readonly maxTextExpansion: number;
}

export interface RowLimit {
  readonly maxBytes: number;
  /** What sets the limit, for error messages. */
  readonly name: string;
}

/** The limits for the rows that a write returns (`spool.ts`). */
export interface SpoolLimits {
  /** The maximum size of the buffered rows. A statement with a larger result fails with SQLITE_TOOBIG. */
  readonly maxSpoolBytes: number;
  /** A higher limit for a result that has only one row. If undefined, `maxSpoolBytes` applies to it too. */
  readonly singleRowLimit: RowLimit | undefined;
}

/** Receives the encoded size of a large row's texts and blobs before they are copied. Throws SqlError to reject the row. */
export type RowAdmission = (size: number) => void;

export function rowTooLargeError(maxRowBytes: number): SqlError {
  return new SqlError(SQLITE_TOOBIG, `a result row is larger than ${maxRowBytes} bytes`, -1, 'rowTooLarge');
}

/** Throws SqlError if the texts and blobs of the current row alone exceed `maxRowBytes`. Does not expand a `zeroblob`. */
export function checkRowSize(
  statement: SqlStatement,
  maxRowBytes: number,
  sizes: EncodedSizes,
  admit?: RowAdmission,
): void {
  const { pointer, connection, columnCount } = statement;
  const { exports, heap } = connection.sqlite;
  const textColumns: number[] = [];
  let textBytes = 0;
  let rowBytes = 0;
  for (let column = 0; column < columnCount; column++) {
    const type = exports.sqlite3_column_type(pointer, column);
    if (type === TYPE_BLOB) {
      rowBytes += sizes.ofBlob(exports.sqlite3_column_bytes(pointer, column));
    } else if (type === TYPE_TEXT) {
      textColumns.push(column);
      textBytes += exports.sqlite3_column_bytes(pointer, column);
    }
  }
  // Scan the texts only if their content decides.
  if (admit === undefined && rowBytes + textBytes * sizes.maxTextExpansion <= maxRowBytes) return;
  for (const column of textColumns) {
    if (rowBytes > maxRowBytes) break;
    const text = exports.sqlite3_column_text(pointer, column);
    if (text === 0) throw connection.error(SQLITE_NOMEM);
    const size = exports.sqlite3_column_bytes(pointer, column);
    rowBytes += sizes.ofText(heap.bytes.subarray(text, text + size));
  }
  if (rowBytes > maxRowBytes) throw rowTooLargeError(maxRowBytes);
  admit?.(rowBytes);
}
