/**
 * The content of a raft snapshot: all databases at one applied index (raft and disk spec section 5.9). Their versions
 * are pinned, so that writes can continue while the snapshot is read.
 */

import {
  encodeDatabaseHeader,
  encodeSnapshotHeader,
  snapshotContentSize,
  type SnapshotSink,
} from '../../protocol/disk/index.ts';
import { assert } from '../../lib/assert.ts';
import { SQLITE_ERROR } from '../../lib/sqlite-codes.ts';
import {
  LOCK_BYTE_PAGE,
  PAGE_SIZE,
  plainFirstPage,
  restate,
  statedSize,
  type ImageTable,
  type Mark,
  type WriteSet,
} from '../../pages/index.ts';
import { SqliteError } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from './database.ts';
import type { OldReader, StreamEngine } from '../interfaces.ts';
import { bytesKey } from '../text/sql-text.ts';

/** The pages of a database at a pinned version, as in a database file. `release` must be called. */
export class DatabaseImage implements OldReader {
  readonly #database: ReplicatedDatabase;
  /** Set if the image may be ended because old versions take too much memory. */
  readonly #engine: StreamEngine | undefined;
  readonly readsSinceMs: number | undefined;
  readonly heapBytes = 0;
  readonly #mark: Mark;
  readonly pageCount: number;
  #isReleased = false;
  #terminated: SqliteError | undefined = undefined;
  readonly #refusal: () => SqliteError | undefined;

  /**
   * Pins the committed version, or another currently readable version. `refusal` returns the error if the reader has
   * lost its permission.
   */
  constructor(
    database: ReplicatedDatabase,
    engine?: StreamEngine,
    version: number = database.store.committed,
    refusal: () => SqliteError | undefined = () => undefined,
  ) {
    this.#refusal = refusal;
    this.#database = database;
    this.#engine = engine;
    this.readsSinceMs = engine?.clock.monotonicMs();
    engine?.streams.add(this);
    this.#mark = database.store.pin(version);
    database.imageOpened();
    this.pageCount = database.store.sizeAt(this.#mark.version);
  }

  get name(): Uint8Array {
    return this.#database.name;
  }

  /** In bytes. */
  get size(): number {
    return this.pageCount * PAGE_SIZE;
  }

  /** Returns the pages for another thread, which may read them until `release`. */
  shared(): ReturnType<ImageTable['share']> {
    return this.table().share(this.#mark.version);
  }

  /** Returns the locations of the pages, which are valid until `release`. */
  table(): ImageTable {
    return this.#database.images.at(this.#mark.version);
  }

  /** Returns the pages in order, as in a plain SQLite file. Throws SqliteError if the engine cancels the read. */
  *plainPages(): Generator<Uint8Array> {
    let isFirst = true;
    for (const page of this.pages()) {
      yield isFirst ? plainFirstPage(page, this.pageCount) : page;
      isFirst = false;
    }
  }

  /** Returns the pages in order, as views that are valid until `release`. Throws SqliteError if the engine ends the image. */
  *pages(): Generator<Uint8Array> {
    for (let page = 1; page <= this.pageCount; page++) {
      const view = this.page(page);
      if (page > 1 || statedSize(view) === this.pageCount) {
        yield view;
        continue;
      }
      // C dqlite reads the size from page 1, so the size in page 1 must be correct.
      const first = view.slice();
      restate(first, this.pageCount);
      yield first;
    }
  }

  /** Returns a page as a view that is valid until `release`. Throws SqliteError if the engine has ended the image. */
  page(page: number): Uint8Array {
    const error = this.#terminated ?? this.#refusal();
    if (error !== undefined) throw error;
    const { store } = this.#database;
    return store.slabs.view(store.imageAt(page, this.#mark.version));
  }

  endRead(cause: string): void {
    this.#terminated = new SqliteError(SQLITE_ERROR, cause);
    this.release();
  }

  release(): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    this.#engine?.streams.delete(this);
    this.#database.store.unpin(this.#mark);
    this.#database.imageClosed();
  }
}

export class EngineSnapshot {
  readonly #images: readonly DatabaseImage[];
  /** In bytes. */
  readonly size: number;

  constructor(databases: readonly ReplicatedDatabase[]) {
    this.#images = databases.map(database => new DatabaseImage(database));
    this.size = snapshotContentSize(this.#images);
  }

  /** Returns the content in pieces, which are views that are valid until `release`. */
  *pieces(): Generator<Uint8Array> {
    yield encodeSnapshotHeader(this.#images.length);
    for (const image of this.#images) {
      yield encodeDatabaseHeader(image);
      yield* image.pages();
    }
  }

  release(): void {
    for (const image of this.#images) image.release();
  }
}

/** Fills databases from a snapshot. */
export class SnapshotRestorer implements SnapshotSink {
  readonly #create: (key: string) => ReplicatedDatabase;
  /** Names of the databases in the snapshot. */
  readonly keys: Set<string> = new Set();
  #database: ReplicatedDatabase | undefined = undefined;
  #set: WriteSet | undefined = undefined;

  /** `create` returns the database with the given name. */
  constructor(create: (key: string) => ReplicatedDatabase) {
    this.#create = create;
  }

  beginDatabase(name: Uint8Array, _mainPages: number): void {
    const key = bytesKey(name);
    this.keys.add(key);
    this.#database = this.#create(key);
    this.#set = this.#database.store.begin();
  }

  page(pageNumber: number, bytes: Uint8Array): void {
    const set = this.#set;
    assert(set !== undefined && bytes.length === PAGE_SIZE, 'a page of a database');
    if (pageNumber === LOCK_BYTE_PAGE) return; // only a gap in the file
    const { slabs } = this.#database!.store;
    const image = set.write(pageNumber);
    slabs.bytesOf(image).set(bytes, slabs.offsetOf(image));
  }

  endDatabase(pageCount: number): void {
    const set = this.#set;
    assert(set !== undefined, 'a database was begun');
    set.truncate(pageCount);
    this.#database!.replace(set);
    this.#set = undefined;
  }
}
