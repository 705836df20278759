/** Temporary storage for pages that were read from the archive: a fixed amount of memory, then an unlinked file. */

import { FileError, type TemporaryFile } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';

export interface SpoolOptions {
  /** Creates the file. Throws `FileError`. If undefined, all pages stay in memory. */
  readonly open: (() => TemporaryFile) | undefined;
  /** The number of bytes kept in memory before the file is used. */
  readonly memoryBytes: number;
  /** The maximum number of bytes kept in memory if the file cannot be created or cannot grow. */
  readonly maxMemoryBytes: number;
  /** Is called with the bytes in memory, before they grow because the file has failed. It may throw to prevent that. */
  readonly onFileError?: ((error: FileError, memoryBytes: number) => void) | undefined;
}

const SLAB_PAGES = 16;
const SLAB_BYTES = SLAB_PAGES * PAGE_SIZE;

/** Methods throw DqliteError or `FileError`. */
export class PageSpool {
  readonly #options: SpoolOptions;
  /** Groups of `SLAB_PAGES` slots. An element is undefined if that slab is stored in the file. */
  #slabs: (Uint8Array | undefined)[] = [];
  #freeSlots: number[] = [];
  #slotCount = 0;
  #memoryBytes = 0;
  #file: TemporaryFile | undefined = undefined;
  #isClosed = false;

  constructor(options: SpoolOptions) {
    this.#options = options;
  }

  get bytes(): number {
    return (this.#slotCount - this.#freeSlots.length) * PAGE_SIZE;
  }

  /** Whether the spool has exceeded `memoryBytes` because its file could not be created or could not grow. */
  get isShortOfDisk(): boolean {
    return this.#memoryBytes >= this.#options.memoryBytes + SLAB_BYTES;
  }

  /** Stores a copy of a page, and returns its slot. */
  add(page: Uint8Array): number {
    this.#checkOpen();
    if (this.#freeSlots.length === 0 && this.#slotCount === this.#slabs.length * SLAB_PAGES) this.#grow();
    const slot = this.#freeSlots.pop() ?? this.#slotCount++;
    this.write(slot, page);
    return slot;
  }

  write(slot: number, page: Uint8Array): void {
    this.#checkOpen();
    const slab = this.#slabs[Math.floor(slot / SLAB_PAGES)];
    if (slab === undefined) this.#file!.write(page, slot * PAGE_SIZE);
    else slab.set(page, (slot % SLAB_PAGES) * PAGE_SIZE);
  }

  /** `target` must have the size of a page. */
  read(slot: number, target: Uint8Array): void {
    this.#checkOpen();
    const slab = this.#slabs[Math.floor(slot / SLAB_PAGES)];
    const start = (slot % SLAB_PAGES) * PAGE_SIZE;
    if (slab === undefined) this.#file!.read(target, slot * PAGE_SIZE);
    else target.set(slab.subarray(start, start + PAGE_SIZE));
  }

  free(slot: number): void {
    this.#freeSlots.push(slot);
  }

  clear(): void {
    this.#file?.close();
    [this.#file, this.#slabs, this.#freeSlots, this.#slotCount, this.#memoryBytes] = [undefined, [], [], 0, 0];
  }

  close(): void {
    this.#isClosed = true;
    this.clear();
  }

  #grow(): void {
    const { open, memoryBytes, maxMemoryBytes, onFileError } = this.#options;
    if (open !== undefined && this.#memoryBytes >= memoryBytes) {
      try {
        (this.#file ??= open()).reserve(SLAB_BYTES);
        this.#slabs.push(undefined);
        return;
      } catch (error) {
        if (!(error instanceof FileError)) throw error;
        if (this.#memoryBytes >= maxMemoryBytes) {
          throw new DqliteError('IO', `pages from the archive cannot be stored temporarily: ${error.message}`, {
            cause: error,
            hint: 'free some disk space, or run the command on another machine',
          });
        }
        onFileError?.(error, this.#memoryBytes);
      }
    }
    this.#slabs.push(new Uint8Array(SLAB_BYTES));
    this.#memoryBytes += SLAB_BYTES;
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new DqliteError('CLOSED', 'the restore point is closed');
  }
}
