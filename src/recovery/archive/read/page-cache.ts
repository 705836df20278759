/** Caches pages of a restore point in a `PageSpool` (memory, then a temporary file), from which they can be read synchronously. */

import { assert } from '../../../base/lib/assert.ts';
import { IntTable } from '../../../base/lib/int-table.ts';
import { PAGE_SIZE, setHeaderPageCount, headerPageCount } from '../../../core/pages/index.ts';
import type { PageRun, PageSink } from './page-lookup.ts';
import type { ArchivedVersionPages } from './page-overlay.ts';
import type { PageReader } from './page-reader.ts';
import { PageSpool } from './page-spool.ts';

/** One read of the archive fetches at most this many pages (16 MiB). It is also the limit of read-ahead. */
const WINDOW_PAGES = 4096;
/** A stream yields at most this many pages at a time. */
const MAX_RANGE_PAGES = 256;

/** Page states: not fetched, all zeros, already yielded by `stream`, or `FIRST_SLOT + n` if in slot n of the spool. */
const [ABSENT, ZEROS, CONSUMED, FIRST_SLOT] = [0, 1, 2, 3];

/** Consecutive pages of a database. The consumer may keep and modify `bytes`. */
export interface PageRange {
  readonly key: string;
  readonly first: number;
  readonly bytes: Uint8Array;
}

interface CachedDatabase {
  /** The database size in pages. */
  readonly size: number;
  readonly pageStates: IntTable;
}

