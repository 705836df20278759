/** Decodes ROWS messages (wire spec sections 2.4, 4.4). This is the client's hot path, so it allocates only the rows and their values. */

import { DecodeError, WORD_SIZE, pad8 } from '../../base/lib/bytes.ts';
import {
  declaredKind,
  declaredKindOf,
  rowHeaderSize,
  rowsMarker,
  STORED_ROWS_SCHEMA,
  valueType,
  type DeclaredKind,
  type Frame,
} from '../../protocol/wire/index.ts';
import { isDateType, parseDate, numberToEpochMs } from './dates.ts';
import type { Blobs, Column, Integers, Value } from '../types.ts';

/** The caller's options for rows, with the defaults filled in. */
export interface RowFormat {
  readonly asArrays: boolean;
  readonly integers: Integers;
  readonly dates: boolean;
  readonly blobs: Blobs;
  /** Whether 0 and 1 in BOOLEAN columns are booleans. Other integers stay, because saving `true` would replace them with 1. */
  readonly booleans: boolean | BooleanFilter;
  /** With `integers: 'number'`, whether a value beyond 2^53 is returned as a bigint. Otherwise it throws. */
  readonly largeAsBigint?: boolean;
}

/** Returns whether an integer in a BOOLEAN column becomes a boolean. */
export type BooleanFilter = (column: number, stored: bigint) => boolean;

/** A key in query options, whose value is a `BooleanFilter`. */
export const BOOLEAN_FILTER: unique symbol = Symbol('boolean filter');
/** A key in query options that sets `largeAsBigint`, if the client's own option is `integers: 'bigint'`. */
export const LARGE_AS_BIGINT: unique symbol = Symbol('large as bigint');
/** A key in query options that makes BOOLEAN columns return their stored integers instead of booleans. */
export const AS_STORED: unique symbol = Symbol('as stored');
/** Query options for rows as arrays of stored values, ignoring declared column types. */
export const STORED_ROW_OPTIONS = { rows: 'array', [AS_STORED]: true } as { readonly rows: 'array' };

/** The columns of a result. They are cached, because each message and usually the next result repeat them. */
export interface RowShape {
  readonly columns: readonly Column[];
  readonly names: readonly string[];
  /** The bytes that describe the columns at the beginning of each message with this `schema`. */
  readonly preamble: Uint8Array;
  readonly schema: number;
  /** How each column's declared type converts its stored values; undefined if no column needs a conversion. */
  readonly declaredKinds: readonly DeclaredKind[] | undefined;
  /** Whether a column is named `__proto__`. A plain assignment would set the prototype of the row. */
  readonly hasProtoColumn: boolean;
}

/** The upper 32 bits of `Number.MAX_SAFE_INTEGER`. */
const MAX_SAFE_HIGH_BITS = 0x1fffff;
const TWO_POW_32 = 4294967296;
/** Up to this string length, a loop finds the terminator faster than `indexOf`. */
const SHORT_TEXT_LENGTH = 64;

/** A pseudo-type for a FLOAT in a date column. It never appears on the wire. */
const FLOAT_DATE = 16;

/** Decodes messages in sequence: `beginMessage` starts a message, and `nextRow` returns its rows. */
export class RowDecoder {
  readonly #format: RowFormat;
  #shape: RowShape | undefined;
  #bytes: Buffer = EMPTY_BUFFER;
  #position = 0;
  #end = 0;
  isLastMessage = false;

  /** `shape` describes the statement's previous result, which probably had the same columns. */
  constructor(format: RowFormat, shape: RowShape | undefined) {
    this.#format = format;
    this.#shape = shape;
  }

  get shape(): RowShape | undefined {
    return this.#shape;
  }

  /** Starts decoding a message. Throws DecodeError. */
  beginMessage({ schema, body }: Frame): void {
    const bytes = Buffer.isBuffer(body) ? body : Buffer.from(body.buffer, body.byteOffset, body.length);
    const end = bytes.length - WORD_SIZE;
    if (end < WORD_SIZE) throw new DecodeError('truncated rows', 0);
    const marker = bytes[end]!;
    if (marker !== rowsMarker.done && marker !== rowsMarker.part)
      throw new DecodeError('the rows have no end marker', end);
    for (let i = end + 1; i < bytes.length; i++) {
      if (bytes[i] !== marker) throw new DecodeError('the rows have no end marker', end);
    }
    let shape = this.#shape;
    if (shape === undefined || shape.schema !== schema || !startsWith(bytes, shape.preamble))
      shape = this.#shape = readShape(bytes, end, schema);
    this.#bytes = bytes;
    this.#position = shape.preamble.length;
    this.#end = end;
    this.isLastMessage = marker === rowsMarker.done;
  }

