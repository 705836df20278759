/**
 * Detects scans among the cache misses of one thread, and reads their pages in runs (design rules, "The page file").
 *
 * A scan advances through *windows* of consecutive page numbers. The slots of a window are grouped into runs, and a run is
 * read when the scan first needs one of its pages. A cache miss therefore never waits for more than one run.
 */

import type { BlockingFile } from '../../base/lib/blocking-file.ts';
import { PAGE_SIZE } from './slabs.ts';
import { isRunInOrder, MAX_RUN_SLOTS, pageAt, runsOf, scatterRun, type SlotRun } from './slot-runs.ts';
import { checksumOf, PAGES_PER_TABLE, pageTableOf, type StoredVersion } from './stored-version.ts';

/** This many consecutive cache misses on ascending pages count as a scan. */
const MIN_SCAN_PAGES = 8;
/** The pages of a table alternate with those of its indexes, so a scan may advance by this many pages at once. */
const MAX_SCAN_STRIDE = 4;
/**
 * A window is as long as the scan so far. After this many pages, it covers the rest of the page table, because updates shuffle the
 * pages of a table among its homes.
 */
const LONG_SCAN_PAGES = 64;

let runBuffer: Uint8Array | undefined;

export class ReadAhead {
  readonly #file: BlockingFile;
  readonly #slotOf: (version: StoredVersion, page: number) => number;
  #lastPage = 0;
  #sequentialMisses = 0;
  /** The only version for which the buffer is valid. Slots are reused, and new content can have the same checksum. */
  #version: StoredVersion | undefined = undefined;
  #firstPage = 0;
  /** The following fields have one item for each page of the window. */
  #locations = new Int32Array(0);
  /** `loaded` if the page is in the buffer, and undefined if the caller must read it. */
  #runs: (SlotRun | 'loaded' | undefined)[] = [];
  #buffer = new Uint8Array(0);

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
      ? Math.min(this.#sequentialMisses + 1, PAGES_PER_TABLE)
      : this.#sequentialMisses >> 1;
    return (isNext || this.#isInWindow(page)) && this.#sequentialMisses >= MIN_SCAN_PAGES;
  }

  /** Loads the run with this page, unless it is loaded. Returns whether that may have read the disk. */
  advance(version: StoredVersion, page: number): boolean {
    const isOutside = version !== this.#version || !this.#isInWindow(page);
    try {
      if (isOutside) this.#openWindow(version, page);
      const run = this.#runs[page - this.#firstPage];
      if (run === undefined || run === 'loaded') return isOutside;
      this.#load(run);
    } catch {
      // Ignore the error: the bad sector may be in a page that the scan skips. A needed page fails when read on its own.
    }
    return true;
  }

  /** Returns a verified view of the page just passed to `advance`, or undefined if the caller must read its slot. */
  read(page: number, checksum: number): Uint8Array | undefined {
    if (this.#runs[page - this.#firstPage] !== 'loaded') return undefined;
    const content = pageAt(this.#buffer, page - this.#firstPage);
    return checksumOf(content) === checksum ? content : undefined;
  }

  #isInWindow(page: number): boolean {
    return page >= this.#firstPage && page < this.#firstPage + this.#runs.length;
  }

  #openWindow(version: StoredVersion, page: number): void {
    // Keep a window within one page table, so that a damaged page table affects only the reads that need it.
    const restOfTable = (pageTableOf(page) + 1) * PAGES_PER_TABLE + 1 - page;
    const isLong = this.#sequentialMisses >= LONG_SCAN_PAGES;
    const size = isLong ? restOfTable : Math.min(this.#sequentialMisses, restOfTable);
    this.#version = version;
    this.#firstPage = page;
    this.#runs = Array.from({ length: size });
    this.#locations = new Int32Array(2 * size);
    if (this.#buffer.length < size * PAGE_SIZE)
      this.#buffer = new Uint8Array((isLong ? PAGES_PER_TABLE : LONG_SCAN_PAGES) * PAGE_SIZE);
    for (let index = 0; index < size; index++) this.#locations[2 * index] = this.#slotOf(version, page + index);
    for (const run of runsOf(this.#locations)) {
      if (run.indexes.length > 1) for (const index of run.indexes) this.#runs[index] = run;
    }
  }

  #load(run: SlotRun): void {
    // A run that fails is not tried again.
    for (const index of run.indexes) this.#runs[index] = undefined;
    const isInOrder = isRunInOrder(run, this.#locations);
    const target = isInOrder
      ? this.#buffer.subarray(run.indexes[0]! * PAGE_SIZE)
      : (runBuffer ??= new Uint8Array(MAX_RUN_SLOTS * PAGE_SIZE));
    this.#file.read(target.subarray(0, (run.end - run.first) * PAGE_SIZE), run.first * PAGE_SIZE);
    if (!isInOrder) scatterRun(run, this.#locations, target, this.#buffer);
    for (const index of run.indexes) this.#runs[index] = 'loaded';
  }
}
