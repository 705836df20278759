/**
 * Moves changed pages from memory to the page file (design rules, "The page file"). Snapshots normally trigger this. The flusher
 * also starts on its own if too many pages accumulate, for example between the parts of a large transaction.
 */

import { PAGE_SIZE, pagesToRelocate, type Flush, type StoredVersion } from '../../pages/index.ts';
import { largeBufferBytes } from '../options.ts';
import { DatabaseImage } from './database-image.ts';
import type { DatabaseCatalog } from './catalog.ts';
import type { EngineBase } from '../interfaces.ts';

/** The number of pages that are written in one turn of the event loop (1 MiB), unless the flush is falling behind. */
const PAGES_PER_TURN = 256;
/** The file is synced after this many pages, because one large sync would delay the writes of the log. */
const PAGES_PER_SYNC = 1024;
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
  /** Flushes run one at a time. */
  #queue: Promise<unknown> = Promise.resolve();
  #isFlushingAll = false;
  #isStopped = false;
  /** The lowest number of page images in use since the last flush of all databases. */
  #minUsedImages = 0;
  /** The number of page images in use after the previous flush step. */
  #usedImagesAfterStep = Infinity;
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

  /** Starts a flush if changed pages use too much memory. Must be called after each commit. */
  flushIfNeeded(): void {
    const { maxBytes } = this;
    const { pool, options } = this.#engine;
    const { usedImages } = pool.slabs;
    this.#minUsedImages = Math.min(this.#minUsedImages, usedImages);
    if (Math.min(usedImages - this.#minUsedImages, pool.databasePages) * PAGE_SIZE <= maxBytes) return;
    if (pool.databasePages * PAGE_SIZE <= Math.min(MIN_EARLY_FLUSH_BYTES, MEMORY_SLACK_FACTOR * options.flushBytes))
      return;
    if (!this.#isFlushingAll && pool.file !== undefined) void this.#flushAll();
  }

  async #flushAll(): Promise<void> {
    const { catalog, clock, pool } = this.#engine;
    this.#isFlushingAll = true;
    try {
      await new Promise<void>(resolve => clock.defer(resolve));
      for (const database of [...catalog.active.values()]) {
        if (catalog.active.get(database.key) === database) await this.#flushAndRelease(new DatabaseImage(database));
      }
    } catch (error) {
      if (!this.#isStopped) this.#engine.logError('changed pages stay in memory because the page file failed', error);
    }
    this.#minUsedImages = pool.slabs.usedImages;
    this.#isFlushingAll = false;
  }

  #flushAndRelease(image: DatabaseImage, moved?: readonly number[]): Promise<StoredVersion> {
    return this.flush(image, moved).finally(() => image.release());
  }

  /** Queues a `DatabaseImage.flush` behind all earlier flushes. */
  flush(image: DatabaseImage, moved?: readonly number[]): Promise<StoredVersion> {
    const flushed = this.#queue.then(() => image.flush(flush => this.#write(flush), moved));
    this.#queue = flushed.catch(() => {});
    return flushed;
  }

  async #write(flush: Flush): Promise<void> {
    const { slabs } = this.#engine.pool;
    this.#usedImagesAfterStep = slabs.usedImages;
    while (flush.remainingPages > 0) {
      // Write twice as fast as new changes arrive, so that their memory stays bounded.
      const count = Math.min(
        flush.remainingPages,
        PAGES_PER_TURN + 2 * Math.max(0, slabs.usedImages - this.#usedImagesAfterStep),
      );
      flush.step(count);
      this.#usedImagesAfterStep = slabs.usedImages;
      this.#pagesInTurn += count;
      this.#unsyncedPages += count;
      if (this.#pagesInTurn >= Math.min(PAGES_PER_TURN, this.#engine.options.flushBytes / PAGE_SIZE))
        await this.#yieldTurn();
    }
  }

  async #yieldTurn(): Promise<void> {
    this.#pagesInTurn = 0;
    if (this.#unsyncedPages < PAGES_PER_SYNC) {
      await new Promise<void>(resolve => this.#engine.clock.defer(resolve));
    } else {
      this.#unsyncedPages = 0;
      await this.sync();
    }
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
      const database = moved.length === 0 ? undefined : catalog.find(key);
      if (database === undefined) continue;
      await this.#flushAndRelease(new DatabaseImage(database), moved);
      count += moved.length;
    }
    return count;
  }

  stop(): void {
    this.#isStopped = true;
  }
}