  /** Returns the message's next row, or undefined at its end. Throws DecodeError, or RangeError if the format cannot hold a value. */
  nextRow(): unknown {
    if (this.#position === this.#end) return undefined;
    const { names, declaredKinds, hasProtoColumn } = this.#shape!;
    const count = names.length;
    const header = this.#position;
    this.#position += rowHeaderSize(count);
    if (count === 0 || this.#position > this.#end) throw new DecodeError('truncated row header', header);
    const bytes = this.#bytes;
    if (this.#format.asArrays) {
      const row: Value[] = [];
      for (let i = 0; i < count; i++) {
        const type = (bytes[header + (i >> 1)]! >> ((i & 1) << 2)) & 15;
        row.push(this.#readValue(declaredKinds === undefined ? type : this.#effectiveType(type, declaredKinds[i]!), i));
      }
      return row;
    }
    const row: Record<string, Value> = {};
    for (let i = 0; i < count; i++) {
      const type = (bytes[header + (i >> 1)]! >> ((i & 1) << 2)) & 15;
      const value = this.#readValue(
        declaredKinds === undefined ? type : this.#effectiveType(type, declaredKinds[i]!),
        i,
      );
      if (hasProtoColumn) defineColumn(row, names[i]!, value);
      else row[names[i]!] = value;
    }
    return row;
  }

  /** Returns the type to decode a stored value as, which differs in columns that are declared BOOLEAN or as a date. */
  #effectiveType(type: number, kind: DeclaredKind): number {
    if (kind === declaredKind.boolean) return type === valueType.integer ? valueType.boolean : type;
    if (kind !== declaredKind.date || !this.#format.dates) return type;
    if (type === valueType.integer) return valueType.unixtime;
    if (type === valueType.float) return FLOAT_DATE;
    return type === valueType.text ? valueType.iso8601 : type;
  }

  #readValue(type: number, column: number): Value {
    const start = this.#position;
    const bytes = this.#bytes;
    switch (type) {
      case valueType.integer:
        this.#consume(start, WORD_SIZE);
        return this.#readInteger(start, column);
      case valueType.float:
        this.#consume(start, WORD_SIZE);
        return bytes.readDoubleLE(start);
      case valueType.text:
        return this.#readText(start);
      case valueType.countedText: {
        const { from, length } = this.#readLengthPrefixed(start);
        const text = bytes.toString('utf8', from, from + length);
        const isDate = this.#format.dates && this.#shape!.declaredKinds?.[column] === declaredKind.date;
        return isDate ? this.#toDate(NaN, column, JSON.stringify(text)) : text;
      }
      case valueType.blob: {
        const { from, length } = this.#readLengthPrefixed(start);
        if (this.#format.blobs === 'base64') return bytes.toString('base64', from, from + length);
        // Copy the bytes: a view would keep the whole message in memory. `slice` would zero the copy first.
        return new Uint8Array(new Uint8Array(bytes.buffer, bytes.byteOffset + from, length));
      }
      case valueType.null:
        this.#consume(start, WORD_SIZE);
        return null;
      case valueType.boolean:
        this.#consume(start, WORD_SIZE);
        if (!this.#isBoolean(start, column)) return this.#readInteger(start, column);
        return bytes.readUInt32LE(start) !== 0 || bytes.readUInt32LE(start + 4) !== 0;
      case valueType.unixtime: {
        this.#consume(start, WORD_SIZE);
        if (!this.#format.dates) return this.#readInteger(start, column);
        const value = bytes.readBigInt64LE(start);
        return this.#toDate(numberToEpochMs(Number(value)), column, String(value));
      }
      case FLOAT_DATE: {
        this.#consume(start, WORD_SIZE);
        const value = bytes.readDoubleLE(start);
        return this.#toDate(numberToEpochMs(value), column, String(value));
      }
      case valueType.iso8601: {
        const text = this.#readText(start);
        if (text === '') return null;
        return this.#format.dates ? this.#toDate(parseDate(text), column, JSON.stringify(text)) : text;
      }
      default:
        throw new DecodeError(`unknown value type ${type}`, start);
    }
  }

  /** Consumes a length-prefixed value. */
  #readLengthPrefixed(start: number): { from: number; length: number } {
    const bytes = this.#bytes;
    this.#consume(start, WORD_SIZE);
    const length = bytes.readUInt32LE(start) + bytes.readUInt32LE(start + 4) * TWO_POW_32;
    const from = start + WORD_SIZE;
    this.#consume(from, pad8(length));
    return { from, length };
  }

  #consume(start: number, size: number): void {
    if (size > this.#end - start) throw new DecodeError('truncated value', start);
    this.#position = start + size;
  }

  #isBoolean(start: number, column: number): boolean {
    const { booleans } = this.#format;
    const bytes = this.#bytes;
    if (typeof booleans === 'function') return booleans(column, bytes.readBigInt64LE(start));
    return booleans && bytes.readUInt32LE(start) <= 1 && bytes.readUInt32LE(start + 4) === 0;
  }

  #readInteger(start: number, column: number): number | bigint | string {
    const { integers } = this.#format;
    if (integers === 'number') return this.#readNumber(start, column);
    const value = this.#bytes.readBigInt64LE(start);
    return integers === 'bigint' ? value : String(value);
  }

  #readNumber(start: number, column: number): number | bigint {
    const bytes = this.#bytes;
    const high = bytes.readInt32LE(start + 4);
    const low = bytes.readUInt32LE(start);
    if (
      high > MAX_SAFE_HIGH_BITS ||
      high < -MAX_SAFE_HIGH_BITS - 1 ||
      (high === -MAX_SAFE_HIGH_BITS - 1 && low === 0)
    ) {
      if (this.#format.largeAsBigint === true) return bytes.readBigInt64LE(start);
      const name = this.#shape!.names[column];
      throw new RangeError(
        `column "${name}" holds ${bytes.readBigInt64LE(start)}, which a JavaScript number cannot represent ` +
          "exactly: use { integers: 'bigint' } or 'string'",
      );
    }
    return high * TWO_POW_32 + low;
  }

  #toDate(ms: number, column: number, stored: string): Date {
    const date = new Date(ms);
    if (!Number.isNaN(date.getTime())) return date;
    const name = this.#shape!.names[column];
    throw new RangeError(`column "${name}" holds ${stored}, which is not a date: use { dates: 'stored' }`);
  }

