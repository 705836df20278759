/** Reads one version of a database page by page, like a database file. Holds that version until it is released. */

import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { Flush, PAGE_SIZE, plainFirstPage, withHeaderPageCount } from '../../pages/index.ts';
import type { VersionHold, SharedVersion, StoredVersion, WriteSet } from '../../pages/index.ts';
import { pageFileError, SqlError } from '../../sqlite/index.ts';
import type { VersionHolder, StreamEngine } from './interfaces.ts';
import type { ReplicatedDatabase } from './database.ts';

/** A database can get a new store, whose version numbers and schema generations start again. */
const storeNumbers = new WeakMap<object, number>();
let lastStoreNumber = 0;

/** The caller must call `release`. */
export class DatabaseImage implements VersionHolder {
  readonly #database: ReplicatedDatabase;
  /** Set if the engine may terminate this read when old versions use too much memory. */
  readonly #engine: StreamEngine | undefined;
  readonly readStartMs: number | undefined;
  /** The monotonic time of the last read of a page. Infinity if the engine may not terminate this read. */
  lastReadMs: number;
  readonly heapBytes = 0;
  readonly #hold: VersionHold;
  readonly pageCount: number;
  #isReleased = false;
  #terminationError: SqlError | undefined = undefined;
  readonly #permissionError: () => SqlError | undefined;

  /** Holds the committed version, or an older pinned one. `permissionError` returns an error once read access is revoked. */
  constructor(
    database: ReplicatedDatabase,
    engine?: StreamEngine,
    version: number = database.store.committed,
    permissionError: () => SqlError | undefined = () => undefined,
  ) {
    this.#permissionError = permissionError;
    this.#database = database;
    this.#engine = engine;
    this.readStartMs = engine?.clock.monotonicMs();
    this.lastReadMs = this.readStartMs ?? Infinity;
    engine?.streams.add(this);
    this.#hold = database.store.hold(version);
    database.retain();
    this.pageCount = database.store.sizeAt(version);
  }

  get name(): Uint8Array {
    return this.#database.name;
  }

  get databaseKey(): string {
    return this.#database.key;
  }

  /** Equal for two images only if they are versions of one store, and have the same schema. */
  get schemaKey(): string {
    const { store } = this.#database;
    const { version } = this.#hold;
    if (!storeNumbers.has(store)) storeNumbers.set(store, ++lastStoreNumber);
    return `${storeNumbers.get(store)} ${store.schemaGenerationAt(version)} ${store.schemaCookieAt(version)}`;
  }

  /** In bytes. */
  get size(): number {
    return this.pageCount * PAGE_SIZE;
  }

  /** Returns the pages for another thread, which may read them until `release`. See `VersionHold.share`. */
  shared(changes?: WriteSet): SharedVersion {
    return this.#hold.share(changes);
  }

  /** Returns the pages in order, as in a plain SQLite file. Throws like `page`. */
  *plainPages(): Generator<Uint8Array> {
    yield plainFirstPage(this.page(1), this.pageCount);
    for (let page = 2; page <= this.pageCount; page++) yield this.page(page);
  }

  /** Returns the pages in order, as C dqlite stores them. Throws like `page`. */
  *pages(): Generator<Uint8Array> {
    yield withHeaderPageCount(this.page(1), this.pageCount);
    for (let page = 2; page <= this.pageCount; page++) yield this.page(page);
  }

  /** Returns a page, which is valid until `release`. Throws SqlError if the page is unreadable or the read was terminated. */
  page(page: number): Uint8Array {
    const error = this.#terminationError ?? this.#permissionError();
    if (error !== undefined) throw error;
    if (this.#engine !== undefined) this.lastReadMs = this.#engine.clock.monotonicMs();
    try {
      return this.#database.store.page(page, this.#hold.version);
    } catch (cause) {
      throw pageFileError(cause);
    }
  }

  /**
   * Writes the pages that are only in memory to the page file, evicts them, and gives the cold pages in `moved` new slots.
   * `write` must run the steps of the flush. Only one flush of a database may run at a time. The returned version stays
   * intact until `release`. Rejects with `PageFile` errors.
   */
  async flush(write: (flush: Flush) => Promise<void>, moved: readonly number[] = []): Promise<StoredVersion> {
    const { store, changes } = this.#database;
    const { version } = this.#hold;
    if (moved.length > 0 || store.storedAt(version) === undefined) {
      const flush = new Flush(store.pool, store.pagesAt(version), moved);
      try {
        await write(flush);
        changes.evict(version, flush.finish());
      } finally {
        flush.close();
      }
    }
    return this.#hold.retainBase();
  }

  cancelRead(cause: string): void {
    this.#terminationError = new SqlError(SQLITE_ERROR, cause);
    this.release();
  }

  release(): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    this.#engine?.streams.delete(this);
    this.#hold.release();
    this.#database.release();
  }
}
