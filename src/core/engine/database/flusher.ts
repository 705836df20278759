/**
 * Moves changed pages from memory to the page file (design rules, "The page file"). Snapshots normally trigger this. The flusher
 * also starts on its own if too many pages accumulate, for example between the parts of a large transaction.
 */

import { PAGE_SIZE, pagesToRelocate, type Flush, type StoredVersion } from '../../pages/index.ts';
import { largeBufferBytes } from '../options.ts';
import { DatabaseImage } from './database-image.ts';
import type { DatabaseCatalog } from './catalog.ts';
import type { EngineBase } from './interfaces.ts';

/** The number of pages that are written in one turn of the event loop (1 MiB), unless the flush is falling behind. */
const PAGES_PER_TURN = 256;
/**
 * While transactions commit, a flush writes only this many pages at a time, and then pauses. A transaction needs several turns of
 * the event loop under the lock, and would otherwise wait for a full step in each of them.
 */
const PAGES_PER_BUSY_TURN = 8;
const BUSY_PAUSE_MS = 4;
/** The node counts as busy for this long after a commit, or after a statement has waited for the disk. */
const BUSY_MS = 250;
/** A flush that begins this soon after the previous one continues its work with the next database. */
const NEXT_DATABASE_MS = 20;
/** A flush writes this many pages for each committed one, so it ends before the log has grown by a quarter of its size. */
const PAGES_PER_COMMITTED_PAGE = 4;
/** The file is synced after this many pages, because one large sync would delay the writes of the log. */
const PAGES_PER_SYNC = 1024;
const PAGES_PER_BUSY_SYNC = 256;
/** Changed pages may use this multiple of `flushBytes` in memory while a snapshot is in progress. */
const MEMORY_SLACK_FACTOR = 1.25;
/** With little memory, pages are flushed before a snapshot is due, but only if the databases exceed this size. */
const MIN_EARLY_FLUSH_BYTES = 32 * 2 ** 20;
/** The number of page tables that `relocate` examines in one turn of the event loop. */
const TABLES_PER_TURN = 64;

type FlusherEngine = EngineBase & { readonly catalog: DatabaseCatalog };

export class Flusher {
  readonly #engine: FlusherEngine;
  /** Makes the page file durable. */
  sync: () => Promise<void> = () => Promise.resolve();
  /** Set while a nearly full disk has room only for a snapshot's flush. The flusher then does not start on its own. */
  waitsForSnapshot = false;
  /** Flushes run one at a time. */
  #queue: Promise<unknown> = Promise.resolve();
  #isFlushingAll = false;
  #isStopped = false;
  /** The lowest number of page images in use since the last flush of all databases. */
  #minUsedImages = 0;
  /** The number of page images in use after the previous flush step. */
  #usedImagesAfterStep = Infinity;
  /** The number of pages that were committed since the previous flush step. */
  #committedPages = 0;
  /** The pages to write without yielding, to keep ahead of the writers. It carries over to the next database. */
  #owedPages = 0;
  #lastFlushEndMs = -Infinity;
  #busyUntilMs = 0;
  #pagesInTurn = 0;
  #unsyncedPages = 0;

  constructor(engine: FlusherEngine) {
    this.#engine = engine;
  }

  /** The number of bytes that changed pages may use in memory before they are flushed. */
  get maxBytes(): number {
    const { options } = this.#engine;
    // A small `cacheBytes` means that memory is scarce, so it also lowers this limit.
    return Math.min(
      MEMORY_SLACK_FACTOR * options.flushBytes,
      Math.max(2 * largeBufferBytes(options), options.cacheBytes),
    );
  }

  /** Whether a flush that `flushIfNeeded` started is running. */
  get isFlushingAll(): boolean {
    return this.#isFlushingAll;
  }

