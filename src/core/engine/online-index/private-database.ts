/** A copy-on-write copy of a committed version, on the build's thread. Large changes spill to the page file. */

import type { OpenBlockingFile } from '../../../base/lib/blocking-file.ts';
import { LOW_SPACE_BYTES } from '../../../base/lib/disk-limits.ts';
import { SQLITE_DONE, SQLITE_FULL, SQLITE_NOMEM, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { attachPool, Flush, LOCK_BYTE_PAGE, PAGE_SIZE, PageSet, PageStore } from '../../pages/index.ts';
import { setHeaderPageCount } from '../../pages/index.ts';
import { catchSqlError, SqlConnection, SqlError, type Sqlite } from '../../sqlite/index.ts';
import type { WriteBase } from '../runners/write-messages.ts';

/** One version of a database. */
export interface Pages {
  readonly size: number;
  /** May return the page in `buffer`, which saves a scan an allocation for each page. */
  page(page: number, buffer?: Uint8Array): Uint8Array;
}

export type PageWrites = Map<number, Uint8Array>;

export interface PrivateResources {
  readonly sqlite: Sqlite;
  readonly openFile: OpenBlockingFile;
  /** See `PageSlabs`. */
  readonly spareBuffers: Uint8Array[];
}

/** SQLite sorts runs of the size of its page cache, and then merges them. A run of this size stays in the CPU's cache. */
const MIN_RUN_KIB = 1024;
/** The merge needs memory for each run, so a large database gets larger runs. */
const MAX_RUNS = 512;

/** Returns the number of the page that extends a database of `size` pages. */
export const pageAfter = (size: number): number => (size + 1 === LOCK_BYTE_PAGE ? size + 2 : size + 1);

/** Returns the result of a row diff function, which never pauses on `Pages`. */
export const resultOf = <T>(work: Generator<undefined, T, void>): T => work.next().value as T;

/** As `Pages`, it is its newest version. It returns copies of pages, so that no bug can overwrite the node's memory. */
export class PrivateDatabase implements Pages {
  /** The committed version. */
  readonly base: Pages;
  readonly #sqlite: Sqlite;
  readonly #store: PageStore;
  #connection: SqlConnection | undefined = undefined;
  #changed = new PageSet();
  readonly #scratchPages: number[] = [];

  constructor({ sqlite, openFile, spareBuffers }: PrivateResources, { version, claim, limits }: WriteBase) {
    const pool = attachPool(version, openFile, spareBuffers, claim);
    // The other limits are about replication and published databases.
    pool.limits.spillPages = limits.spillPages;
    this.#sqlite = sqlite;
    this.#store = new PageStore(pool, version);
    // The pin also keeps this thread from freeing the images of the node's thread.
    this.base = this.snapshot();
  }

  get size(): number {
    return this.#store.size;
  }

  page(page: number, buffer?: Uint8Array): Uint8Array {
    return this.#copyOf(page, this.#store.newest, buffer);
  }

  /** Returns the newest version, which stays readable until `close`. */
  snapshot(): Pages {
    const store = this.#store;
    const { version } = store.pin(store.newest);
    return { size: store.size, page: (page, buffer) => this.#copyOf(page, version, buffer) };
  }

  /** Like `snapshot`, but leaves `limitMemory` at least half of its limit for later changes. Throws SqlError. */
  lastingSnapshot(): Pages {
    this.#spillAbove(this.#store.limits.spillPages / 2);
    return this.snapshot();
  }

  /** Throws SqlError. */
  get connection(): SqlConnection {
    if (this.#connection !== undefined) return this.#connection;
    const connection = (this.#connection = new SqlConnection(this.#sqlite, this.#store, 'session'));
    connection.selectVersion('newest');
    connection.useJournalFiles();
    connection.file.hasWritePermit = true;
    return connection;
  }

  /** Runs internal SQL. Throws SqlError. */
  execute(sql: string): void {
    this.connection.execute(sql);
    this.#commit();
  }

  /** Runs a statement that indexes a whole table, in short sorted runs. `statement` may be called twice. Throws SqlError. */
  withShortRuns(statement: () => void): void {
    const { cacheKib } = this.#sqlite.limits;
    const runKib = Math.max(MIN_RUN_KIB, Math.ceil((this.size * PAGE_SIZE) / 1024 / MAX_RUNS));
    this.execute(`PRAGMA cache_size = -${Math.min(cacheKib, runKib)}`);
    const error = catchSqlError(statement);
    if (error instanceof SqlError && error.code !== SQLITE_NOMEM) throw error;
    this.execute(`PRAGMA cache_size = -${cacheKib}`);
    // The merge holds one key of each run, so very large keys need the longest runs.
    if (error instanceof SqlError) statement();
  }

  /** Runs an internal query, and returns its values as text. Throws SqlError. */
  query(sql: string): string[][] {
    const statement = this.connection.prepareInternal(sql);
    try {
      const rows: string[][] = [];
      let code = statement.step();
      for (; code === SQLITE_ROW; code = statement.step())
        rows.push(Array.from({ length: statement.columnCount }, (_, column) => statement.text(column)));
      if (code !== SQLITE_DONE) throw this.connection.error(code);
      return rows;
    } finally {
      statement.finalize();
    }
  }

  /** Returns the same page for the same position. SQLite does not know these pages, so it never allocates them. */
  scratchPage(position: number): number {
    const pages = this.#scratchPages;
    while (pages.length <= position) pages.push(pageAfter(Math.max(this.size, pages.at(-1) ?? 0)));
    return pages[position]!;
  }

  /** Overwrites pages, bypassing SQLite. No transaction may be open. */
  write(writes: ReadonlyMap<number, Uint8Array>): void {
    const set = this.#store.begin();
    for (const [page, bytes] of writes) set.write(page, bytes);
    set.write(1, this.page(1));
    setHeaderPageCount(set.firstPage!, set.size);
    this.#store.publish(set);
    this.#commit();
  }

  /** Returns the pages that were written since the last call. */
  takeChanged(): Int32Array {
    this.#commit();
    const pages = this.#changed.toArray();
    this.#changed = new PageSet();
    return pages;
  }

  /** Moves the changed pages to the page file if there are many. The newest version must have no snapshot. Throws SqlError. */
  limitMemory(): void {
    this.#spillAbove(this.#store.limits.spillPages);
  }

  #spillAbove(images: number): void {
    const store = this.#store;
    const { pool, newest } = store;
    if (pool.file === undefined || pool.slabs.usedImages <= images) return;
    const flush = new Flush(pool, store.pagesAt(newest));
    try {
      if (pool.freeDiskBytes() < flush.remainingPages * PAGE_SIZE + LOW_SPACE_BYTES)
        throw new SqlError(SQLITE_FULL, "the leader's disk has no room for the index build: free some space");
      store.evict(newest, flush.finish());
    } finally {
      flush.close();
    }
  }

  close(): void {
    this.#connection?.close();
    this.#store.pool.slabs.clear();
  }

  #copyOf(page: number, version: number, copy: Uint8Array = new Uint8Array(PAGE_SIZE)): Uint8Array {
    const bytes = this.#store.page(page, version, copy);
    if (bytes !== copy) copy.set(bytes);
    return copy;
  }

  /** Frees the images that SQLite's commits and `write` have replaced. */
  #commit(): void {
    const store = this.#store;
    if (!store.hasOpenBatch) return;
    store.seal();
    for (const page of store.commit().pages) this.#changed.add(page);
    store.recycle(Infinity);
  }
}
