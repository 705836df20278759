/**
 * The content of a raft snapshot: all databases at one applied index (raft and disk spec section 5.9). Their versions
 * are held, so that writes can continue while the snapshot is read.
 */

import { assert } from '../../../base/lib/assert.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE, withHeaderPageCount, WriteSet } from '../../pages/index.ts';
import type { PagePool, StoredDatabase } from '../../pages/index.ts';
import { encodeDatabaseHeader, encodeSnapshotHeader, snapshotContentSize } from '../../disk-format/index.ts';
import type { SnapshotSink } from '../../disk-format/index.ts';
import { bytesToKey } from '../text/sql-text.ts';
import { DatabaseImage } from './database-image.ts';
import type { DatabaseCatalog } from './catalog.ts';
import type { Flusher } from './flusher.ts';

export class EngineSnapshot {
  readonly #pool: PagePool;
  readonly #flusher: Flusher;
  readonly #images: readonly DatabaseImage[];
  readonly #dormant: StoredDatabase[];
  /** The size of the encoded content, in bytes. */
  readonly size: number;

  constructor(pool: PagePool, databases: DatabaseCatalog, flusher: Flusher) {
    this.#pool = pool;
    this.#flusher = flusher;
    // Skip deleted databases that are still open. A restore would recreate them as empty databases.
    const written = [...databases.active.values()].filter(({ committedBytes }) => committedBytes > 0);
    this.#images = written.map(database => new DatabaseImage(database));
    this.#dormant = databases.dormant;
    for (const { stored } of this.#dormant) pool.file!.slots.retain(stored);
    const dormant = this.#dormant.map(({ name, stored }) => ({ name, pageCount: stored.size }));
    this.size = snapshotContentSize([...this.#images, ...dormant]);
  }

  /** Yields the encoded content in chunks, which are valid until `release`. Throws if the page file cannot be read. */
  *pieces(): Generator<Uint8Array> {
    yield encodeSnapshotHeader(this.#images.length + this.#dormant.length);
    for (const image of this.#images) {
      yield encodeDatabaseHeader(image);
      yield* image.pages();
    }
    for (const { name, stored } of this.#dormant) {
      yield encodeDatabaseHeader({ name, pageCount: stored.size });
      yield withHeaderPageCount(this.#pool.readColdPage(stored, 1), stored.size);
      for (let page = 2; page <= stored.size; page++) yield this.#pool.readColdPage(stored, page);
    }
  }

  /** Writes all databases to the page file, without a final sync. They stay intact there until `release`. */
  async writeToPageFile(): Promise<StoredDatabase[]> {
    const databases = [...this.#dormant];
    for (const image of this.#images) databases.push({ name: image.name, stored: await this.#flusher.flush(image) });
    return databases;
  }

  release(): void {
    for (const image of this.#images) image.release();
    for (const { stored } of this.#dormant.splice(0)) this.#pool.file!.slots.release(stored);
  }
}

/** Fills databases from a snapshot. */
export class SnapshotRestorer implements SnapshotSink {
  readonly #pool: PagePool;
  readonly #databases: DatabaseCatalog;
  /** Restored databases stay in memory until their total size exceeds this many pages. */
  readonly #maxResidentPages: number;
  #restoredPages = 0;
  /** Names of the databases in the snapshot. */
  readonly keys: Set<string> = new Set();
  #current: { readonly key: string; readonly set: WriteSet } | undefined = undefined;

  constructor(pool: PagePool, databases: DatabaseCatalog, residentBytes: number) {
    this.#pool = pool;
    this.#databases = databases;
    this.#maxResidentPages = residentBytes / PAGE_SIZE;
  }

  adopt(database: StoredDatabase): void {
    this.keys.add(bytesToKey(database.name));
    this.#databases.adopt(database);
  }

  beginDatabase(name: Uint8Array, mainPages: number): void {
    this.#current = { key: bytesToKey(name), set: new WriteSet(this.#pool) };
    this.#restoredPages += mainPages;
    if (this.#restoredPages <= this.#maxResidentPages) this.#current.set.keepInMemory();
  }

  page(pageNumber: number, bytes: Uint8Array): void {
    assert(this.#current !== undefined && bytes.length === PAGE_SIZE, 'a page of a database');
    // Skip the lock-byte page, which SQLite never reads.
    if (pageNumber !== LOCK_BYTE_PAGE) this.#current.set.write(pageNumber, bytes);
  }

  endDatabase(pageCount: number): void {
    assert(this.#current !== undefined, 'a database was begun');
    const { key, set } = this.#current;
    this.#current = undefined;
    this.keys.add(key);
    set.truncate(pageCount);
    this.#databases.dropDormant(key);
    this.#databases.open(key).replace(set);
  }

  /** Removes all databases, which must be unused, so that their slots in the page file become free. */
  abandon(): void {
    this.#current?.set.discard();
    for (const database of this.#databases.active.values()) this.#databases.remove(database);
    for (const key of this.keys) this.#databases.dropDormant(key);
  }
}
