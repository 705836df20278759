/**
 * The page table of a partial mirror, which caches only some pages of a database (design rules, "Partial mirrors"). It
 * has the layout of `shared-table.ts`, but all pages are cold, so it holds only page versions. The cache is keyed by
 * page number and page version, so a changed page cannot be found under its old content.
 */

import { allocateCache, PageCache } from './page-cache.ts';
import { NOTICES_CELL, cellIndex, memoryBarrier, SIZE_PSEUDO_PAGE, VERSION_CELL } from './shared-table.ts';
import type { HeldVersion, TableNotice } from './shared-table.ts';
import { EMPTY_STORED_VERSION } from './stored-version.ts';

const MAX_PAGE_VERSION = 2 ** 31 - 1;

/** Returns the cache key of a page's content. `firstVersion` is the version from which the table's page versions count. */
export const cacheKey = (firstVersion: number, pageVersion: number): number => (firstVersion + pageVersion) | 0;

export class PartialMirrorTable {
  readonly #post: (notice: TableNotice) => void;
  readonly #cache: PageCache;
  readonly #responseCounter = new Int32Array(new SharedArrayBuffer(4));
  #cells: Int32Array = new Int32Array(0);
  #tableNumber: number;
  #firstVersion = 0;
  #version = 0;

  /** `post` sends a notice to all readers. Table numbers continue after `lastNumber`, their previous table's. */
  constructor(post: (notice: TableNotice) => void, cacheBytes: number, lastNumber: number) {
    this.#post = post;
    this.#cache = new PageCache(allocateCache(cacheBytes));
    this.#tableNumber = lastNumber;
  }

  /** The notice that announces the current table. A new reader must receive it first. */
  get initialNotice(): TableNotice {
    const remote = {
      cache: this.#cache.memory,
      firstVersion: this.#firstVersion,
      responseCounter: this.#responseCounter,
    };
    const places = { memories: [], base: EMPTY_STORED_VERSION, file: undefined, remote };
    return { kind: 'table', number: this.#tableNumber, cells: this.#cells, places };
  }

  get newest(): HeldVersion {
    return { table: this.#tableNumber, version: this.#cells[VERSION_CELL]! };
  }

  /** Publishes the next version in the table, if anything has changed. The first call must pass 'all'. */
  publishChange(pages: readonly number[] | 'all', size: number): void {
    const cells = this.#cells;
    const sizeBefore = cells[cellIndex(SIZE_PSEUDO_PAGE)]!;
    if (pages !== 'all' && pages.length === 0 && size === sizeBefore) return;
    const pageVersion = ++this.#version - this.#firstVersion;
    if (pages === 'all' || pageVersion > MAX_PAGE_VERSION || cellIndex(size) + 1 >= cells.length)
      return this.#rebuild(size);
    for (const page of pages) Atomics.store(cells, cellIndex(page) + 1, pageVersion);
    for (let page = size + 1; page <= sizeBefore; page++) Atomics.store(cells, cellIndex(page) + 1, pageVersion);
    if (size !== sizeBefore) {
      Atomics.store(cells, cellIndex(SIZE_PSEUDO_PAGE) + 1, pageVersion);
      Atomics.store(cells, cellIndex(SIZE_PSEUDO_PAGE), size);
    }
    Atomics.store(cells, VERSION_CELL, pageVersion);
    memoryBarrier(cells);
  }

  /** Caches a page of the newest version. */
  fill(page: number, content: Uint8Array): void {
    this.#cache.fill(page, cacheKey(this.#firstVersion, this.#cells[cellIndex(page) + 1]!), content);
  }

  /** Wakes the reader that is waiting for a page. */
  wakeReader(): void {
    Atomics.add(this.#responseCounter, 0, 1);
    Atomics.notify(this.#responseCounter, 0);
  }

  /** Notifies all readers that the database is closed, which invalidates their running reads. */
  close(): void {
    this.#post({ kind: 'closed' });
    Atomics.add(this.#cells, NOTICES_CELL, 1);
    this.wakeReader();
  }

  /** Starts a table whose page versions are all new, which invalidates the whole cache. */
  #rebuild(size: number): void {
    const old = this.#cells;
    this.#cells = new Int32Array(new SharedArrayBuffer(4 * cellIndex(2 * size + 1)));
    this.#cells[cellIndex(SIZE_PSEUDO_PAGE)] = size;
    this.#tableNumber++;
    this.#firstVersion = this.#version;
    this.#post(this.initialNotice);
    if (old.length > 0) Atomics.add(old, NOTICES_CELL, 1);
  }
}