  /** Starts a flush if changed pages use too much memory. Must be called after each commit, with its number of pages. */
  flushIfNeeded(committedPages: number): void {
    this.#committedPages += committedPages;
    const { maxBytes } = this;
    const { pool, options } = this.#engine;
    const { usedImages } = pool.slabs;
    this.#minUsedImages = Math.min(this.#minUsedImages, usedImages);
    if (Math.min(usedImages - this.#minUsedImages, pool.databasePages) * PAGE_SIZE <= maxBytes) return;
    if (pool.databasePages * PAGE_SIZE <= Math.min(MIN_EARLY_FLUSH_BYTES, MEMORY_SLACK_FACTOR * options.flushBytes))
      return;
    if (!this.#isFlushingAll && !this.waitsForSnapshot && pool.file !== undefined) void this.#flushAll();
  }

  async #flushAll(): Promise<void> {
    const { catalog, clock, pool } = this.#engine;
    this.#isFlushingAll = true;
    try {
      await new Promise<void>(resolve => clock.defer(resolve));
      for (const database of [...catalog.active.values()]) {
        if (catalog.active.get(database.key) === database) await this.flushAndRelease(new DatabaseImage(database));
      }
    } catch (error) {
      if (!this.#isStopped) this.#engine.logError('changed pages stay in memory because the page file failed', error);
    }
    this.#minUsedImages = pool.slabs.usedImages;
    this.#isFlushingAll = false;
  }

  flushAndRelease(image: DatabaseImage, moved?: readonly number[]): Promise<StoredVersion> {
    return this.flush(image, moved).finally(() => image.release());
  }

  /** Queues a `DatabaseImage.flush` behind all earlier flushes. */
  flush(image: DatabaseImage, moved?: readonly number[]): Promise<StoredVersion> {
    const flushed = this.#queue.then(() => image.flush(flush => this.#write(flush), moved));
    this.#queue = flushed.catch(() => {});
    return flushed;
  }

  async #write(flush: Flush): Promise<void> {
    const { clock, options, fetcher } = this.#engine;
    if (clock.monotonicMs() > this.#lastFlushEndMs + NEXT_DATABASE_MS) {
      // The commits before the first database count only as a sign of load.
      this.#committedPages = Math.min(this.#committedPages, PAGES_PER_BUSY_TURN);
      this.#usedImagesAfterStep = Infinity;
      this.#owedPages = 0;
    }
    while (flush.remainingPages > 0) {
      this.#countNewChanges();
      if (fetcher?.hasDelayedStatement === true) {
        fetcher.hasDelayedStatement = false;
        this.#busyUntilMs = clock.monotonicMs() + BUSY_MS;
      }
      const isPaced = clock.monotonicMs() < this.#busyUntilMs && this.#owedPages < PAGES_PER_TURN;
      const perTurn = isPaced ? PAGES_PER_BUSY_TURN : PAGES_PER_TURN;
      const count = Math.min(flush.remainingPages, perTurn + this.#owedPages);
      if (fetcher?.isDiskSlow() === true) {
        await fetcher.fetchAll(flush.base, flush.uncachedTables(count));
        this.#throwIfStopped();
      }
      flush.step(count);
      this.#pagesInTurn += Math.max(0, count - this.#owedPages);
      this.#owedPages = Math.max(0, this.#owedPages - count);
      this.#unsyncedPages += count;
      const isTurnOver = this.#pagesInTurn >= perTurn || count >= options.flushBytes / PAGE_SIZE;
      if (isTurnOver) await this.#yieldTurn(isPaced);
    }
    this.#lastFlushEndMs = clock.monotonicMs();
  }

  /** Makes the flush faster than the new changes, so that their memory and the log stay bounded. */
  #countNewChanges(): void {
    const { clock, pool } = this.#engine;
    const { usedImages } = pool.slabs;
    if (this.#committedPages > 0) this.#busyUntilMs = clock.monotonicMs() + BUSY_MS;
    this.#owedPages += Math.max(
      PAGES_PER_COMMITTED_PAGE * this.#committedPages,
      2 * (usedImages - this.#usedImagesAfterStep),
    );
    this.#committedPages = 0;
    this.#usedImagesAfterStep = usedImages;
  }

  async #yieldTurn(pauses = false): Promise<void> {
    const { clock } = this.#engine;
    this.#pagesInTurn = 0;
    if (this.#unsyncedPages < (pauses ? PAGES_PER_BUSY_SYNC : PAGES_PER_SYNC)) {
      await new Promise<void>(resolve =>
        pauses ? clock.setTimer(BUSY_PAUSE_MS, resolve, true) : clock.defer(resolve),
      );
    } else {
      this.#unsyncedPages = 0;
      await this.sync();
    }
    this.#throwIfStopped();
  }

  #throwIfStopped(): void {
    if (this.#isStopped) throw new Error('the node has stopped');
  }

  /**
   * Moves up to about `maxPages` pages from slots at or after `limit` to the lowest free slots, so that the file can shrink.
   * Returns the number moved. Must not overlap a sweep of the page file. Rejects with `PageFile` errors.
   */
  async relocate(limit: number, maxPages: number): Promise<number> {
    const { catalog, pool } = this.#engine;
    let count = 0;
    let tables = 0;
    for (const [key, base] of catalog.baseVersions()) {
      const moved: number[] = [];
      for (let table = 0; 2 * table < base.root.length && count + moved.length < maxPages; table++) {
        moved.push(...pagesToRelocate(pool.file!, base, table, limit).slice(0, maxPages - count - moved.length));
        if (++tables % TABLES_PER_TURN === 0) await this.#yieldTurn();
      }
      count += await this.move(key, moved);
    }
    return count;
  }

  /** Flushes a database, and moves these pages to new slots. Returns the number moved. Rejects with `PageFile` errors. */
  async move(key: string, pages: readonly number[]): Promise<number> {
    const database = pages.length === 0 ? undefined : this.#engine.catalog.find(key);
    if (database === undefined) return 0;
    await this.flushAndRelease(new DatabaseImage(database), pages);
    return pages.length;
  }

  stop(): void {
    this.#isStopped = true;
  }
}
