/** What a statement's result depends on. The VFS fills it while it is set as `Vfs.readSet`. */

/** Beyond 256 MiB of pages, a list costs more memory than the runs that it saves are worth. */
const MAX_PAGES = 65_536;

export interface Dependencies {
  /** Page numbers in ascending order. Undefined if the result may depend on any page. */
  readonly pages: Uint32Array | undefined;
  /** Whether the statement has read the current time. */
  readonly usedClock: boolean;
}

/** SQLite does not call the VFS for a page in its cache, so the cache must be empty when the statement starts. */
export class ReadSet {
  readonly #pages = new Set<number>();
  usedClock = false;

  add(page: number): void {
    if (this.#pages.size <= MAX_PAGES) this.#pages.add(page);
  }

  get dependencies(): Dependencies {
    const pages = this.#pages.size > MAX_PAGES ? undefined : Uint32Array.from(this.#pages).sort();
    return { pages, usedClock: this.usedClock };
  }
}
