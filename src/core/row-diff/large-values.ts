/**
 * Leaves the large values of a row in their overflow pages, so that the memory for a row does not depend on its size. This
 * applies only to views that have a `stream`.
 */

import { ByteWriter } from '../../base/lib/bytes.ts';
import { readUint32 } from '../pages/index.ts';
import { endOfVarint, isSameRange, varint, type Cell, type BtreeFile } from './file.ts';
import { FIRST_BLOB_TYPE, sizeOfField } from './record.ts';
import { MalformedPageError, type PageStream, type Pausable } from './view.ts';

/** In a row above this size, values above `LARGE_VALUE_BYTES` are left in their pages and read on demand. */
export const LARGE_ROW_BYTES: number = 1024 * 1024;
const LARGE_VALUE_BYTES = 16 * 1024;
/** SQLite's limit for the header of a record. */
const MAX_HEADER_BYTES = 98_307;

/** Reads a cell's payload sequentially across its overflow pages. It holds only page numbers, never page content. */
class PayloadReader {
  readonly #file: BtreeFile;
  readonly #stream: PageStream;
  #page: number;
  #offset: number;
  #end: number;
  /** The overflow page that follows `#page`. */
  #nextPage: number;

  constructor(file: BtreeFile, stream: PageStream, page: number, at: number, end: number, next: number) {
    this.#file = file;
    this.#stream = stream;
    this.#page = page;
    this.#offset = at;
    this.#end = end;
    this.#nextPage = next;
  }

