/**
 * Parameter tuples: the values at the end of EXEC, QUERY, EXEC_SQL and QUERY_SQL (wire spec sections 2.3 and 2.6). They are
 * decoded in two steps, because a server handles their errors differently. The count and types are decoded with the other fields,
 * and an error there closes the connection. The values are decoded when they are bound, and an error there causes a FAILURE
 * response. A tuple is a view of the message and copies nothing.
 */

import { assert } from '../../base/lib/assert.ts';
import { DecodeError, type ByteReader, WORD_SIZE, ByteWriter, pad8 } from '../../base/lib/bytes.ts';
import { valueType } from './codes.ts';
import { ValueCursor, type WireValue, writeValue } from './values.ts';

/** A client cannot send UNIXTIME as a parameter. */
export type ParameterValue = Exclude<WireValue, { readonly type: typeof valueType.unixtime }>;

/** The maximum number of parameters in message schema 0, the only schema that dqlite 1.11.1 supports. */
const MAX_SCHEMA_0_COUNT = 255;

/** The count or the types of a tuple do not fit into the message. */
export class ParameterHeaderError extends DecodeError {}

/** The count has 1 byte in schema 0 and 4 bytes in schema 1. */
function countFieldSize(schema: number): number {
  return schema === 0 ? 1 : 4;
}

export class ParameterTuple {
  /** The bytes that contain the tuple, from `start` on. */
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly schema: number;
  readonly count: number;

  private constructor(bytes: Uint8Array, start: number, schema: number, count: number) {
    this.bytes = bytes;
    this.start = start;
    this.schema = schema;
    this.count = count;
  }

  /** Decodes the rest of `reader` as a tuple. Throws `ParameterHeaderError`. */
  static decode(reader: ByteReader, schema: number): ParameterTuple {
    const start = reader.offset;
    const size = reader.remaining;
    // Without parameters the message has no tuple at all.
    if (size === 0) return new ParameterTuple(reader.bytes, start, schema, 0);
    if (size < WORD_SIZE) throw new ParameterHeaderError('truncated parameter header', start);
    const count = schema === 0 ? reader.uint8('parameter count') : reader.uint32('parameter count');
    if (pad8(countFieldSize(schema) + count) > size) {
      throw new ParameterHeaderError(`${count} parameters do not fit in ${size} bytes`, start);
    }
    return new ParameterTuple(reader.bytes, start, schema, count);
  }

  /** Encodes values in schema 0, or in schema 1 if there are too many. Throws `DqliteError` USAGE if a string contains NUL. */
  static of(
    values: readonly ParameterValue[],
    schema: number = values.length <= MAX_SCHEMA_0_COUNT ? 0 : 1,
  ): ParameterTuple {
    assert(schema === 1 || values.length <= MAX_SCHEMA_0_COUNT, 'schema 0 has at most 255 parameters');
    const writer = new ByteWriter();
    if (values.length > 0) {
      if (schema === 0) writer.uint8(values.length);
      else writer.uint32(values.length);
      for (const { type } of values) writer.uint8(type);
      writer.padFrom(0);
      for (const value of values) writeValue(writer, value);
    }
    return new ParameterTuple(writer.written(), 0, schema, values.length);
  }

  /** The offset of the types in `bytes`. Each has one byte. */
  get typesOffset(): number {
    return this.start + countFieldSize(this.schema);
  }

  /** The offset of the first value in `bytes`. */
  get valuesOffset(): number {
    return this.start + (this.count === 0 ? 0 : pad8(countFieldSize(this.schema) + this.count));
  }

  /** Returns a tuple that stays valid after the message is released. */
  copy(): ParameterTuple {
    return new ParameterTuple(this.bytes.slice(this.start), 0, this.schema, this.count);
  }

  encode(writer: ByteWriter): void {
    assert(this.start % WORD_SIZE === 0, 'a parameter tuple starts at a word');
    writer.raw(this.bytes.subarray(this.start));
  }
}

/** A cursor on the values of a tuple. */
export class ParameterCursor extends ValueCursor {
  #typeOffset: number;
  readonly #typesEnd: number;

  constructor(tuple: ParameterTuple) {
    super(tuple.bytes, tuple.valuesOffset, tuple.bytes.length);
    this.#typeOffset = tuple.typesOffset;
    this.#typesEnd = tuple.typesOffset + tuple.count;
  }

  get remaining(): number {
    return this.#typesEnd - this.#typeOffset;
  }

  /**
   * Moves to the next value. Returns false after the last one. Throws `DecodeError` if the value is incomplete or its
   * type is not allowed for parameters.
   */
  next(): boolean {
    if (this.#typeOffset === this.#typesEnd) return false;
    const type = this.bytes[this.#typeOffset] as number;
    if (type === valueType.unixtime) throw new DecodeError('unsupported UNIXTIME parameter', this.#typeOffset);
    this.advanceToValue(type);
    this.#typeOffset++;
    return true;
  }
}
