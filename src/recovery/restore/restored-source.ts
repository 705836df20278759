/** One database of a restore point as the source of an undo or a fork. Its pages are fetched when they are needed. */

import { ArchivePageCache, type PageReader, type ArchivedVersionPages } from '../archive/index.ts';
import { PAGE_SIZE, plainFirstPage } from '../../core/pages/index.ts';
import { SourceDatabase } from '../transfer/source-database.ts';

/**
 * A statement that needs an unfetched page is restarted after the fetch. Each fetch reads ahead at least this fraction of
 * the pages that the statement had read, so all attempts together cost only a few times as much as the last one.
 */
const READ_AHEAD_FRACTION = 0.25;

/** Fetched pages stay available, mostly in a temporary file, until `close`. Methods reject with DqliteError. */
export class RestoredSource {
  readonly databaseKey: string;
  readonly #cache: ArchivePageCache;

  constructor(pages: PageReader, databaseKey: string) {
    this.databaseKey = databaseKey;
    this.#cache = new ArchivePageCache(pages);
  }

  /** Fetches all pages. Until then, queries on the `SourceDatabase` must run inside `SourceDatabase.withFetchRetry`. */
  async fetchAllPages(onProgress?: (share: number) => void): Promise<void> {
    await this.#cache.open([this.databaseKey]);
    await this.#cache.fetchDatabase(this.databaseKey, onProgress);
  }

  /** Opens the database for SQL queries. The caller must close the result. */
  async open(): Promise<SourceDatabase> {
    return openVersion(await this.#cache.openVersion(this.databaseKey));
  }

  close(): void {
    this.#cache.close();
  }
}

/** Opens a database version for queries, which must run inside `SourceDatabase.withFetchRetry`. The caller must close it. */
export async function openVersion(pages: ArchivedVersionPages): Promise<SourceDatabase> {
  if (pages.page(1) === undefined) await pages.fetch(1);
  let [missed, readCount] = [0, 0];
  // `SourceDatabase` reads at most one page at a time.
  const read = (target: Uint8Array, offset: number): number => {
    const [page, within] = [Math.floor(offset / PAGE_SIZE) + 1, offset % PAGE_SIZE];
    const image = pages.page(page);
    if (image === undefined) {
      missed ||= page;
      throw new Error(`page ${page} has not been fetched`);
    }
    readCount++;
    target.set((page === 1 ? plainFirstPage(image, pages.size) : image).subarray(within, within + target.length));
    return target.length;
  };
  const fetchMissed = (): Promise<void> | undefined => {
    const [page, minPages] = [missed, Math.max(1, Math.ceil(readCount * READ_AHEAD_FRACTION))];
    [missed, readCount] = [0, 0];
    return page === 0 ? undefined : pages.fetch(page, minPages);
  };
  return SourceDatabase.open({ main: { size: pages.size * PAGE_SIZE, read }, fetchMissed });
}
