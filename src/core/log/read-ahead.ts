/**
 * Reads a file in large chunks for a caller that reads it in order in small ones. Each read of a file goes to another
 * thread and back, which takes longer than reading the data. Use it for one run of reads only: it does not see later
 * writes.
 */

import type { Readable } from '../../base/host/index.ts';

const WINDOW_SIZE = 512 * 1024;

export class BufferedReader implements Readable {
  readonly path: string;
  readonly #file: Readable;
  #window: Uint8Array = new Uint8Array(0);
  #windowOffset = 0;
  #size: number | undefined = undefined;

  constructor(file: Readable) {
    this.path = file.path;
    this.#file = file;
  }

  async size(): Promise<number> {
    this.#size ??= await this.#file.size();
    return this.#size;
  }

  /** Like `File.read`. */
  async read(target: Uint8Array, offset: number): Promise<number> {
    if (target.length >= WINDOW_SIZE) return this.#file.read(target, offset);
    const isInside = offset >= this.#windowOffset && offset + target.length <= this.#windowOffset + this.#window.length;
    if (!isInside) {
      const window = new Uint8Array(WINDOW_SIZE);
      this.#window = window.subarray(0, await this.#file.read(window, offset));
      this.#windowOffset = offset;
    }
    const start = offset - this.#windowOffset;
    const found = this.#window.subarray(start, start + target.length);
    target.set(found);
    return found.length;
  }
}
