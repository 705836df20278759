/**
 * An unbounded array of bytes that are initially 0. Simulated files consist mostly of preallocated zeros, and every crash copies
 * all of them, so blocks of zeros take no memory, and clones share a block until one of them writes to it.
 */

import { sameBytes } from '../host/index.ts';
import { MIB } from '../lib/bytes.ts';

export const BLOCK_SIZE: number = 16 * 1024;

/** As large as a log segment. */
const ZEROS = new Uint8Array(8 * MIB);

/** Receives the part of a range that lies in one block. `position` counts from the start of the range. */
type PartVisitor = (number: number, start: number, size: number, position: number) => void;

export class SparseBytes {
  #blocks = new Map<number, Uint8Array>();
  /** The numbers of the blocks that no clone shares. */
  readonly #exclusive = new Set<number>();

  read(target: Uint8Array, offset: number): void {
    forEachPart(offset, target.length, (number, start, size, position) => {
      target.set((this.#blocks.get(number) ?? ZEROS).subarray(start, start + size), position);
    });
  }

  /** Returns a copy of a range. The caller must not change it. */
  snapshot(offset: number, length: number): Uint8Array {
    let copy = length > ZEROS.length ? new Uint8Array(length) : undefined;
    forEachPart(offset, length, (number, start, size, position) => {
      const block = this.#blocks.get(number);
      if (block === undefined || isZero(block, start, size)) return;
      copy ??= new Uint8Array(length);
      copy.set(block.subarray(start, start + size), position);
    });
    return copy ?? ZEROS.subarray(0, length);
  }

  write(source: Uint8Array, offset: number): void {
    forEachPart(offset, source.length, (number, start, size, position) => {
      if (!this.#blocks.has(number) && isZero(source, position, size)) return;
      this.#writableBlock(number).set(source.subarray(position, position + size), start);
    });
  }

  /** Sets all bytes from `offset` on to 0. */
  clearFrom(offset: number): void {
    for (const number of this.#blocks.keys()) {
      const start = offset - number * BLOCK_SIZE;
      if (start <= 0) {
        this.#blocks.delete(number);
        this.#exclusive.delete(number);
      } else if (start < BLOCK_SIZE) {
        this.#writableBlock(number).fill(0, start);
      }
    }
  }

  clone(): SparseBytes {
    const copy = new SparseBytes();
    copy.#blocks = new Map(this.#blocks);
    this.#exclusive.clear();
    return copy;
  }

  #writableBlock(number: number): Uint8Array {
    if (!this.#exclusive.has(number)) {
      this.#blocks.set(number, this.#blocks.get(number)?.slice() ?? new Uint8Array(BLOCK_SIZE));
      this.#exclusive.add(number);
    }
    return this.#blocks.get(number)!;
  }
}

function forEachPart(offset: number, length: number, visit: PartVisitor): void {
  for (let position = 0; position < length;) {
    const start = (offset + position) % BLOCK_SIZE;
    const size = Math.min(BLOCK_SIZE - start, length - position);
    visit(Math.floor((offset + position) / BLOCK_SIZE), start, size, position);
    position += size;
  }
}

function isZero(bytes: Uint8Array, offset: number, size: number): boolean {
  return sameBytes(bytes, offset, ZEROS, 0, size);
}
