/**
 * LZ4 frames for snapshot files (the LZ4 project's "Frame Format" and "Block Format"; raft and disk spec section 5.8).
 * The decoder reads what C dqlite writes. The writer does not compress: every LZ4 reader accepts a frame of stored
 * blocks, and writing it costs only a checksum.
 *
 * The content size must be present, because C dqlite requires it. Decoder and writer hold at most one block and 64 KiB.
 */

import { assert } from '../../base/lib/assert.ts';
import { DecodeError, ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { StreamSplitter } from './stream-splitter.ts';
import { XxHash32, xxhash32 } from './xxhash32.ts';

const MAGIC = 0x184d2204;
/** The size of magic, flags, block descriptor, content size and header checksum. */
const HEADER_SIZE = 15;
const UINT32_SIZE = 4;

/** Masks the two version bits and one reserved bit of the flags byte. */
const VERSION_MASK = 0xc2;
const VERSION = 0x40;
const FLAG_INDEPENDENT_BLOCKS = 0x20;
const FLAG_BLOCK_CHECKSUM = 0x10;
const FLAG_CONTENT_SIZE = 0x08;
const FLAG_CONTENT_CHECKSUM = 0x04;
const FLAG_DICTIONARY_ID = 0x01;

/** This bit in the size of a block means that the block is not compressed. */
const UNCOMPRESSED_BIT = 0x80000000;
/** The valid block size codes. A code means a maximum of 4 ** (code + 4) bytes, and is stored in the upper 4 bits. */
const BLOCK_SIZE_CODES: readonly number[] = [4, 5, 6, 7];
/** The maximum distance of an LZ4 match. */
const HISTORY_SIZE = 65536;
const MIN_MATCH_SIZE = 4;
/** Copies shorter than this use a loop, which is faster than a native copy. */
const NATIVE_COPY_MIN_SIZE = 32;

/** The code for blocks of 64 KiB, which the writer uses. */
const STORED_BLOCK_CODE = 4;
const STORED_BLOCK_SIZE = 65536;

const TRUNCATED_LENGTH_ERROR = 'truncated length';
const SIZE_LIMIT_ERROR = 'content exceeds the size limit';

/** Returns whether a file that starts with these bytes is an LZ4 frame. */
export function isLz4Frame(bytes: Uint8Array): boolean {
  return bytes.length >= UINT32_SIZE && new ByteReader(bytes).uint32('magic') === MAGIC;
}

/** Returns the content size from the beginning of a frame. Throws DecodeError. */
export function lz4ContentSize(bytes: Uint8Array): number {
  const decoder = new Lz4FrameDecoder(() => {});
  decoder.push(bytes.subarray(0, HEADER_SIZE));
  return decoder.contentSize;
}

/**
 * Decodes one frame from chunks of any size, and calls `output` with each block of content. The block is valid only
 * during the call, and the content is verified only when `finish` has returned. Throws DecodeError with the offset in
 * the frame. After an error the decoder cannot be used any more.
 */
export class Lz4FrameDecoder {
  readonly #output: (content: Uint8Array) => void;
  readonly #checksum = new XxHash32();
  #state: 'header' | 'blockSize' | 'block' | 'contentChecksum' | 'end' = 'header';
  readonly #splitter = new StreamSplitter(HEADER_SIZE, HEADER_SIZE, piece => this.#consume(piece));
  #flags = 0;
  #blockSizeMax = 0;
  #isBlockStored = false;
  #contentSize = 0;
  #outputBytes = 0;
  /** The output buffer: the last 64 KiB of content, which linked blocks refer to, followed by room for one block. */
  #window = new Uint8Array(0);

  constructor(output: (content: Uint8Array) => void) {
    this.#output = output;
  }

  /** The content size from the header; 0 until the header has arrived. */
  get contentSize(): number {
    return this.#contentSize;
  }

  push(chunk: Uint8Array): void {
    this.#splitter.push(chunk);
  }

  /** Must be called after the last chunk. Throws DecodeError if the frame is not complete. */
  finish(): void {
    if (this.#state !== 'end') this.#fail('unexpected end of data', this.#splitter.bufferedBytes);
  }

  #consume(piece: Uint8Array): void {
    if (this.#state === 'header') {
      this.#readHeader(piece);
    } else if (this.#state === 'blockSize') {
      this.#readBlockSize(new ByteReader(piece).uint32('block size'));
    } else if (this.#state === 'block') {
      this.#readBlock(piece);
      this.#expect('blockSize', UINT32_SIZE);
    } else if (this.#state === 'end') {
      this.#fail('unexpected trailing bytes');
    } else {
      this.#verifyChecksum(this.#checksum.digest(), piece, 0, 'content');
      this.#expect('end', 0);
    }
  }

  #expect(state: 'blockSize' | 'block' | 'contentChecksum' | 'end', size: number): void {
    this.#state = state;
    this.#splitter.pieceSize = size;
  }

  #hasFlag(flag: number): boolean {
    return (this.#flags & flag) !== 0;
  }

  #readHeader(header: Uint8Array): void {
    const reader = new ByteReader(header);
    if (reader.uint32('magic') !== MAGIC) this.#fail('invalid magic number');
    this.#flags = reader.uint8('flags');
    if ((this.#flags & VERSION_MASK) !== VERSION) this.#fail('unknown version', 4);
    if (this.#hasFlag(FLAG_DICTIONARY_ID)) this.#fail('dictionaries are not supported', 4);
    if (!this.#hasFlag(FLAG_CONTENT_SIZE)) this.#fail('missing content size', 4);
    const blockCode = reader.uint8('block descriptor') / 16;
    if (!BLOCK_SIZE_CODES.includes(blockCode)) this.#fail('unknown block size', 5);
    this.#contentSize = reader.safeUint64('LZ4 frame: content size');
    if (reader.uint8('checksum') !== headerChecksum(header)) this.#fail('header checksum mismatch', HEADER_SIZE - 1);
    this.#blockSizeMax = 4 ** (blockCode + 4);
    this.#splitter.grow(this.#blockSizeMax + UINT32_SIZE);
    this.#window = new Uint8Array(HISTORY_SIZE + this.#blockSizeMax);
    this.#expect('blockSize', UINT32_SIZE);
  }

  #readBlockSize(word: number): void {
    if (word === 0) {
      const missing = this.#contentSize - this.#outputBytes;
      if (missing > 0) this.#fail(`content is ${missing} bytes shorter than declared`);
      if (this.#hasFlag(FLAG_CONTENT_CHECKSUM)) this.#expect('contentChecksum', UINT32_SIZE);
      else this.#expect('end', 0);
      return;
    }
    this.#isBlockStored = word >= UNCOMPRESSED_BIT;
    const size = word % UNCOMPRESSED_BIT;
    if (size > this.#blockSizeMax) this.#fail(`oversized block (${size} bytes)`);
    this.#expect('block', size + (this.#hasFlag(FLAG_BLOCK_CHECKSUM) ? UINT32_SIZE : 0));
  }

  #readBlock(piece: Uint8Array): void {
    let block = piece;
    if (this.#hasFlag(FLAG_BLOCK_CHECKSUM)) {
      block = piece.subarray(0, piece.length - UINT32_SIZE);
      this.#verifyChecksum(xxhash32(block), piece, block.length, 'block');
    }
    const isLinked = !this.#hasFlag(FLAG_INDEPENDENT_BLOCKS);
    const sizeMax = Math.min(this.#blockSizeMax, this.#contentSize - this.#outputBytes);
    let content = block;
    if (!this.#isBlockStored) {
      const oldest = HISTORY_SIZE - (isLinked ? Math.min(HISTORY_SIZE, this.#outputBytes) : 0);
      const end = decompressBlock(block, this.#window, oldest, HISTORY_SIZE + sizeMax, this.#splitter.offset);
      content = this.#window.subarray(HISTORY_SIZE, end);
    } else {
      if (block.length > sizeMax) this.#fail('content exceeds the declared size');
      if (isLinked) this.#window.set(block, HISTORY_SIZE);
    }
    this.#outputBytes += content.length;
    this.#checksum.update(content);
    this.#output(content);
    if (isLinked) this.#window.copyWithin(0, content.length, content.length + HISTORY_SIZE);
  }

  /** Throws DecodeError unless the checksum stored at `position` in `piece` equals `checksum`. */
  #verifyChecksum(checksum: number, piece: Uint8Array, position: number, what: string): void {
    if (new ByteReader(piece, position).uint32(what) !== checksum) this.#fail(`${what} checksum mismatch`, position);
  }

  /** Throws DecodeError. `position` is the offset in the current piece. */
  #fail(what: string, position = 0): never {
    throw new DecodeError(`LZ4 frame: ${what}`, this.#splitter.offset + position);
  }
}

/**
 * Decompresses one block into `window`, from offset `HISTORY_SIZE` up to at most `limit`, and returns the end offset.
 * Matches may not start before offset `oldest`. `blockOffset` is for error messages.
 */
function decompressBlock(
  block: Uint8Array,
  window: Uint8Array,
  oldest: number,
  limit: number,
  blockOffset: number,
): number {
  let from = 0;
  let to = HISTORY_SIZE;
  for (;;) {
    const token = block[from++] ?? failAt(blockOffset + from, 'missing final literals');
    let size = token >>> 4;
    if (size === 15) {
      for (let more = 255; more === 255; size += more)
        more = block[from++] ?? failAt(blockOffset + from, TRUNCATED_LENGTH_ERROR);
    }
    if (size > block.length - from) failAt(blockOffset + from, 'truncated literals');
    if (size > limit - to) failAt(blockOffset + from, SIZE_LIMIT_ERROR);
    if (size < NATIVE_COPY_MIN_SIZE) {
      for (let i = 0; i < size; i++) window[to + i] = block[from + i]!;
    } else {
      window.set(block.subarray(from, from + size), to);
    }
    from += size;
    to += size;
    if (from === block.length) return to;

    if (block.length - from < 2) failAt(blockOffset + from, 'truncated match distance');
    const distance = block[from]! | (block[from + 1]! << 8);
    if (distance === 0 || distance > to - oldest) failAt(blockOffset + from, `invalid match distance ${distance}`);
    from += 2;
    size = token & 15;
    if (size === 15) {
      for (let more = 255; more === 255; size += more)
        more = block[from++] ?? failAt(blockOffset + from, TRUNCATED_LENGTH_ERROR);
    }
    size += MIN_MATCH_SIZE;
    if (size > limit - to) failAt(blockOffset + from, SIZE_LIMIT_ERROR);
    copyMatch(window, to, distance, size);
    to += size;
  }
}

function failAt(offset: number, what: string): never {
  throw new DecodeError(`LZ4 block: ${what}`, offset);
}

/** Copies `size` bytes from `distance` bytes before `to`. If `size` is larger than `distance`, the bytes repeat. */
function copyMatch(window: Uint8Array, to: number, distance: number, size: number): void {
  if (size < NATIVE_COPY_MIN_SIZE) {
    for (let i = to; i < to + size; i++) window[i] = window[i - distance]!;
    return;
  }
  const from = to - distance;
  const end = to + size;
  // Each copy doubles the number of bytes available to the next copy.
  for (let position = to; position < end;) {
    const part = Math.min(position - from, end - position);
    window.copyWithin(position, from, from + part);
    position += part;
  }
}

/** Writes an LZ4 frame of uncompressed blocks. Call `header`, then `push` for each chunk, then `finish`. */
export class StoredFrameWriter {
  readonly #contentSize: number;
  readonly #checksum = new XxHash32();
  #contentLeft: number;
  #blockLeft = 0;

  constructor(contentSize: number) {
    this.#contentSize = contentSize;
    this.#contentLeft = contentSize;
  }

  header(): Uint8Array {
    const writer = new ByteWriter(HEADER_SIZE);
    writer.uint32(MAGIC);
    writer.uint8(VERSION | FLAG_INDEPENDENT_BLOCKS | FLAG_CONTENT_SIZE | FLAG_CONTENT_CHECKSUM);
    writer.uint8(STORED_BLOCK_CODE * 16);
    writer.safeUint64(this.#contentSize);
    writer.uint8(headerChecksum(writer.bytes));
    return writer.written();
  }

  /** Adds a chunk of content. Calls `emit` with each piece of the frame: the sizes of blocks, and views of the chunk. */
  push(chunk: Uint8Array, emit: (piece: Uint8Array) => void): void {
    assert(chunk.length <= this.#contentLeft, 'more content than the LZ4 header announces');
    this.#checksum.update(chunk);
    for (let position = 0; position < chunk.length;) {
      if (this.#blockLeft === 0) {
        this.#blockLeft = Math.min(STORED_BLOCK_SIZE, this.#contentLeft);
        emit(encodeUint32(UNCOMPRESSED_BIT + this.#blockLeft));
      }
      const whole = position === 0 && chunk.length <= this.#blockLeft;
      const piece = whole ? chunk : chunk.subarray(position, position + this.#blockLeft);
      emit(piece);
      position += piece.length;
      this.#blockLeft -= piece.length;
      this.#contentLeft -= piece.length;
    }
  }

  /** Returns the end mark and the checksum of the content. */
  finish(): Uint8Array {
    assert(this.#contentLeft === 0, 'less content than the LZ4 header announces');
    const writer = new ByteWriter(2 * UINT32_SIZE);
    writer.uint32(0);
    writer.uint32(this.#checksum.digest());
    return writer.written();
  }
}

/** Returns the second byte of the hash over the header, without magic and checksum. */
function headerChecksum(header: Uint8Array): number {
  return (xxhash32(header.subarray(4, HEADER_SIZE - 1)) >>> 8) & 0xff;
}

function encodeUint32(value: number): Uint8Array {
  const writer = new ByteWriter(UINT32_SIZE);
  writer.uint32(value);
  return writer.written();
}
