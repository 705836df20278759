/**
 * Access to the WASM heap. Any call that allocates can grow the memory, which invalidates all views, so callers must read
 * `heap.bytes` again after each call. The getters create new views only when necessary.
 */

import { SQLITE_OK } from '../../../base/lib/sqlite-codes.ts';
import type { WasmMemory, Pointer } from './wasm.ts';

export class Heap {
  readonly #memory: WasmMemory;
  #bytes: Uint8Array;
  #words: Int32Array;
  #view: DataView;
  #buffer: Buffer;

  constructor(memory: WasmMemory) {
    this.#memory = memory;
    this.#bytes = new Uint8Array(memory.buffer);
    this.#words = new Int32Array(memory.buffer);
    this.#view = new DataView(memory.buffer);
    this.#buffer = Buffer.from(memory.buffer);
  }

  get bytes(): Uint8Array {
    if (this.#bytes.length === 0) this.#refreshViews();
    return this.#bytes;
  }

  get words(): Int32Array {
    if (this.#words.length === 0) this.#refreshViews();
    return this.#words;
  }

  get view(): DataView {
    if (this.#bytes.length === 0) this.#refreshViews();
    return this.#view;
  }

  /** The size of the heap, which never shrinks. */
  get size(): number {
    return this.bytes.length;
  }

  uint32(pointer: Pointer): number {
    return this.words[pointer >> 2]! >>> 0;
  }

  /** Writes a word to an aligned address. Returns SQLITE_OK, so that callbacks can return the result. */
  setUint32(pointer: Pointer, value: number): number {
    this.words[pointer >> 2] = value;
    return SQLITE_OK;
  }

  /** Returns the length in bytes of a NUL-terminated string. */
  stringLength(pointer: Pointer): number {
    return this.bytes.indexOf(0, pointer) - pointer;
  }

  /** Decodes a NUL-terminated string. Returns undefined for the null pointer. */
  string(pointer: Pointer): string | undefined {
    if (pointer === 0) return undefined;
    return this.text(pointer, this.stringLength(pointer));
  }

  /** Decodes `size` bytes of UTF-8. Keeps a leading U+FEFF, without which a name would identify another database or table. */
  text(pointer: Pointer, size: number): string {
    if (this.#bytes.length === 0) this.#refreshViews();
    return this.#buffer.toString('utf8', pointer, pointer + size);
  }

  #refreshViews(): void {
    this.#bytes = new Uint8Array(this.#memory.buffer);
    this.#words = new Int32Array(this.#memory.buffer);
    this.#view = new DataView(this.#memory.buffer);
    this.#buffer = Buffer.from(this.#memory.buffer);
  }
}
