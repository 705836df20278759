const CHUNK_PAGES = 1024;

/**
 * Remembers where earlier diffs found a page: for a B-tree page, its tree's root; for an overflow page, its predecessor.
 * Every hint is verified before it is used, so hints from any version are safe. Uses at most 4 bytes per page.
 */
export class PageHints {
  readonly #chunks = new Map<number, Uint32Array>();

  /** Returns 0 if there is no hint. */
  get(page: number): number {
    return this.#chunks.get(Math.floor(page / CHUNK_PAGES))?.[page % CHUNK_PAGES] ?? 0;
  }

  set(page: number, hint: number): void {
    const key = Math.floor(page / CHUNK_PAGES);
    const chunk = this.#chunks.getOrInsertComputed(key, () => new Uint32Array(CHUNK_PAGES));
    chunk[page % CHUNK_PAGES] = hint;
  }
}