  copy(): PayloadReader {
    return new PayloadReader(this.#file, this.#stream, this.#page, this.#offset, this.#end, this.#nextPage);
  }

  /** Returns up to `maxBytes` from one page. They are valid until the stream reads another page. */
  take(maxBytes: number): Uint8Array {
    const isNext = this.#offset === this.#end;
    const { view, usableBytes } = this.#file;
    if (isNext && (this.#nextPage < 1 || this.#nextPage > view.size))
      throw new MalformedPageError(this.#page, 'an overflow chain ends too early');
    const bytes = this.#stream.page(isNext ? this.#nextPage : this.#page);
    if (isNext)
      [this.#page, this.#offset, this.#end, this.#nextPage] = [this.#nextPage, 4, usableBytes, readUint32(bytes, 0)];
    const start = this.#offset;
    this.#offset = Math.min(this.#end, start + maxBytes);
    return bytes.subarray(start, this.#offset);
  }

  /** Passes the next `size` bytes to `visit`, page by page. Returns false as soon as `visit` does. */
  *scan(size: number, visit: (bytes: Uint8Array) => boolean | void): Pausable<boolean> {
    for (let rest = size; rest > 0;) {
      while (!this.#stream.mayRead()) yield;
      const bytes = this.take(rest);
      rest -= bytes.length;
      if (visit(bytes) === false) return false;
    }
    return true;
  }
}

/** Creates a decoder that, like `decodeUtf8`, keeps a byte order mark and replaces invalid sequences. */
const newDecoder = (): InstanceType<typeof TextDecoder> => new TextDecoder('utf-8', { ignoreBOM: true });

const encoder = new TextEncoder();
/** A buffer large enough for the text of the largest page, even if every byte becomes a 3-byte replacement character. */
const scratch = new Uint8Array(3 * 65_536);
const encodedBytes = (text: string): number => encoder.encodeInto(text, scratch).written;

/** A text or blob that is read lazily from its pages. The database version must stay readable while the value is in use. */
export class LargeValue {
  readonly isText: boolean;
  /** The size in bytes. For text, this is the UTF-8 size after invalid sequences are replaced. */
  length = 0;
  hasNul = false;
  readonly #start: PayloadReader;
  readonly #storedBytes: number;

  private constructor(start: PayloadReader, storedBytes: number, isText: boolean) {
    this.#start = start;
    this.#storedBytes = storedBytes;
    this.isText = isText;
  }

  /** Creates a value at the position of `reader`, and advances `reader` past it. */
  static *read(reader: PayloadReader, size: number, isText: boolean): Pausable<LargeValue> {
    const value = new LargeValue(reader.copy(), size, isText);
    const decoder = newDecoder();
    yield* reader.scan(size, bytes => {
      value.length += isText ? encodedBytes(decoder.decode(bytes, { stream: true })) : bytes.length;
      value.hasNul ||= isText && bytes.includes(0);
    });
    value.length += encodedBytes(decoder.decode());
    return value;
  }

  /** Compares the stored bytes of two values. `other` must use a different `PageStream`. */
  *equals(other: LargeValue): Pausable<boolean> {
    if (other.isText !== this.isText || other.#storedBytes !== this.#storedBytes) return false;
    const theirs = other.#start.copy();
    return yield* this.#start.copy().scan(this.#storedBytes, bytes => {
      for (let done = 0; done < bytes.length;) {
        const part = theirs.take(bytes.length - done);
        if (!isSameRange(bytes, done, part, 0, part.length)) return false;
        done += part.length;
      }
      return true;
    });
  }

  /** Yields the value in slices of `size` stored bytes, as strings if it is text. Throws if a page is unreadable. */
  *slices(size: number): Generator<string | Uint8Array, void> {
    const reader = this.#start.copy();
    const decoder = this.isText ? newDecoder() : undefined;
    let slice: Uint8Array | undefined;
    for (let rest = this.#storedBytes; rest > 0; rest -= size) {
      if (slice === undefined || decoder === undefined || rest < size) slice = new Uint8Array(Math.min(size, rest));
      for (let done = 0; done < slice.length;) {
        const bytes = reader.take(slice.length - done);
        slice.set(bytes, done);
        done += bytes.length;
      }
      yield decoder?.decode(slice, { stream: rest > size }) ?? slice;
    }
  }
}

export interface SplitRecord {
  /** The record, with NULL in place of each large value. */
  readonly record: Uint8Array;
  /** The large values, by field index. */
  readonly large: Map<number, LargeValue>;
}

/** Reads a cell's payload, except for its large values. The fields listed in `key` are read regardless of size. */
export function* splitRecord(
  file: BtreeFile,
  stream: PageStream,
  { page, payloadStart, payloadEnd, payloadBytes, overflow }: Cell,
  key: readonly (number | undefined)[],
): Pausable<SplitRecord> {
  const invalid = (): Error => new MalformedPageError(page.number, 'a record is invalid');
  const reader = new PayloadReader(file, stream, page.number, payloadStart, payloadEnd, overflow);
  const typesStart = endOfVarint(page.bytes, payloadStart) - payloadStart;
  const headerBytes = varint(page.bytes, payloadStart, payloadStart + typesStart);
  if (headerBytes < typesStart || headerBytes > MAX_HEADER_BYTES) throw invalid();
  const record = new ByteWriter(1024);
  const append = (bytes: Uint8Array): void => record.raw(bytes);
  yield* reader.scan(headerBytes, append);
  const large = new Map<number, LargeValue>();
  for (let field = 0, at = typesStart, rest = payloadBytes - headerBytes; at < headerBytes; field++) {
    const end = endOfVarint(record.bytes, at);
    const type = varint(record.bytes, at, end);
    const size = sizeOfField(type);
    if (size === undefined || size > rest || end > headerBytes) throw invalid();
    if (type < FIRST_BLOB_TYPE || size <= LARGE_VALUE_BYTES || key.includes(field)) yield* reader.scan(size, append);
    else {
      large.set(field, yield* LargeValue.read(reader, size, type % 2 === 1));
      // Replace the serial type with 0 (NULL), padded so that the header keeps its size.
      record.bytes.fill(0x80, at, end - 1)[end - 1] = 0;
    }
    rest -= size;
    at = end;
  }
  return { record: record.written(), large };
}
