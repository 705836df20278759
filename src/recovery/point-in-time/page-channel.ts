/**
 * Carries pages from the thread that reads the archive to the threads that run historical queries. SQLite cannot wait
 * for a promise, so a query thread posts a request and blocks until the reply is in their shared memory. A statement
 * therefore runs once, however many pages it needs.
 */

import type { ArchivePageCache } from '../archive/index.ts';
import { decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { SQLITE_IOERR_READ } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE, rawPageCount } from '../../core/pages/index.ts';
import { SqlError, type PageSource } from '../../core/sqlite/index.ts';

export interface PageRequest {
  readonly kind: 'pages';
  /** The 1-based position of the database among those of the restore point. */
  readonly database: number;
  readonly page: number;
  /** The maximum number of pages in the reply. Pages after `page` are included only if they have already been fetched. */
  readonly maxPages: number;
  readonly memory: SharedArrayBuffer;
}

/** The shared memory starts with a status: 0 while waiting, then the page count, or minus an error message's length. */
const STATUS_BYTES = 8;
const MAX_REPLY_PAGES = 64;
/** Each query thread caches this many pages (16 MiB). */
const CACHE_LINES = 4096;
/** The shared page cache is cleared at this size, so that a long scan does not fill the disk. */
const MAX_CACHE_BYTES = 1024 * 1024 * 1024;

/** Answers a request for pages of the database `key`. Never rejects. */
export async function servePages(cache: ArchivePageCache, key: string, request: PageRequest): Promise<void> {
  const { page, maxPages, memory } = request;
  const [status, reply] = [new Int32Array(memory, 0, 1), new Uint8Array(memory, STATUS_BYTES)];
  try {
    await cache.open([key]);
    // Loop, because another request may trim the cache between the fetch and the read.
    while (!cache.has(key, page)) {
      cache.trim(MAX_CACHE_BYTES);
      await cache.fetchWithReadAhead(key, page);
    }
    let count = 0;
    while (count < maxPages && cache.read(key, page + count, pageIn(reply, count))) count++;
    Atomics.store(status, 0, count);
  } catch (error) {
    const hint = error instanceof DqliteError && error.hint !== undefined ? ` (${error.hint})` : '';
    const message = encodeUtf8(`the archive cannot be read: ${messageOf(error)}${hint}`).subarray(0, reply.length);
    reply.set(message);
    Atomics.store(status, 0, -message.length);
  }
  Atomics.notify(status, 0);
}

/** The query thread's end of the channel: requests pages, blocks until they arrive, and caches them. */
export class PageChannel {
  readonly #send: (request: PageRequest) => void;
  readonly #wrapWait: (wait: () => void) => void;
  readonly #memory = new SharedArrayBuffer(STATUS_BYTES + MAX_REPLY_PAGES * PAGE_SIZE);
  /** A direct-mapped cache. Each line's tag identifies the page that it holds. */
  readonly #cacheLines = new Uint8Array(CACHE_LINES * PAGE_SIZE);
  readonly #cacheTags = new Float64Array(CACHE_LINES);

  /** `wrapWait` wraps each blocking wait, so that the caller can measure it. */
  constructor(send: (request: PageRequest) => void, wrapWait: (wait: () => void) => void = wait => wait()) {
    this.#send = send;
    this.#wrapWait = wrapWait;
  }

  /** Returns a database's page source, or undefined for number 0: a database that is not in the archive. */
  readonly sourceOf = (database: number): PageSource | undefined => {
    if (database === 0) return undefined;
    let pageCount: number | undefined;
    return {
      pageCount: () => (pageCount ??= rawPageCount(this.#page(database, 1))),
      page: page => this.#page(database, page),
    };
  };

  #page(database: number, page: number): Uint8Array {
    if (!this.#isCached(database, page)) this.#fetch(database, page);
    return pageIn(this.#cacheLines, cacheLineOf(database, page));
  }

  #isCached(database: number, page: number): boolean {
    return page > 0 && this.#cacheTags[cacheLineOf(database, page)] === cacheTagOf(database, page);
  }

  #fetch(database: number, page: number): void {
    const memory = this.#memory;
    const [status, reply] = [new Int32Array(memory, 0, 1), new Uint8Array(memory, STATUS_BYTES)];
    let maxPages = 1;
    while (maxPages < MAX_REPLY_PAGES && this.#isCached(database, page - maxPages)) maxPages++;
    Atomics.store(status, 0, 0);
    this.#wrapWait(() => {
      this.#send({ kind: 'pages', database, page, maxPages, memory });
      // Wait in a loop, because a late notification for the previous reply can wake this thread early.
      while (Atomics.load(status, 0) === 0) Atomics.wait(status, 0, 0);
    });
    const count = Atomics.load(status, 0);
    if (count < 0) throw new SqlError(SQLITE_IOERR_READ, decodeUtf8(reply.slice(0, -count)));
    for (let i = 0; i < count; i++) {
      const line = cacheLineOf(database, page + i);
      this.#cacheLines.set(pageIn(reply, i), line * PAGE_SIZE);
      this.#cacheTags[line] = cacheTagOf(database, page + i);
    }
  }
}

const pageIn = (pages: Uint8Array, position: number): Uint8Array =>
  pages.subarray(position * PAGE_SIZE, (position + 1) * PAGE_SIZE);
/** The odd factor spreads the first pages of different databases over the cache. */
const cacheLineOf = (database: number, page: number): number => (page + 509 * database) % CACHE_LINES;
const cacheTagOf = (database: number, page: number): number => database * 2 ** 32 + page;
