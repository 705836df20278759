/**
 * Chooses the size of the parts of large transactions. Entries of other databases wait until a part is committed. So a
 * part may take about twice as long as a small entry, on any disk and network and under any load.
 */

const MIN_PAGES = 16;
const INITIAL_PAGES = 64;
/** A part may also take this much longer, because a commit of a few milliseconds is not noticeable. */
const GRACE_MS = 4;
/** The weight of the newest commit in the mean. */
const SMOOTHING = 0.2;

export class PartSizer {
  readonly #maxPages: number;
  readonly #minPages: number;
  /** The mean time until a small entry is committed that waits for no other. */
  #quickMs: number | undefined = undefined;
  /** The size of the next part, in pages. */
  pages: number;

  constructor(maxPages: number) {
    this.#maxPages = maxPages;
    this.#minPages = Math.min(MIN_PAGES, maxPages);
    this.pages = Math.min(INITIAL_PAGES, maxPages);
  }

  /** Records the commit time of such an entry. */
  quickCommitted(ms: number): void {
    this.#quickMs = this.#quickMs === undefined ? ms : this.#quickMs + (ms - this.#quickMs) * SMOOTHING;
  }

  /** Records how long the last part took to be committed. */
  partCommitted(ms: number): void {
    if (this.#quickMs === undefined || this.pages === this.#minPages) this.quickCommitted(ms);
    const goodMs = 2 * this.#quickMs! + GRACE_MS;
    if (ms <= goodMs) this.pages = Math.min(this.pages * 2, this.#maxPages);
    else if (ms > 1.5 * goodMs) this.pages = Math.max(this.pages >> 1, this.#minPages);
  }
}
