/** Records the pages and clock reads that a statement's result depends on. The VFS fills the set in `Vfs.readSet`. */

/** The most pages that a read set tracks (256 MiB). Beyond that, the list's memory cost outweighs the saved query reruns. */
const MAX_PAGES = 65_536;

export interface ReadDependencies {
  /** Page numbers in ascending order. Undefined if the result may depend on any page. */
  readonly pages: Uint32Array | undefined;
  /** Whether the statement has read the current time. */
  readonly usedClock: boolean;
}

/** Records the pages that a statement reads. SQLite's page cache must start empty, because cache hits bypass the VFS. */
export class ReadSet {
  readonly #pages = new Set<number>();
  usedClock = false;

  add(page: number): void {
    if (this.#pages.size <= MAX_PAGES) this.#pages.add(page);
  }

  get dependencies(): ReadDependencies {
    const pages = this.#pages.size > MAX_PAGES ? undefined : Uint32Array.from(this.#pages).sort();
    return { pages, usedClock: this.usedClock };
  }
}
