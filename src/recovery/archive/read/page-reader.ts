/**
 * Reads pages of the databases at a restore point, using range requests. If an object is damaged, or a merge has replaced
 * it, the reader lists the archive again, builds a new index and continues.
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import { rawPageCount, headerPageCount } from '../../../core/pages/index.ts';
import type { ArchivedLog, ReadProgress } from './archived-log.ts';
import type { IndexedDatabase } from './indexed-database.ts';
import { PageIndex } from './page-index.ts';
import { lookUpPages, type PageRun, type PageSink } from './page-lookup.ts';
import type { SpoolOptions } from './page-spool.ts';

/** Pages are not cached. Methods reject with DqliteError or `FileError`. */
export class PageReader {
  /** The names of the databases that existed at the restore point, as byte strings, oldest first. */
  keys: readonly string[] = [];
  readonly spool: SpoolOptions;
  #logs: readonly ArchivedLog[];
  #index: PageIndex | undefined = undefined;
  /** The size of each database in pages, or 0 for a deleted database. */
  readonly #sizes = new Map<string, number>();
  /** Reads run one at a time. This bounds their memory, and lets a read replace the index. */
  #queue: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  private constructor(logs: readonly ArchivedLog[], spool: SpoolOptions) {
    this.#logs = logs;
    this.spool = spool;
  }

  /** `logs` is the result of `Archive.logsAt`. The caller must close the reader. */
  static async open(
    logs: readonly ArchivedLog[],
    spool: SpoolOptions,
    onProgress: (progress: ReadProgress) => void = () => {},
  ): Promise<PageReader> {
    const reader = new PageReader(logs, spool);
    try {
      const all = await reader.#withIndex(async index => [...index.databases.values()], onProgress);
      await reader.sizesOf(all.filter(({ mayBeDeleted }) => mayBeDeleted).map(({ databaseKey }) => databaseKey));
      const existing = all.filter(
        ({ databaseKey, lastSize }) => lastSize !== undefined && reader.#sizes.get(databaseKey) !== 0,
      );
      reader.keys = existing
        .toSorted((a, b) => a.createdAtIndex - b.createdAtIndex)
        .map(({ databaseKey }) => databaseKey);
      return reader;
    } catch (error) {
      reader.close();
      throw error;
    }
  }

  /** Passes the pages of `runs` to `sink` in any order. Their bytes are exactly as stored in the log or the snapshot. */
  read(runs: readonly PageRun[], sink: PageSink): Promise<void> {
    return this.#withIndex(index => lookUpPages(index, runs, sink));
  }

  /** Returns the sizes of existing databases, in pages. */
  async sizesOf(keys: readonly string[]): Promise<number[]> {
    const sizes = this.#sizes;
    const unknown = new Set(keys.filter(key => !sizes.has(key)));
    const readSizes = async (index: PageIndex): Promise<void> => {
      for (const key of unknown) {
        const database = index.databases.get(key)!;
        // Every size change writes page 1, so without a logged page 1 the size is that of the base snapshot.
        if (index.findRecord(database, 1) === 0) sizes.set(key, database.baseSize ?? 0);
      }
      const runs = [...unknown].map(key => ({ key, first: 1, count: 1 }));
      await lookUpPages(index, runs, {
        wants: (key, page) => page === 1 && unknown.has(key) && !sizes.has(key),
        put: (key, _page, bytes) => sizes.set(key, pageCountOf(index, index.databases.get(key)!, bytes)),
      });
    };
    if (unknown.size > 0) await this.#withIndex(readSizes);
    return keys.map(key => sizes.get(key)!);
  }

  close(): void {
    this.#isClosed = true;
    this.#index?.close();
  }

  #withIndex<Result>(
    work: (index: PageIndex) => Promise<Result>,
    onProgress: (progress: ReadProgress) => void = () => {},
  ): Promise<Result> {
    const run = async (): Promise<Result> => {
      const retries = this.#logs.map(({ reader }) => reader.createRetrier());
      for (let isStale = false; ; isStale = true) {
        try {
          this.#checkOpen();
          if (isStale || this.#index === undefined) await this.#buildIndex(isStale, onProgress);
          return await work(this.#index!);
        } catch (error) {
          // Retry if any reader allows it, because any of them may have found the unreadable object.
          await Promise.any(retries.map(retry => retry(error))).catch(() => Promise.reject(error));
        }
      }
    };
    const result = this.#queue.then(run);
    this.#queue = result.catch(() => {});
    return result;
  }

  /** If building the index fails, the previous index is kept, because it may still serve other pages. */
  async #buildIndex(isStale: boolean, onProgress: (progress: ReadProgress) => void): Promise<void> {
    if (isStale) this.#logs = await Promise.all(this.#logs.map(log => log.relist()));
    const index = await PageIndex.of(this.#logs, this.spool, progress => {
      this.#checkOpen();
      onProgress(progress);
    });
    this.#index?.close();
    this.#index = index;
    if (this.#isClosed) index.close();
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new DqliteError('CLOSED', 'the restore point is closed');
  }
}

function pageCountOf(index: PageIndex, database: IndexedDatabase, first: Uint8Array | undefined): number {
  if (first === undefined || (rawPageCount(first) === 0 && database.mayBeDeleted)) return 0;
  const stated = headerPageCount(first);
  if (stated !== undefined) return stated;
  // Without a valid size in page 1, the database ends with the last page that was written.
  const known = database.lastSize ?? 1;
  let page = database.newestRecords.length - 1;
  while (page > known && index.findRecord(database, page) === 0) page--;
  return Math.max(page, known);
}
