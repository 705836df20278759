/**
 * Scans files of any size in limited memory. A `FileScan` is a generator that yields a range of the file and is resumed
 * with its bytes. So synchronous and asynchronous code can run the same scan:
 *
 *     let step = scan.next();
 *     while (!step.done) step = scan.next(await read(step.value.offset, step.value.size));
 */

import { assert } from '../../base/lib/assert.ts';

/** A request for a range of the file. The scan must get exactly these bytes, which must stay unchanged until its next request. */
export interface ReadRequest {
  readonly offset: number;
  readonly size: number;
}

export type FileScan<Result> = Generator<ReadRequest, Result, Uint8Array>;

/** Bytes read at a time, unless a scan requests more. Processing them takes only a few milliseconds, so other work is not blocked. */
const WINDOW_SIZE = 1024 * 1024;

/** The part of a file that is in memory. Each view is valid until the next read. */
export class FileWindow {
  readonly fileSize: number;
  #start = 0;
  #bytes: Uint8Array = new Uint8Array(0);

  constructor(fileSize: number) {
    this.fileSize = fileSize;
  }

  /** Returns the `size` bytes at `offset`, which must be in the file. */
  *readExactly(offset: number, size: number): FileScan<Uint8Array> {
    if (!this.#hasRange(offset, size)) yield* this.#load(offset, Math.max(size, WINDOW_SIZE));
    return this.#bytes.subarray(offset - this.#start, offset - this.#start + size);
  }

  /** Returns between 1 and `sizeMax` bytes starting at `offset`. Reads from the file only if the window has none of them. */
  *readSome(offset: number, sizeMax: number): FileScan<Uint8Array> {
    if (!this.#hasRange(offset, 1)) yield* this.#load(offset, WINDOW_SIZE);
    return this.#bytes.subarray(offset - this.#start, offset - this.#start + sizeMax);
  }

  #hasRange(offset: number, size: number): boolean {
    return offset >= this.#start && offset + size <= this.#start + this.#bytes.length;
  }

  *#load(offset: number, sizeWanted: number): FileScan<void> {
    const size = Math.min(sizeWanted, this.fileSize - offset);
    this.#bytes = yield { offset, size };
    this.#start = offset;
    assert(this.#bytes.length === size, `asked for ${size} bytes, got ${this.#bytes.length}`);
  }
}
