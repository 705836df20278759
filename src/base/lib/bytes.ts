/**
 * Reads and writes the little-endian encodings of dqlite, which are aligned to 8-byte words (wire spec section 2, raft
 * and disk spec section 0). For any input, each method of `ByteReader` returns a value or throws a `DecodeError` with the
 * offset. `ByteWriter` grows as needed, and pads with zeros.
 */

export const WORD_SIZE = 8;
export const MIB: number = 1024 * 1024;
/** The page size of every replicated database, as in C dqlite. */
export const PAGE_SIZE = 4096;

/** Like `instanceof Uint8Array`, but also true across realms, and while a test environment has replaced the class. */
export function isBytes(value: unknown): value is Uint8Array {
  return ArrayBuffer.isView(value) && (value as Uint8Array)[Symbol.toStringTag] === 'Uint8Array';
}

/** Rounds `size` up to a multiple of 8. */
export function pad8(size: number): number {
  return Math.ceil(size / 8) * 8;
}

/** Thrown for malformed input. `offset` counts from the start of the decoded buffer. */
export class DecodeError extends Error {
  override readonly name = 'DecodeError';
  readonly offset: number;

  constructor(message: string, offset: number) {
    super(`${message} at offset ${offset}`);
    this.offset = offset;
  }
}

// `ignoreBOM` keeps a byte order mark at the start of a string as a character.
const utf8Decoder = new TextDecoder('utf-8', { ignoreBOM: true });
const utf8Encoder = new TextEncoder();

export function encodeUtf8(text: string): Uint8Array {
  return utf8Encoder.encode(text);
}

export function decodeUtf8(bytes: Uint8Array): string {
  return utf8Decoder.decode(bytes);
}

const HEX_DIGITS = '0123456789abcdef';

export function encodeHex(bytes: Uint8Array): string {
  const digits = new Uint8Array(2 * bytes.length);
  for (const [position, byte] of bytes.entries()) {
    digits[2 * position] = HEX_DIGITS.charCodeAt(byte >> 4);
    digits[2 * position + 1] = HEX_DIGITS.charCodeAt(byte & 0xf);
  }
  return decodeUtf8(digits);
}

export function decodeHex(text: string): Uint8Array {
  return Uint8Array.from({ length: text.length / 2 }, (_, i) => Number.parseInt(text.slice(2 * i, 2 * i + 2), 16));
}

/** Returns the little-endian number in the four bytes at `offset`, which must exist. */
export function uint32At(bytes: Uint8Array, offset: number): number {
  return (bytes[offset]! | (bytes[offset + 1]! << 8) | (bytes[offset + 2]! << 16) | (bytes[offset + 3]! << 24)) >>> 0;
}

/** Returns the length of the NUL-terminated string at `offset`, or -1 if there is no NUL before `end`. */
export function textLength(bytes: Uint8Array, offset: number, end: number): number {
  const position = bytes.indexOf(0, offset);
  return position === -1 || position >= end ? -1 : position - offset;
}

/** Scratch space for decoding 64-bit values. Creating a DataView per message would cost more than reading a short message. */
const scratchWord = new DataView(new ArrayBuffer(WORD_SIZE));

export class ByteReader {
  readonly bytes: Uint8Array;
  readonly end: number;
  offset: number;

  constructor(bytes: Uint8Array, offset = 0, end: number = bytes.length) {
    this.bytes = bytes;
    this.offset = offset;
    this.end = end;
  }

  get remaining(): number {
    return this.end - this.offset;
  }

  /** Skips `size` bytes and returns the offset of the first. */
  skip(size: number, what: string): number {
    const start = this.offset;
    if (size > this.end - start) {
      throw new DecodeError(`${what}: expected ${size} bytes, but only ${this.end - start} remain`, start);
    }
    this.offset = start + size;
    return start;
  }

  uint8(what: string): number {
    return this.bytes[this.skip(1, what)]!;
  }

  uint16(what: string): number {
    const start = this.skip(2, what);
    return this.bytes[start]! | (this.bytes[start + 1]! << 8);
  }

  uint32(what: string): number {
    return uint32At(this.bytes, this.skip(4, what));
  }

  uint64(what: string): bigint {
    return this.#readWord(what).getBigUint64(0, true);
  }

  int64(what: string): bigint {
    return this.#readWord(what).getBigInt64(0, true);
  }

  /** Reads a 64-bit count, index or size, which must be a safe integer. */
  safeUint64(what: string): number {
    const start = this.skip(8, what);
    const value = uint32At(this.bytes, start) + uint32At(this.bytes, start + 4) * 4294967296;
    if (value > Number.MAX_SAFE_INTEGER) throw new DecodeError(`${what}: number too large`, start);
    return value;
  }

  /** Returns the next `size` bytes as a view. */
  slice(size: number, what: string): Uint8Array {
    const start = this.skip(size, what);
    return this.bytes.subarray(start, start + size);
  }

