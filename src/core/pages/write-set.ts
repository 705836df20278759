/**
 * The pages that one transaction has written so far. Only its connection sees them until the transaction is published
 * (`PageStore.publish`) or discarded. SQLite may write a page several times, read it back, and truncate: it does so
 * when its page cache or its heap is full, and in rollbacks.
 *
 * A large set *spills* to the page file, where it builds a complete version of the database: its base with the written
 * pages on top. Publishing it only adopts that version's root. If the disk fails, the pages stay in memory.
 */

import { assert } from '../../base/lib/assert.ts';
import { LOW_SPACE_BYTES } from '../../base/lib/disk-limits.ts';
import { NO_PAGES, type PagePool, type PageMapping } from './page-pool.ts';
import { PageSet } from './page-set.ts';
import { PAGE_SIZE } from './slabs.ts';
import type { StoredVersion } from './stored-version.ts';
import { VersionWriter } from './version-writer.ts';

/** A complete new version in the page file. Its slots must stay protected until it is published. */
export interface StoredChange {
  readonly stored: StoredVersion;
  readonly firstPage: Uint8Array;
  /** The pages that differ from the previous version, in ascending order. */
  readonly pages: Int32Array;
}

export const sortedPages = (pages: Iterable<number>): Int32Array => Int32Array.from(pages).sort();

const ZEROS = new Uint8Array(PAGE_SIZE);
const scratch = new Uint8Array(PAGE_SIZE);

export class WriteSet {
  readonly #pool: PagePool;
  /** Returns the version that the set began on. */
  readonly #base: () => PageMapping;
  /** The images of the written pages that are in memory. Only the `pages` module may use them. */
  readonly images: Map<number, number> = new Map();
  /** The size of the database in this transaction so far, in pages. */
  size: number;
  /** The last page that still has its content from before the transaction. Later ones are zeros unless written. */
  lastBasePage: number;
  #writer: VersionWriter | undefined = undefined;
  /** The written pages that are only in the page file. */
  #spilledPages: PageSet | undefined = undefined;
  #minSizeSinceSpill = Infinity;
  #spillThreshold: number;
  /** The error of the last attempt to spill; undefined if it succeeded. */
  spillFailure: Error | undefined = undefined;

  /** Without a base, the set replaces the whole database, and can be published on any version. */
  constructor(pool: PagePool, baseSize = 0, base: () => PageMapping = () => NO_PAGES) {
    this.#pool = pool;
    this.#base = base;
    this.#spillThreshold = pool.limits.spillPages;
    this.size = baseSize;
    this.lastBasePage = baseSize;
  }

