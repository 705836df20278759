/**
 * An SQLite temporary file, used for sorting, materialized views, VACUUM and large statement journals. It is stored
 * outside the WASM heap, which is limited and never shrinks. Budgets limit the temporary files of each connection and
 * of the whole node. A large file spills to disk (design rules, "The page store and its VFS").
 */

import type { FileError, TemporaryFile } from '../../base/host/types.ts';

const CHUNK_SIZE = 64 * 1024;

/** Tracks memory use against a limit. Reserved bytes also count against the parent budget. */
export class MemoryBudget {
  readonly limit: number;
  readonly #parent: MemoryBudget | undefined;
  used = 0;

  constructor(limit: number, parent?: MemoryBudget) {
    this.limit = limit;
    this.#parent = parent;
  }

  /** Reserves bytes. Returns false, and reserves nothing, if there are not enough. */
  tryReserve(size: number): boolean {
    if (this.used + size > this.limit) return false;
    if (this.#parent !== undefined && !this.#parent.tryReserve(size)) return false;
    this.used += size;
    return true;
  }

  release(size: number): void {
    this.used -= size;
    this.#parent?.release(size);
  }
}

/** A budget shared by several threads. Each thread counts its chunks in its own slot of a shared array. */
export class SharedMemoryBudget extends MemoryBudget {
  readonly #usedBySlot: Int32Array;
  readonly #slot: number;

  constructor(limit: number, used: Int32Array, slot: number) {
    super(limit);
    this.#usedBySlot = used;
    this.#slot = slot;
  }

