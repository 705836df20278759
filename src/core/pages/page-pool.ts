/** The resources that all databases of a node share: memory for changed pages, the page file for the rest, and size limits. */

import type { CopyBytes } from '../../base/lib/bytes.ts';
import { schemaCookie } from './header.ts';
import type { PageFile } from './page-file.ts';
import { PAGE_SIZE, PageSlabs } from './slabs.ts';
import { EMPTY_STORED_VERSION, type StoredVersion } from './stored-version.ts';

/** The image number of a cold page: a page that is only in the page file. */
export const COLD_IMAGE = -1;

/** The locations of all pages of one database version. */
export interface PageMapping {
  /** The database size in pages. */
  readonly size: number;
  /** The images of the in-memory pages, by page number. Page 1 is always in memory. */
  readonly images: ReadonlyMap<number, number>;
  /** The version in the page file that holds all other pages. */
  readonly stored: StoredVersion;
}

export const NO_PAGES: PageMapping = { size: 0, images: new Map(), stored: EMPTY_STORED_VERSION };

/** All limits are in pages. */
export interface PageLimits {
  /** The maximum size of all databases together. */
  maxDatabasePages: number;
  /** The maximum size of a transaction while some member cannot apply transactions split across log entries. */
  maxUnsplitPages: number;
  /** A transaction with more pages in memory spills them to the page file. */
  spillPages: number;
}

/** Reads up to this size use a loop, which is faster than `subarray`. SQLite reads 16 header bytes per transaction. */
const SHORT_READ_BYTES = 32;

const scratch = new Uint8Array(PAGE_SIZE);

const copyWithSet: CopyBytes = (source, start, end, target, at) => target.set(source.subarray(start, end), at);

export class PagePool {
  readonly slabs: PageSlabs;
  /** The page file; undefined if all pages stay in memory. */
  file: PageFile | undefined = undefined;
  limits: PageLimits = {
    maxDatabasePages: Infinity,
    maxUnsplitPages: Infinity,
    spillPages: Infinity,
  };
  /** The size of the newest versions of all databases together, in pages. */
  databasePages = 0;
  /** Copies out of the slabs. A thread that scans many pages sets the host's function, which is faster. */
  copyBytes: CopyBytes = copyWithSet;

  constructor(slabs: PageSlabs = new PageSlabs()) {
    this.slabs = slabs;
  }

  /** Returns the free space on the page file's disk, or Infinity if it is unknown. */
  freeDiskBytes(): number {
    try {
      return this.file?.file.freeBytes() ?? Infinity;
    } catch {
      return Infinity;
    }
  }

  /** Copies the page at offset `at` of `source` into a new image, and returns the image's number. */
  storeImage(source: Uint8Array, at = 0): number {
    const image = this.slabs.allocate();
    this.overwrite(image, source, at);
    return image;
  }

  overwrite(image: number, source: Uint8Array, at: number): void {
    const page = source.length === PAGE_SIZE ? source : source.subarray(at, at + PAGE_SIZE);
    this.slabs.bytesOf(image).set(page, this.slabs.offsetOf(image));
  }

  schemaCookieOf(image: number): number {
    return schemaCookie(this.slabs.bytesOf(image), this.slabs.offsetOf(image));
  }

  /** Copies `size` bytes from offset `from` of an image to offset `at` of `target`. */
  copy(image: number, target: Uint8Array, at: number, from: number, size: number): void {
    const slab = this.slabs.bytesOf(image);
    const start = this.slabs.offsetOf(image) + from;
    if (size <= SHORT_READ_BYTES) for (let i = 0; i < size; i++) target[at + i] = slab[start + i]!;
    else this.copyBytes(slab, start, start + size, target, at);
  }

  /** Like `copy`, for a page in the page file. Returns whether it had to read the disk. Throws like `PageFile`. */
  copyCold(stored: StoredVersion, page: number, target: Uint8Array, at: number, from: number, size: number): boolean {
    if (size === PAGE_SIZE) return this.file!.read(stored, page, target, at);
    const hasWaited = this.file!.read(stored, page, scratch, 0);
    target.set(scratch.subarray(from, from + size), at);
    return hasWaited;
  }

  /** Returns a view of `image`, or reads a cold page into `buffer` if given. Meant for bulk reads, so it does not fill the cache. */
  content(image: number, stored: StoredVersion, page: number, buffer?: Uint8Array): Uint8Array {
    return image === COLD_IMAGE ? this.readColdPage(stored, page, buffer) : this.slabs.view(image);
  }

  readColdPage(stored: StoredVersion, page: number, buffer: Uint8Array = new Uint8Array(PAGE_SIZE)): Uint8Array {
    this.file!.read(stored, page, buffer, 0, false);
    return buffer;
  }
}
