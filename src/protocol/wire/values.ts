/**
 * Values in parameters and rows (wire spec sections 2.1 and 2.2). `ValueCursor` iterates over encoded values without
 * allocating, so that a server can copy them directly into SQLite's memory.
 */

import { unreachable } from '../../base/lib/assert.ts';
import {
  DecodeError,
  WORD_SIZE,
  type ByteWriter,
  decodeUtf8,
  encodeUtf8,
  pad8,
  textLength,
  uint32At,
  viewOf,
} from '../../base/lib/bytes.ts';
import { type ValueType, valueType } from './codes.ts';
import { writeText } from './text.ts';

/** A value as a JavaScript object. In a date column, SQL NULL has the type ISO8601 and the value `null`. */
export type WireValue =
  | { readonly type: typeof valueType.integer; readonly value: bigint }
  | { readonly type: typeof valueType.float; readonly value: number }
  | { readonly type: typeof valueType.text; readonly value: string }
  | { readonly type: typeof valueType.countedText; readonly value: string }
  | { readonly type: typeof valueType.blob; readonly value: Uint8Array }
  | { readonly type: typeof valueType.null; readonly value: null }
  | { readonly type: typeof valueType.unixtime; readonly value: bigint }
  | { readonly type: typeof valueType.iso8601; readonly value: string | null }
  | { readonly type: typeof valueType.boolean; readonly value: boolean };

/** Writes a blob: its length, its bytes, and padding. */
export function writeBlob(writer: ByteWriter, bytes: Uint8Array): void {
  writer.safeUint64(bytes.length);
  const start = writer.offset;
  writer.raw(bytes);
  writer.padFrom(start);
}

/** Throws `DqliteError` USAGE if a string contains NUL. */
export function writeValue(writer: ByteWriter, { type, value }: WireValue): void {
  switch (type) {
    case valueType.integer:
    case valueType.unixtime:
      return writer.int64(value);
    case valueType.float:
      return writer.double(value);
    case valueType.text:
    case valueType.iso8601:
      return writeText(writer, encodeUtf8(value ?? ''));
    case valueType.countedText:
      return writeBlob(writer, encodeUtf8(value));
    case valueType.blob:
      return writeBlob(writer, value);
    case valueType.null:
      return writer.safeUint64(0);
    case valueType.boolean:
      return writer.safeUint64(value ? 1 : 0);
    default:
      return unreachable(type);
  }
}

/**
 * A cursor on a sequence of encoded values. `type` is the type of the current value. Its payload is `bytes[offset,
 * offset + length)`, without the NUL at the end of TEXT and without the length word of BLOB. The methods that return a
 * value do not check `type`.
 */
export class ValueCursor {
  readonly bytes: Uint8Array;
  type: ValueType = valueType.null;
  offset = 0;
  length = 0;
  /** The offset of the next value. */
  protected position: number;
  /** The offset after the last value. */
  protected readonly end: number;
  /** Created lazily, because a server does not need a DataView for most values. */
  #view: DataView | undefined = undefined;

  constructor(bytes: Uint8Array, position: number, end: number) {
    this.bytes = bytes;
    this.position = position;
    this.end = end;
  }

  /** Moves to the next value, which has this type. */
  protected advanceToValue(type: number): void {
    const start = this.position;
    switch (type) {
      case valueType.integer:
      case valueType.float:
      case valueType.null:
      case valueType.unixtime:
      case valueType.boolean:
        this.#setCurrentValue(start, WORD_SIZE, WORD_SIZE);
        break;
      case valueType.text:
      case valueType.iso8601: {
        const length = textLength(this.bytes, start, this.end);
        if (length < 0) throw new DecodeError('unterminated text value', start);
        this.#setCurrentValue(start, length, pad8(length + 1));
        break;
      }
      case valueType.countedText:
      case valueType.blob: {
        if (this.end - start < WORD_SIZE) throw new DecodeError('truncated value', start);
        const length = uint32At(this.bytes, start) + uint32At(this.bytes, start + 4) * 2 ** 32;
        this.#setCurrentValue(start + WORD_SIZE, length, pad8(length));
        break;
      }
      default:
        throw new DecodeError(`unknown value type ${type}`, start);
    }
    this.type = type;
  }

  #setCurrentValue(offset: number, length: number, size: number): void {
    if (size > this.end - offset) throw new DecodeError('truncated value', offset);
    this.offset = offset;
    this.length = length;
    this.position = offset + size;
  }

  /** Returns an INTEGER or UNIXTIME. */
  int64(): bigint {
    return this.#dataView().getBigInt64(this.offset, true);
  }

  /** Returns a FLOAT. */
  double(): number {
    return this.#dataView().getFloat64(this.offset, true);
  }

  /** Returns a BOOLEAN, which is false only if the word is 0. */
  boolean(): boolean {
    return uint32At(this.bytes, this.offset) !== 0 || uint32At(this.bytes, this.offset + 4) !== 0;
  }

  /** Returns the payload as a view. */
  payload(): Uint8Array {
    return this.bytes.subarray(this.offset, this.offset + this.length);
  }

  /** Returns a TEXT, counted text or ISO8601 value as a string. */
  text(): string {
    return decodeUtf8(this.payload());
  }

  /** Returns a value of any type as an object. */
  value(): WireValue {
    const type = this.type;
    switch (type) {
      case valueType.integer:
      case valueType.unixtime:
        return { type, value: this.int64() };
      case valueType.float:
        return { type, value: this.double() };
      case valueType.text:
      case valueType.countedText:
        return { type, value: this.text() };
      case valueType.iso8601:
        return { type, value: this.length === 0 ? null : this.text() };
      case valueType.blob:
        // Copy with the constructor, because `slice` on a Node Buffer returns a view.
        return { type, value: new Uint8Array(this.payload()) };
      case valueType.null:
        return { type, value: null };
      case valueType.boolean:
        return { type, value: this.boolean() };
      default:
        return unreachable(type);
    }
  }

  #dataView(): DataView {
    this.#view ??= viewOf(this.bytes);
    return this.#view;
  }
}
