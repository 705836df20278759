/** Read-only `SqlitePages` for a single version, which the node's thread keeps pinned for this thread. */

import { COLD_IMAGE, type PageLimits, type PagePool } from './page-pool.ts';
import type { SharedVersion } from './shared-version.ts';
import type { Pin, SqlitePages } from './sqlite-pages.ts';

export class PinnedPages implements SqlitePages {
  readonly mayShrink = true;
  readonly committed: number;
  readonly newest: number;
  readonly limits: PageLimits;
  readonly #pool: PagePool;
  readonly #version: SharedVersion;
  /** The result of the last search in `pages`. */
  #position = 0;

  constructor(pool: PagePool, version: SharedVersion) {
    this.#pool = pool;
    this.#version = version;
    this.limits = pool.limits;
    this.committed = this.newest = version.version;
  }

  sizeAt(): number {
    return this.#version.size;
  }

  #imageOf(page: number): number {
    const { pages, images } = this.#version;
    // Fast path: when all pages up to this one are in memory, as in a small database, the page number gives the index.
    if (page <= pages.length && pages[page - 1] === page) return images[page - 1]!;
    // In a scan, the result is the same as the last one, or the next.
    const last = this.#position;
    let low = last > 0 && pages[last - 1]! < page ? last : 0;
    let high = last + 1 < pages.length && pages[last + 1]! >= page ? last + 1 : pages.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (pages[middle]! < page) low = middle + 1;
      else high = middle;
    }
    this.#position = low;
    return low < pages.length && pages[low] === page ? images[low]! : COLD_IMAGE;
  }

  read(page: number, _version: number, target: Uint8Array, at: number, from: number, size: number): boolean {
    const image = this.#imageOf(page);
    if (image === COLD_IMAGE) return this.#pool.copyCold(this.#version.stored, page, target, at, from, size);
    this.#pool.copy(image, target, at, from, size);
    return false;
  }

  firstPage(): Uint8Array {
    return this.#pool.slabs.view(this.#imageOf(1));
  }

  schemaCookieAt(): number {
    return this.#pool.schemaCookieOf(this.#imageOf(1));
  }

  pin(): Pin {
    return this.#version;
  }

  unpin(): void {}

  allowsSize(): boolean {
    return true;
  }

  /** Always throws: SQLite never gets the write lock on a read thread. */
  begin(): never {
    throw new Error('a read thread does not hold the write lock');
  }

  publish(): never {
    return this.begin();
  }

  skipVersion(): never {
    return this.begin();
  }
}
