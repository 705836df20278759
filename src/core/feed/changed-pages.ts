import { PageSet } from '../pages/index.ts';

/** Above this many pages, a bitmap replaces the `Set`, which takes about 30 bytes per page and throws beyond 2^24 pages. */
const MAX_LISTED_PAGES = 16_384;

/** The numbers of the pages that a step has changed. A snapshot or a VACUUM changes all pages of a database. */
export class ChangedPageSet {
  #pages: Set<number> | PageSet = new Set();

  get size(): number {
    return this.#pages.size;
  }

  has(page: number): boolean {
    return this.#pages.has(page);
  }

  addAll(pages: Iterable<number>): void {
    for (const page of pages) {
      this.#pages.add(page);
      if (this.#pages instanceof PageSet || this.#pages.size <= MAX_LISTED_PAGES) continue;
      const listed = this.#pages;
      this.#pages = new PageSet();
      this.addAll(listed);
    }
  }

  [Symbol.iterator](): Iterator<number> {
    return (this.#pages instanceof PageSet ? this.#pages.toArray() : this.#pages).values();
  }
}