  /** Reads a NUL-terminated string that is padded to a word boundary. Returns the bytes before the NUL as a view. */
  textBytes(what: string): Uint8Array {
    const start = this.offset;
    const length = textLength(this.bytes, start, this.end);
    if (length < 0) throw new DecodeError(`${what}: unterminated string`, start);
    this.skip(pad8(length + 1), what);
    return this.bytes.subarray(start, start + length);
  }

  text(what: string): string {
    return decodeUtf8(this.textBytes(what));
  }

  #readWord(what: string): DataView {
    const start = this.skip(8, what);
    scratchWord.setUint32(0, uint32At(this.bytes, start), true);
    scratchWord.setUint32(4, uint32At(this.bytes, start + 4), true);
    return scratchWord;
  }
}

/** A writer that has grown beyond this size shrinks to it when it replaces its buffer. */
const MAX_REPLACEMENT_BYTES = 64 * 1024;

export class ByteWriter {
  bytes: Uint8Array;
  offset = 0;
  view: DataView;

  constructor(initialSize = 256) {
    this.bytes = new Uint8Array(initialSize);
    this.view = new DataView(this.bytes.buffer);
  }

  /** Makes room for `size` more bytes. Their content is undefined. */
  reserve(size: number): void {
    const needed = this.offset + size;
    if (needed <= this.bytes.length) return;
    const grown = new Uint8Array(Math.max(needed, this.bytes.length * 2));
    grown.set(this.bytes.subarray(0, this.offset));
    this.bytes = grown;
    this.view = new DataView(grown.buffer);
  }

  uint8(value: number): void {
    this.reserve(1);
    this.view.setUint8(this.offset, value);
    this.offset += 1;
  }

  uint16(value: number): void {
    this.reserve(2);
    this.view.setUint16(this.offset, value, true);
    this.offset += 2;
  }

  uint32(value: number): void {
    this.reserve(4);
    this.view.setUint32(this.offset, value, true);
    this.offset += 4;
  }

  uint64(value: bigint): void {
    this.reserve(8);
    this.view.setBigUint64(this.offset, value, true);
    this.offset += 8;
  }

  int64(value: bigint): void {
    this.reserve(8);
    this.view.setBigInt64(this.offset, value, true);
    this.offset += 8;
  }

  /** Writes 64 bits as two halves. */
  uint32Pair(low: number, high: number): void {
    this.reserve(8);
    this.view.setInt32(this.offset, low, true);
    this.view.setInt32(this.offset + 4, high, true);
    this.offset += 8;
  }

  /** Writes a non-negative safe integer as 64 bits. */
  safeUint64(value: number): void {
    this.uint32Pair(value >>> 0, Math.floor(value / 4294967296));
  }

  double(value: number): void {
    this.reserve(8);
    this.view.setFloat64(this.offset, value, true);
    this.offset += 8;
  }

  raw(bytes: Uint8Array): void {
    this.reserve(bytes.length);
    this.bytes.set(bytes, this.offset);
    this.offset += bytes.length;
  }

  zeros(count: number): void {
    this.reserve(count);
    if (count === 8) {
      // For one word, the most frequent case, this is faster than `fill`.
      this.view.setFloat64(this.offset, 0);
    } else {
      this.bytes.fill(0, this.offset, this.offset + count);
    }
    this.offset += count;
  }

  /** Writes zeros up to the next word boundary, counted from `start`. */
  padFrom(start: number): void {
    this.zeros(pad8(this.offset - start) - (this.offset - start));
  }

  /** Writes a string with its NUL and padding. The bytes must not contain a NUL. */
  textBytes(bytes: Uint8Array): void {
    const padded = pad8(bytes.length + 1);
    this.reserve(padded);
    this.bytes.set(bytes, this.offset);
    this.bytes.fill(0, this.offset + bytes.length, this.offset + padded);
    this.offset += padded;
  }

  /** Returns the written bytes as a view, which is valid until the next write or `clear`. */
  written(): Uint8Array {
    return this.bytes.subarray(0, this.offset);
  }

  copy(): Uint8Array {
    return this.bytes.slice(0, this.offset);
  }

  clear(): void {
    this.offset = 0;
  }

  /** Switches to a new buffer, because views of the old one are still in use. */
  replaceBuffer(): void {
    this.bytes = new Uint8Array(Math.min(this.bytes.length, MAX_REPLACEMENT_BYTES));
    this.view = new DataView(this.bytes.buffer);
    this.offset = 0;
  }
}

export const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

export function concatParts(parts: readonly Uint8Array[]): Uint8Array {
  const writer = new ByteWriter(parts.reduce((sum, { length }) => sum + length, 0));
  for (const part of parts) writer.raw(part);
  return writer.bytes;
}

/** Copies the bytes from `start` to `end` of `source` to offset `at` of `target`. Throws if it has no room for them. */
export type CopyBytes = (source: Uint8Array, start: number, end: number, target: Uint8Array, at: number) => void;