  get pageCount(): number {
    return this.images.size + (this.#spilledPages?.size ?? 0);
  }

  /** The number of written pages that are in memory. */
  get residentCount(): number {
    return this.images.size;
  }

  get hasSpilled(): boolean {
    return this.#writer !== undefined;
  }

  /** A view of page 1, or undefined if it was not written. Page 1 never spills, and the caller may modify the view. */
  get firstPage(): Uint8Array | undefined {
    const image = this.images.get(1);
    return image === undefined ? undefined : this.#pool.slabs.view(image);
  }

  /** Returns the free space on the page file's disk, or Infinity if the set has not spilled. */
  freeDiskBytes(): number {
    return this.#writer === undefined ? Infinity : this.#pool.freeDiskBytes();
  }

  has(page: number): boolean {
    return this.images.has(page) || this.#spilledPages?.has(page) === true;
  }

  /** Like `SqlitePages.read`, for a page that was written. */
  read(page: number, target: Uint8Array, at: number, from: number, size: number): boolean {
    const image = this.images.get(page);
    if (image !== undefined) {
      this.#pool.copy(image, target, at, from, size);
      return false;
    }
    const hasWaited = this.#writer!.read(page, scratch, 0);
    target.set(scratch.subarray(from, from + size), at);
    return hasWaited;
  }

  /** Writes the page that starts at `at` in `source`. */
  write(page: number, source: Uint8Array, at = 0): void {
    const image = this.images.get(page);
    if (image !== undefined) return this.#pool.overwrite(image, source, at);
    if (this.images.size >= this.#spillThreshold) this.#trySpill();
    this.images.set(page, this.#pool.storeImage(source, at));
    this.#spilledPages?.delete(page);
    if (page > this.size) this.size = page;
  }

  /**
   * Like `write`, for a transaction that can still be rejected. It spills only while the disk also has room for its log entries
   * and for other writes. Otherwise its pages stay in memory.
   */
  writeTentative(page: number, source: Uint8Array, at = 0): void {
    if (this.images.size >= this.#spillThreshold && !this.#hasRoomToSpill()) {
      this.spillFailure = new Error('no space is left for them. Free some space, or change fewer rows at once');
      this.#spillThreshold = this.images.size + this.#pool.limits.spillPages;
    }
    this.write(page, source, at);
  }

  #hasRoomToSpill(): boolean {
    const basePages = this.hasSpilled ? 0 : this.#base().images.size;
    const filePages = Math.max(0, basePages + this.images.size - (this.#pool.file?.slots.freeCount ?? 0));
    return this.#pool.freeDiskBytes() >= (filePages + this.pageCount) * PAGE_SIZE + LOW_SPACE_BYTES;
  }

  /** Sets a page that was not written yet to its content in `source`, by sharing the slot. Returns false if the disk fails. */
  link(page: number, source: StoredVersion): boolean {
    if (this.#writer === undefined && this.spillFailure === undefined) this.#trySpill();
    if (this.#writer === undefined) return false;
    if (page > this.size) this.size = page;
    this.#resizeWriter(this.#writer);
    this.#writer.link(page, source);
    this.#spilledPages!.add(page);
    return true;
  }

  /** Zero-fills new pages that were never written: SQLite skips pages it allocates and frees in one transaction. */
  fillGaps(): void {
    const { images } = this;
    for (let page = this.lastBasePage + 1; page <= this.size; page++) {
      if (!images.has(page)) images.set(page, this.#pool.storeImage(ZEROS));
    }
  }

  /** Merges the pages of the next transaction into this set. Neither set may have spilled. */
  merge(next: WriteSet): void {
    next.fillGaps();
    this.truncate(Math.max(1, next.lastBasePage));
    for (const [page, image] of next.images) {
      this.#drop(page);
      this.images.set(page, image);
    }
    next.images.clear();
    this.size = next.size;
  }

  /** Undoes the writes of page 1. */
  dropFirstPage(): void {
    this.#drop(1);
  }

  #drop(page: number): void {
    const image = this.images.get(page);
    if (image === undefined) return;
    this.#pool.slabs.free(image);
    this.images.delete(page);
  }

  truncate(size: number): void {
    assert(size >= 1, 'a database has at least one page');
    if (size < this.size) {
      for (const page of this.images.keys()) if (page > size) this.#drop(page);
      this.#spilledPages?.deleteAbove(size);
    }
    this.size = size;
    this.lastBasePage = Math.min(this.lastBasePage, size);
    this.#minSizeSinceSpill = Math.min(this.#minSizeSinceSpill, size);
  }

  discard(): void {
    for (const image of this.images.values()) this.#pool.slabs.free(image);
    this.images.clear();
    this.#writer?.close();
    this.#writer = undefined;
    this.#spilledPages = undefined;
  }

  /** Returns where the pages of the new version are, without publishing it. Throws like `finish`. */
  preview(): PageMapping {
    const { size } = this;
    const stored = this.finish()?.stored;
    if (stored !== undefined) return { size, stored, images: this.images };
    const base = this.#base();
    return { size, stored: base.stored, images: new Map([...base.images, ...this.images]) };
  }

  /** If the set has spilled, completes its version in the page file. Throws like `PageFile`, and the set stays valid. */
  finish(): StoredChange | undefined {
    if (this.#writer === undefined) return undefined;
    const writer = this.#spill();
    const firstPage = this.firstPage?.slice() ?? new Uint8Array(PAGE_SIZE);
    if (this.images.has(1)) writer.write(Int32Array.of(1), () => firstPage);
    else writer.read(1, firstPage, 0);
    const changed = new PageSet();
    for (let page = 1; page <= this.size; page++) if (page > this.lastBasePage || this.has(page)) changed.add(page);
    return { stored: writer.finish(), firstPage, pages: changed.toArray() };
  }

  /** Stops spilling, and reads the spilled pages back. Throws like `PageFile`. */
  keepInMemory(): void {
    this.#spillThreshold = Infinity;
    for (const page of this.#spilledPages?.toArray() ?? []) {
      this.#writer!.read(page, scratch, 0);
      this.write(page, scratch);
    }
    this.#writer?.close();
    this.#writer = undefined;
  }

  #trySpill(): void {
    if (this.#pool.file === undefined) return;
    try {
      this.#spill();
      this.spillFailure = undefined;
    } catch (error) {
      this.spillFailure = error as Error;
    }
    this.#spillThreshold = this.images.size + this.#pool.limits.spillPages;
  }

  /** Moves all written pages except page 1 from memory to the page file. */
  #spill(): VersionWriter {
    const writer = (this.#writer ??= this.#startWriter());
    const spilled = (this.#spilledPages ??= new PageSet());
    this.#resizeWriter(writer);
    const pages = sortedPages(this.images.keys()).filter(page => page !== 1);
    writer.write(pages, page => this.#pool.slabs.view(this.images.get(page)!));
    for (const page of pages) {
      spilled.add(page);
      this.#drop(page);
    }
    return writer;
  }

  /** Applies the truncations since the last spill. */
  #resizeWriter(writer: VersionWriter): void {
    writer.resize(Math.min(this.#minSizeSinceSpill, this.size));
    writer.resize(this.size);
    this.#minSizeSinceSpill = Infinity;
  }

  /** Creates the writer and copies the base version's in-memory pages into it, because they may be evicted or replaced at any time. */
  #startWriter(): VersionWriter {
    const { images, stored } = this.#base();
    const writer = new VersionWriter(this.#pool.file!, stored);
    try {
      writer.resize(this.lastBasePage);
      const pages = sortedPages(images.keys()).filter(page => page <= this.lastBasePage);
      writer.write(pages, page => this.#pool.slabs.view(images.get(page)!), true);
      return writer;
    } catch (error) {
      writer.close();
      throw error;
    }
  }
}
