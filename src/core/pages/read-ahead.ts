/**
 * Detects scans among the cache misses of one thread, and reads their pages in runs (design rules, "The page file").
 *
 * A scan advances through *windows* of consecutive page numbers. Each window costs one read, which starts at the slot of its
 * first page. Pages outside that read are read individually, so even a fragmented file is never read more than twice.
 */

import type { BlockingFile } from '../../base/lib/blocking-file.ts';
import { PAGE_SIZE } from './slabs.ts';
import { checksumOf, pageTableOf, type StoredVersion } from './stored-version.ts';

/** This many consecutive cache misses on ascending pages count as a scan. */
const MIN_SCAN_PAGES = 8;
/** The pages of a table alternate with those of its indexes, so a scan may advance by this many pages at once. */
const MAX_SCAN_STRIDE = 4;
/** A window is as long as the scan so far, up to this many pages. */
const WINDOW_PAGES = 64;

export class ReadAhead {
  readonly #file: BlockingFile;
  readonly #slotOf: (version: StoredVersion, page: number) => number;
  #lastPage = 0;
  #sequentialMisses = 0;
  /** The only version for which the buffer is valid. Slots are reused, and new content can have the same checksum. */
  #version: StoredVersion | undefined = undefined;
  #firstPage = 0;
  #endPage = 0;
  #firstSlot = 0;
  #slotCount = 0;
  #buffer: Uint8Array | undefined = undefined;

  constructor(file: BlockingFile, slotOf: (version: StoredVersion, page: number) => number) {
    this.#file = file;
    this.#slotOf = slotOf;
  }

  /** Records a cache miss, and returns whether it is part of a scan. */
  isScanning(page: number): boolean {
    const step = page - this.#lastPage;
    const isNext = step > 0 && step <= MAX_SCAN_STRIDE;
    this.#lastPage = page;
    // Reads of interior B-tree pages interrupt a scan, so a jump only halves the count.
    this.#sequentialMisses = isNext
      ? Math.min(this.#sequentialMisses + 1, 2 * WINDOW_PAGES)
      : this.#sequentialMisses >> 1;
    return isNext && this.#sequentialMisses >= MIN_SCAN_PAGES;
  }

  /** Opens a new window if the page is outside the current window. Returns whether it opened one, which may have read the disk. */
  advance(version: StoredVersion, page: number, slot: number): boolean {
    const isOutside = version !== this.#version || page < this.#firstPage || page >= this.#endPage;
    if (isOutside) this.#openWindow(version, page, slot);
    return isOutside;
  }

  /** Returns a view of a verified page, valid until `advance`, or undefined if the caller must read the slot. */
  read(slot: number, checksum: number): Uint8Array | undefined {
    const index = slot - this.#firstSlot;
    if (index < 0 || index >= this.#slotCount) return undefined;
    const content = this.#buffer!.subarray(index * PAGE_SIZE, (index + 1) * PAGE_SIZE);
    return checksumOf(content) === checksum ? content : undefined;
  }

  #openWindow(version: StoredVersion, page: number, slot: number): void {
    const size = Math.min(this.#sequentialMisses, WINDOW_PAGES);
    this.#version = version;
    this.#firstPage = page;
    this.#endPage = page + 1;
    this.#firstSlot = slot;
    this.#slotCount = 0;
    let [count, useful] = [1, 1];
    try {
      // Keep a window within one page table, so that a damaged page table affects only the reads that need it.
      while (this.#endPage < page + size && pageTableOf(this.#endPage) === pageTableOf(page)) {
        const index = this.#slotOf(version, this.#endPage++) - slot;
        if (index <= 0 || index >= size) continue;
        count = Math.max(count, index + 1);
        useful++;
      }
      if (useful === 1 || 2 * useful < count) return;
      this.#buffer ??= new Uint8Array(WINDOW_PAGES * PAGE_SIZE);
      this.#file.read(this.#buffer.subarray(0, count * PAGE_SIZE), slot * PAGE_SIZE);
      this.#slotCount = count;
    } catch {
      // Ignore the error: the bad sector may be in a page that the scan skips. A needed page fails when read on its own.
    }
  }
}