  override tryReserve(size: number): boolean {
    Atomics.add(this.#usedBySlot, this.#slot, size / CHUNK_SIZE);
    let chunks = 0;
    for (let slot = 0; slot < this.#usedBySlot.length; slot++) chunks += Atomics.load(this.#usedBySlot, slot);
    if (chunks * CHUNK_SIZE <= this.limit && super.tryReserve(size)) return true;
    Atomics.sub(this.#usedBySlot, this.#slot, size / CHUNK_SIZE);
    return false;
  }

  override release(size: number): void {
    super.release(size);
    Atomics.sub(this.#usedBySlot, this.#slot, size / CHUNK_SIZE);
  }
}

/** Where a temporary file spills when it outgrows memory. */
export interface SpillTarget {
  /** Only this many bytes at the start of each file stay in memory. */
  readonly afterBytes: number;
  /** Keeps temporary tables in memory, because a client could otherwise hold the disk space indefinitely. */
  readonly excludesTables?: boolean;
  /** Creates the spill file. Throws FileError. */
  open(): TemporaryFile;
}

export const isFileError = (error: unknown): error is FileError => error instanceof Error && error.name === 'FileError';

/** Marks a chunk that is on disk. Its offset in the spill file is the same as in the temporary file. */
const ON_DISK = Symbol('on disk');

/** A pool of zeroed chunks. Each open interactive transaction needs a chunk for its journal, and allocating is slow. */
const spareChunks: Uint8Array[] = [];
const MAX_SPARE_CHUNKS = 64;

/** Methods throw FileError if disk I/O fails for a chunk that has already been spilled. */
export class TempFile {
  readonly #budget: MemoryBudget;
  readonly #spill: SpillTarget | undefined;
  readonly #chunks: (Uint8Array | typeof ON_DISK | undefined)[] = [];
  #diskFile: TemporaryFile | undefined = undefined;
  /** Why spilling a new chunk failed. All later chunks stay in memory. */
  spillFailure: FileError | undefined = undefined;
  size = 0;
  /** The offset from which all bytes are still zero. It can exceed `size` after a failed write. */
  #zerosFrom = 0;
  readonly isJournal: boolean;

  constructor(budget: MemoryBudget, spill?: SpillTarget, isJournal = false) {
    this.#budget = budget;
    this.#spill = spill;
    this.isJournal = isJournal;
  }

  get hasSpilled(): boolean {
    return this.#diskFile !== undefined;
  }

  /** Copies `size` bytes at `offset` to `target` at `at`. Past the end of the file, fills with zeros and returns false. */
  read(target: Uint8Array, at: number, size: number, offset: number): boolean {
    const available = Math.max(0, Math.min(size, this.size - offset));
    for (let done = 0; done < available;) {
      const within = (offset + done) % CHUNK_SIZE;
      const piece = Math.min(available - done, CHUNK_SIZE - within);
      const chunk = this.#chunks[Math.floor((offset + done) / CHUNK_SIZE)];
      if (chunk === undefined) target.fill(0, at + done, at + done + piece);
      else if (chunk === ON_DISK) this.#diskFile!.read(target.subarray(at + done, at + done + piece), offset + done);
      else target.set(chunk.subarray(within, within + piece), at + done);
      done += piece;
    }
    if (available < size) target.fill(0, at + available, at + size);
    return available === size;
  }

  /** Copies bytes from `source` into the file. Returns false if neither the disk nor the budget has room. */
  write(source: Uint8Array, at: number, size: number, offset: number): boolean {
    this.#zerosFrom = Math.max(this.#zerosFrom, offset + size);
    for (let done = 0; done < size;) {
      const index = Math.floor((offset + done) / CHUNK_SIZE);
      const within = (offset + done) % CHUNK_SIZE;
      const piece = source.subarray(at + done, at + Math.min(size, done + CHUNK_SIZE - within));
      const chunk = this.#chunks[index];
      if (chunk === ON_DISK) this.#diskFile!.write(piece, offset + done);
      else if (chunk !== undefined) chunk.set(piece, within);
      else if (!this.#addChunk(index, piece, offset + done)) return false;
      done += piece.length;
    }
    this.size = Math.max(this.size, offset + size);
    return true;
  }

  /** Writes the first bytes of a new chunk. Returns false if there is no room for it. */
  #addChunk(index: number, piece: Uint8Array, offset: number): boolean {
    const afterBytes = this.#spill?.afterBytes ?? Infinity;
    if (offset >= afterBytes && this.#trySpill(index, piece, offset)) return true;
    if (this.#budget.tryReserve(CHUNK_SIZE)) {
      (this.#chunks[index] = spareChunks.pop() ?? new Uint8Array(CHUNK_SIZE)).set(piece, offset % CHUNK_SIZE);
      return true;
    }
    // The budget is exhausted. Let a journal spill early, so that large temporary tables cannot block all writes.
    return this.isJournal && afterBytes < this.#budget.limit && this.#trySpill(index, piece, offset);
  }

  /** Puts a new chunk on the disk. Returns false if that fails. */
  #trySpill(index: number, piece: Uint8Array, offset: number): boolean {
    if (this.#spill === undefined || this.spillFailure !== undefined) return false;
    try {
      this.#diskFile ??= this.#spill.open();
      this.#diskFile.reserve(CHUNK_SIZE);
      this.#diskFile.write(piece, offset);
      this.#chunks[index] = ON_DISK;
      return true;
    } catch (error) {
      if (!isFileError(error)) throw error;
      this.spillFailure = error;
      return false;
    }
  }

  truncate(size: number): void {
    if (size < this.size) this.#diskFile?.truncate(size);
    const chunks = Math.ceil(size / CHUNK_SIZE);
    for (let i = chunks; i < this.#chunks.length; i++) {
      if (this.#chunks[i] instanceof Uint8Array) this.#budget.release(CHUNK_SIZE);
    }
    const [first] = this.#chunks;
    if (size === 0 && first instanceof Uint8Array && spareChunks.length < MAX_SPARE_CHUNKS) {
      spareChunks.push(first.fill(0, 0, this.#zerosFrom));
    }
    if (size === 0) this.#zerosFrom = 0;
    this.#chunks.length = Math.min(this.#chunks.length, chunks);
    const last = chunks > 0 ? this.#chunks[chunks - 1] : undefined;
    if (size < this.size && last instanceof Uint8Array) last.fill(0, size - (chunks - 1) * CHUNK_SIZE);
    this.size = size;
  }

  /** Frees the file's memory and disk space. Never throws. */
  close(): void {
    this.#diskFile?.close();
    this.#diskFile = undefined;
    this.truncate(0);
  }
}