/** Methods throw or reject with DqliteError or `FileError`. */
export class ArchivePageCache {
  readonly #reader: PageReader;
  readonly #spool: PageSpool;
  readonly #databases = new Map<string, CachedDatabase>();
  #existingKeys: ReadonlySet<string> | undefined = undefined;
  readonly #sink: PageSink = {
    wants: (key, page) => {
      const database = this.#databases.get(key);
      return database !== undefined && page <= database.size && database.pageStates.get(page) === ABSENT;
    },
    put: (key, page, bytes) =>
      this.#databases.get(key)!.pageStates.set(page, bytes === undefined ? ZEROS : FIRST_SLOT + this.#spool.add(bytes)),
  };

  constructor(reader: PageReader) {
    this.#reader = reader;
    this.#spool = new PageSpool(reader.spool);
  }

  /**
   * Yields all pages of some databases in order. The next window is fetched while the consumer works. Later pages that
   * arrive in the same blocks wait in the spool, so that no block of the log is fetched twice.
   */
  static async *stream(reader: PageReader, keys: readonly string[]): AsyncGenerator<PageRange> {
    const cache = new ArchivePageCache(reader);
    try {
      const windows = splitIntoWindows(keys, await cache.open(keys));
      let fetched = reader.read(windows[0] ?? [], cache.#sink);
      for (const [position, runs] of windows.entries()) {
        await fetched;
        fetched = reader.read(windows[position + 1] ?? [], cache.#sink);
        // Avoid an unhandled rejection if the consumer stops first.
        fetched.catch(() => {});
        for (const run of runs) yield* cache.#takePageRanges(run);
      }
    } finally {
      cache.close();
    }
  }

  /** Opens these databases, which must be done before any other use of them. Returns their sizes in pages. */
  async open(keys: readonly string[]): Promise<number[]> {
    const sizes = await this.#reader.sizesOf(keys);
    for (const [position, key] of keys.entries()) {
      if (!this.#databases.has(key)) this.#databases.set(key, { size: sizes[position]!, pageStates: new IntTable() });
    }
    return sizes;
  }

  exists(key: string): boolean {
    return (this.#existingKeys ??= new Set(this.#reader.keys)).has(key);
  }

  /** Opens a database as of the restore point. If it did not exist then, the result has no pages. */
  async openVersion(key: string): Promise<ArchivedVersionPages> {
    const [size = 0] = await this.open(this.exists(key) ? [key] : []);
    return {
      size,
      page: page => {
        const bytes = new Uint8Array(PAGE_SIZE);
        return this.read(key, page, bytes) ? bytes : undefined;
      },
      fetch: (page, minPages) => this.fetchWithReadAhead(key, page, minPages),
    };
  }

  has(key: string, page: number): boolean {
    return (this.#databases.get(key)?.pageStates.get(page) ?? ABSENT) !== ABSENT;
  }

  /** Copies a page into `target`, or returns false if it has not been fetched. Corrects the page count in page 1. */
  read(key: string, page: number, target: Uint8Array): boolean {
    if (!this.has(key, page)) return false;
    const { size, pageStates } = this.#databases.get(key)!;
    const state = pageStates.get(page);
    if (state === ZEROS) target.fill(0);
    else this.#spool.read(state - FIRST_SLOT, target);
    if (page === 1 && headerPageCount(target) !== size) setHeaderPageCount(target, size);
    return true;
  }

  /**
   * Fetches a page with read-ahead. The read-ahead is as long as the run of cached pages next to the page, and at least
   * `minPages`. It therefore doubles during a scan in either direction, and does not slow down scattered reads.
   */
  fetchWithReadAhead(key: string, page: number, minPages = 1): Promise<void> {
    const cachedRun = (step: number): number => {
      let count = 0;
      while (count < WINDOW_PAGES && this.has(key, page + step * (count + 1))) count++;
      return count;
    };
    const [before, after] = [cachedRun(-1), cachedRun(1)];
    const first = before > 0 ? page : Math.max(1, page + 1 - Math.max(1, after));
    return this.#fetch(key, first, page - 1 + Math.max(before, minPages));
  }

  /** Fetches scattered pages of several databases with as few requests as possible. */
  async fetchPages(wanted: Iterable<readonly [key: string, pages: Iterable<number>]>): Promise<void> {
    const runs = [...wanted].flatMap(([key, pages]) =>
      [...pages].filter(page => this.#sink.wants(key, page)).map(first => ({ key, first, count: 1 })),
    );
    if (runs.length > 0) await this.#reader.read(runs, this.#sink);
  }

  /** Fetches a whole database. */
  fetchDatabase(key: string, onProgress?: (share: number) => void): Promise<void> {
    return this.#fetch(key, 1, Infinity, onProgress);
  }

  /** Empties the cache if it exceeds `maxBytes`, or if the spool is using extra memory because its file cannot grow. */
  trim(maxBytes: number): void {
    if (this.#spool.bytes <= maxBytes && !this.#spool.isShortOfDisk) return;
    this.#spool.clear();
    for (const { pageStates } of this.#databases.values()) pageStates.truncate(0);
  }

  close(): void {
    this.#spool.close();
  }

  async #fetch(key: string, first: number, last: number, onProgress?: (share: number) => void): Promise<void> {
    const end = 1 + Math.min(last, this.#databases.get(key)!.size);
    for (let start = first; start < end; start += WINDOW_PAGES) {
      const count = Math.min(WINDOW_PAGES, end - start);
      await this.#reader.read([{ key, first: start, count }], this.#sink);
      onProgress?.((start + count - first) / (end - first));
    }
  }

  *#takePageRanges({ key, first, count }: PageRun): Generator<PageRange> {
    const { pageStates } = this.#databases.get(key)!;
    for (let start = first; start < first + count; start += MAX_RANGE_PAGES) {
      const bytes = new Uint8Array(Math.min(MAX_RANGE_PAGES, first + count - start) * PAGE_SIZE);
      for (let page = start, offset = 0; offset < bytes.length; page++, offset += PAGE_SIZE) {
        const isFetched = this.read(key, page, bytes.subarray(offset, offset + PAGE_SIZE));
        assert(isFetched, 'a lookup delivers every page of its runs');
        if (pageStates.get(page) >= FIRST_SLOT) this.#spool.free(pageStates.get(page) - FIRST_SLOT);
        pageStates.set(page, CONSUMED);
      }
      yield { key, first: start, bytes };
    }
  }
}

/** Splits the pages into windows of `WINDOW_PAGES`. One window may span many small databases, because they share blocks. */
function splitIntoWindows(keys: readonly string[], sizes: readonly number[]): PageRun[][] {
  const windows: PageRun[][] = [];
  let room = 0;
  for (const [position, key] of keys.entries()) {
    for (let first = 1; first <= sizes[position]!;) {
      if (room === 0) {
        windows.push([]);
        room = WINDOW_PAGES;
      }
      const count = Math.min(room, sizes[position]! + 1 - first);
      windows.at(-1)!.push({ key, first, count });
      [first, room] = [first + count, room - count];
    }
  }
  return windows;
}