  #readText(start: number): string {
    const bytes = this.#bytes;
    const limit = Math.min(start + SHORT_TEXT_LENGTH, this.#end);
    let stop = start;
    while (stop < limit && bytes[stop] !== 0) stop++;
    if (stop === limit) {
      stop = bytes.indexOf(0, stop);
      if (stop === -1 || stop >= this.#end) throw new DecodeError('unterminated string', start);
    }
    this.#consume(start, pad8(stop - start + 1));
    return bytes.toString('utf8', start, stop);
  }
}

const EMPTY_BUFFER = Buffer.alloc(0);

function startsWith(bytes: Buffer, preamble: Uint8Array): boolean {
  const { length } = preamble;
  if (bytes.length < length) return false;
  for (let i = 0; i < length; i++) if (bytes[i] !== preamble[i]) return false;
  return true;
}

function readShape(bytes: Buffer, end: number, schema: number): RowShape {
  if (schema > STORED_ROWS_SCHEMA) throw new DecodeError(`unknown row schema ${schema}`, 0);
  const count = bytes.readUInt32LE(0) + bytes.readUInt32LE(4) * TWO_POW_32;
  let position = WORD_SIZE;
  const readTexts = (): string[] => {
    const texts: string[] = [];
    while (texts.length < count) {
      const stop = bytes.indexOf(0, position);
      if (stop === -1 || stop >= end) throw new DecodeError('unterminated column name', position);
      texts.push(bytes.toString('utf8', position, stop));
      position += pad8(stop - position + 1);
      if (position > end) throw new DecodeError('truncated column name', position);
    }
    return texts;
  };
  const names = readTexts();
  const types = schema === STORED_ROWS_SCHEMA ? readTexts().map(type => (type === '' ? undefined : type)) : [];
  const kinds = types.map(type => (isDateType(type) ? declaredKind.date : declaredKindOf(type)));
  return {
    columns: names.map((name, column) => ({ name, declaredType: types[column] })),
    names,
    preamble: Buffer.from(bytes.subarray(0, position)),
    schema,
    declaredKinds: kinds.some(kind => kind !== declaredKind.other) ? kinds : undefined,
    hasProtoColumn: names.includes('__proto__'),
  };
}

function defineColumn(row: Record<string, Value>, name: string, value: Value): void {
  Object.defineProperty(row, name, { value, enumerable: true, configurable: true, writable: true });
}
