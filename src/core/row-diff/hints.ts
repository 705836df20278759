const CHUNK_PAGES = 1024;

/**
 * Remembers where earlier diffs found a page: the root of a B-tree page, or the page before an overflow page. Every
 * hint is checked against the pages before it is used, so hints from any version are safe. Takes at most 4 bytes a page.
 */
export class PageHints {
  readonly #chunks = new Map<number, Uint32Array>();

  /** Returns 0 if there is no hint. */
  get(page: number): number {
    return this.#chunks.get(Math.floor(page / CHUNK_PAGES))?.[page % CHUNK_PAGES] ?? 0;
  }

  set(page: number, hint: number): void {
    const key = Math.floor(page / CHUNK_PAGES);
    const chunk = this.#chunks.get(key) ?? new Uint32Array(CHUNK_PAGES);
    this.#chunks.set(key, chunk);
    chunk[page % CHUNK_PAGES] = hint;
  }
}
