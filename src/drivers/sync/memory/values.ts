/** Converts values between JavaScript and SQLite: parameters, columns, and function arguments and results. */

import { isBytes } from '../../../base/lib/bytes.ts';
import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import type { RawValue } from '../connection.ts';
import type { WasmInstance, Pointer } from '../../../core/sqlite/index.ts';

const INTEGER = 1;
const FLOAT = 2;
const TEXT = 3;
const BLOB = 4;
/** SQLITE_TRANSIENT, which makes SQLite copy the bytes before the call returns. */
const TRANSIENT = -1;
/** Up to this length, decoding a string byte by byte is faster than using Buffer. */
const MAX_SHORT_TEXT_BYTES = 24;

type SqliteApi = Pick<WasmInstance, 'exports' | 'heap'>;

/** Calls `work` with a temporary copy of `text` in SQLite's heap. */
export function withText<T>(sqlite: WasmInstance, text: string, work: (pointer: Pointer) => T): T {
  const pointer = sqlite.allocateText(text);
  try {
    return work(pointer);
  } finally {
    sqlite.exports.sqlite3_free(pointer);
  }
}

/** Decodes a string in SQLite's heap. Replaces invalid UTF-8 with U+FFFD, as Node.js does. */
function textAt({ heap }: SqliteApi, pointer: Pointer, size: number): string {
  const { bytes } = heap;
  if (size <= MAX_SHORT_TEXT_BYTES) {
    let text = '';
    let i = pointer;
    for (; i < pointer + size; i++) {
      const code = bytes[i]!;
      if (code > 0x7f) break;
      text += String.fromCharCode(code);
    }
    if (i === pointer + size) return text;
  }
  return Buffer.from(bytes.buffer, pointer, size).toString('utf8');
}

export function columnValue(source: SqliteApi, statement: Pointer, i: number, bigints: boolean): RawValue {
  const { exports: c } = source;
  switch (c.sqlite3_column_type(statement, i)) {
    case INTEGER: {
      if (bigints) return c.sqlite3_column_int64(statement, i);
      const number = c.sqlite3_column_double(statement, i);
      return Number.isSafeInteger(number) ? number : c.sqlite3_column_int64(statement, i);
    }
    case FLOAT:
      return c.sqlite3_column_double(statement, i);
    case TEXT: {
      const pointer = c.sqlite3_column_text(statement, i);
      return textAt(source, pointer, c.sqlite3_column_bytes(statement, i));
    }
    case BLOB: {
      const pointer = c.sqlite3_column_blob(statement, i);
      return source.heap.bytes.slice(pointer, pointer + c.sqlite3_column_bytes(statement, i));
    }
    default:
      return null;
  }
}

export function argumentValue(source: WasmInstance, value: Pointer, bigints: boolean): RawValue {
  const { exports: c } = source;
  switch (c.sqlite3_value_type(value)) {
    case INTEGER: {
      if (bigints) return c.sqlite3_value_int64(value);
      const number = c.sqlite3_value_double(value);
      return Number.isSafeInteger(number) ? number : c.sqlite3_value_int64(value);
    }
    case FLOAT:
      return c.sqlite3_value_double(value);
    case TEXT: {
      const pointer = c.sqlite3_value_text(value);
      return textAt(source, pointer, c.sqlite3_value_bytes(value));
    }
    case BLOB: {
      const pointer = c.sqlite3_value_blob(value);
      return source.heap.bytes.slice(pointer, pointer + c.sqlite3_value_bytes(value));
    }
    default:
      return null;
  }
}

/** Binds a value and returns SQLite's result code. Numbers are always REAL, as in better-sqlite3 and node:sqlite. */
export function bindValue({ exports: c, heap }: SqliteApi, statement: Pointer, index: number, value: RawValue): number {
  if (value === null) return c.sqlite3_bind_null(statement, index);
  if (typeof value === 'number') return c.sqlite3_bind_double(statement, index, value);
  if (typeof value === 'bigint') return c.sqlite3_bind_int64(statement, index, value);
  const isText = typeof value === 'string';
  const bytes = isText ? Buffer.from(value) : value;
  const pointer = c.sqlite3_malloc(Math.max(bytes.length, 1));
  if (pointer === 0) return SQLITE_NOMEM;
  heap.bytes.set(bytes, pointer);
  const bind = isText ? c.sqlite3_bind_text : c.sqlite3_bind_blob;
  const code = bind(statement, index, pointer, bytes.length, TRANSIENT);
  c.sqlite3_free(pointer);
  return code;
}

/** Sets a function's result. If SQLite cannot store the value, throws an error that begins with `errorPrefix`. */
export function setResult(sqlite: WasmInstance, context: Pointer, value: unknown, errorPrefix: string): void {
  const { exports: c } = sqlite;
  if (value === null || value === undefined) return c.sqlite3_result_null(context);
  if (typeof value === 'number') return c.sqlite3_result_double(context, value);
  if (typeof value === 'bigint') {
    if (BigInt.asIntN(64, value) !== value)
      throw new RangeError(`${errorPrefix} a bigint that does not fit in 64 bits`);
    return c.sqlite3_result_int64(context, value);
  }
  const isText = typeof value === 'string';
  if (!isText && !isBytes(value)) throw new TypeError(`${errorPrefix} an invalid value`);
  const bytes = isText ? Buffer.from(value) : value;
  const pointer = sqlite.allocateBytes(bytes);
  (isText ? c.sqlite3_result_text : c.sqlite3_result_blob)(context, pointer, bytes.length, TRANSIENT);
  c.sqlite3_free(pointer);
}
