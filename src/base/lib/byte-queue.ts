/**
 * A queue of the received bytes of a stream that are not consumed yet. `peek` returns a view if the bytes lie in one chunk,
 * otherwise a copy. Small chunks are copied into blocks, so that memory use stays proportional to the byte count, even if
 * bytes arrive one at a time. `push` takes ownership of its chunk: the caller must not write to it again.
 */

import { assert } from './assert.ts';
import { uint32At } from './bytes.ts';
import { Queue } from './queue.ts';

/** Chunks of at least this size are kept as they are. Smaller ones are copied into blocks of this size. */
const BLOCK_SIZE_BYTES = 1024;

interface Block {
  readonly bytes: Uint8Array;
  /** The number of bytes filled. The space after them can be written safely, because no returned view covers it. */
  end: number;
}

export class ByteQueue {
  readonly #blocks = new Queue<Block>();
  /** The number of consumed bytes in the first block. It is always less than the `end` of that block. */
  #firstBlockOffset = 0;
  #size = 0;

  /** The number of bytes that are not consumed yet. */
  get size(): number {
    return this.#size;
  }

  push(chunk: Uint8Array): void {
    if (chunk.length === 0) return;
    if (this.#size === 0 || chunk.length >= BLOCK_SIZE_BYTES) {
      this.#blocks.push({ bytes: chunk, end: chunk.length });
    } else {
      this.#appendToBlock(chunk);
    }
    this.#size += chunk.length;
  }

  #appendToBlock(chunk: Uint8Array): void {
    let block = this.#blocks.peekLast();
    if (block === undefined || block.bytes.length - block.end < chunk.length) {
      block = { bytes: new Uint8Array(BLOCK_SIZE_BYTES), end: 0 };
      this.#blocks.push(block);
    }
    block.bytes.set(chunk, block.end);
    block.end += chunk.length;
  }

  /** Returns the little-endian number in the four bytes at `offset`, which must have arrived. */
  uint32(offset: number): number {
    const first = this.#blocks.peek();
    const start = this.#firstBlockOffset + offset;
    if (first !== undefined && first.end - start >= 4) return uint32At(first.bytes, start);
    return uint32At(this.peek(offset + 4), offset);
  }

  /** Returns the next `size` bytes, which must have arrived, as a view if possible. */
  peek(size: number): Uint8Array {
    assert(size <= this.#size, 'only bytes that arrived can be read');
    const first = this.#blocks.peek();
    if (first === undefined) return new Uint8Array(0);
    if (first.end - this.#firstBlockOffset >= size)
      return first.bytes.subarray(this.#firstBlockOffset, this.#firstBlockOffset + size);
    const joined = new Uint8Array(size);
    let filled = 0;
    let start = this.#firstBlockOffset;
    for (const block of this.#blocks) {
      const piece = block.bytes.subarray(start, Math.min(block.end, start + size - filled));
      joined.set(piece, filled);
      filled += piece.length;
      start = 0;
      if (filled === size) break;
    }
    return joined;
  }

  /** Consumes the next `size` bytes, which must have arrived. */
  skip(size: number): void {
    assert(size <= this.#size, 'only bytes that arrived can be consumed');
    this.#size -= size;
    this.#firstBlockOffset += size;
    for (
      let first = this.#blocks.peek();
      first !== undefined && first.end <= this.#firstBlockOffset;
      first = this.#blocks.peek()
    ) {
      this.#firstBlockOffset -= first.end;
      this.#blocks.shift();
    }
  }

  take(size: number): Uint8Array {
    const bytes = this.peek(size);
    this.skip(size);
    return bytes;
  }

  /** Consumes up to `size` bytes from the first chunk, and returns them as a view. Returns undefined if the queue is empty. */
  takeUpTo(size: number): Uint8Array | undefined {
    const first = this.#blocks.peek();
    if (first === undefined || this.#size === 0) return undefined;
    return this.take(Math.min(size, first.end - this.#firstBlockOffset));
  }
}
