/** Finds the queries that have read a changed page. */

import { PageSet } from '../../pages/index.ts';

/** Page lists longer than this are binary-searched instead of indexed, because an index entry takes about 40 times the memory. */
const MAX_INDEXED_PAGES = 64;
const INDEX_ENTRY_BYTES = 160;

/** Returns whether `page` is in the sorted list `pages`. An undefined list stands for all pages. */
export function hasPage(pages: Uint32Array | undefined, page: number): boolean {
  if (pages === undefined) return true;
  let low = 0;
  for (let high = pages.length; low < high;) {
    const middle = (low + high) >> 1;
    if (pages[middle]! < page) low = middle + 1;
    else high = middle;
  }
  return pages[low] === page;
}

const isIndexed = (pages: Uint32Array): boolean => pages.length <= MAX_INDEXED_PAGES;

/** Returns about how much memory it takes to watch these pages. */
export const watchMemoryBytes = (pages: Uint32Array | undefined): number =>
  pages === undefined ? 0 : isIndexed(pages) ? pages.length * INDEX_ENTRY_BYTES : pages.byteLength;

export class PageWatchers<Watcher> {
  readonly #byPage = new Map<number, Set<Watcher>>();
  readonly #indexedWatchers = new Map<Watcher, Uint32Array>();
  readonly #unindexedWatchers = new Map<Watcher, Uint32Array | undefined>();

  /** Registers a watcher for `pages` (undefined: all pages). The watcher must not be registered already. */
  add(watcher: Watcher, pages: Uint32Array | undefined): void {
    if (pages === undefined || !isIndexed(pages)) {
      this.#unindexedWatchers.set(watcher, pages);
      return;
    }
    this.#indexedWatchers.set(watcher, pages);
    for (const page of pages) this.#byPage.set(page, (this.#byPage.get(page) ?? new Set()).add(watcher));
  }

  delete(watcher: Watcher): void {
    for (const page of this.#indexedWatchers.get(watcher) ?? []) {
      const watchers = this.#byPage.get(page)!;
      watchers.delete(watcher);
      if (watchers.size === 0) this.#byPage.delete(page);
    }
    this.#indexedWatchers.delete(watcher);
    this.#unindexedWatchers.delete(watcher);
  }

  /** Returns the watchers of any of these pages. */
  watchersOf(changed: readonly number[]): Set<Watcher> {
    const found = new Set<Watcher>();
    for (const page of changed) for (const watcher of this.#byPage.get(page) ?? []) found.add(watcher);
    // After a large commit, look up each watcher's pages in a set. A binary search per changed page would block the node.
    const set = new PageSet();
    if (changed.length > MAX_INDEXED_PAGES && this.#unindexedWatchers.size > 0)
      for (const page of changed) set.add(page);
    for (const [watcher, pages] of this.#unindexedWatchers) {
      const isShorter = pages !== undefined && pages.length < set.size;
      if (isShorter ? pages.some(page => set.has(page)) : changed.some(page => hasPage(pages, page)))
        found.add(watcher);
    }
    return found;
  }
}
