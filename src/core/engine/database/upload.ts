/**
 * Writes an SQLite file into a database, without SQL. The file arrives in chunks. SQLite checks the whole file before
 * any client sees it.
 *
 * - In an empty database, each chunk is written in a separate transaction, so the file can be any size. Until the last
 *   chunk is written, the schema is empty and the pages are on SQLite's free list. The database therefore stays valid,
 *   even if the upload is interrupted.
 * - With `replacesContent`, the pages are staged in a write set. After the last chunk, one transaction replaces the database's contents with
 *   them. Until then, other clients read and write the old contents.
 */

import type { Clock } from '../../../base/host/types.ts';
import {
  SQLITE_ABORT_ROLLBACK,
  SQLITE_BUSY,
  SQLITE_CONSTRAINT,
  SQLITE_CORRUPT,
  SQLITE_ERROR,
  SQLITE_FULL,
  SQLITE_NOTADB,
  SQLITE_TOOBIG,
} from '../../../base/lib/sqlite-codes.ts';
import {
  headerError,
  isSchemaEmpty,
  isUtf16,
  isWalMode,
  LOCK_BYTE_PAGE,
  PAGE_SIZE,
  setHeaderPageCount,
  setFreelist,
  setSchemaCookie,
  spaceUsage,
  type SpaceUsage,
  headerPageCount,
  toStoredForm,
  writeFreeTrunk,
  writeEmptyFirstPage,
  shareVersion,
  WriteSet,
  type PagePool,
  type PageStore,
  type SharedVersion,
} from '../../pages/index.ts';
import {
  databasesFullMessage,
  diskSpaceError,
  pageFileError,
  quotaError,
  transactionSizeError,
  SqlError,
} from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from './database.ts';
import { cannotShrinkError, clientClosed, databaseLocked } from '../failure.ts';
import { checkFileIntegrity } from './file-check.ts';
import type { DoneCallback } from '../replicator.ts';
import type { LongReadExecutor } from '../runners/runner-read.ts';
import { DatabaseImage } from './database-image.ts';
import type { LockOwner, LockWaiter } from './write-lock.ts';

/** The number of pages in a chunk. They must fit in one free list trunk page, which holds 1016 page numbers. */
const CHUNK_PAGES = 1000;
/** All chunks but the last have this size. */
export const UPLOAD_CHUNK_BYTES: number = CHUNK_PAGES * PAGE_SIZE;

export interface FileUploadOptions {
  /** Whether the file replaces the database's contents. Otherwise the database must be empty. */
  readonly replacesContent: boolean;
  /** If set, the file replaces the contents only if no entry after this committed index has changed the database. */
  readonly base: number | undefined;
  /** Unlike `ReplicatedDatabase.changedIndex`, this does not rise when a missing database is opened. */
  readonly lastChangeIndex: () => number;
  /** Returns the database, and creates it if it does not exist. */
  readonly database: () => ReplicatedDatabase;
  readonly pool: PagePool;
  /** Undefined if this node has no worker threads. The file then cannot be checked. */
  readonly runners: LongReadExecutor | undefined;
  readonly clock: Clock;
  /** Returns why nothing can be written now, or undefined. */
  readonly writeRejection: () => SqlError | undefined;
  /** Returns the error if the client has lost its permission to write the file, or undefined. */
  readonly permissionError: () => SqlError | undefined;
  /** Returns whether the database was erased after the upload began. */
  readonly wasErased: () => boolean;
  /** Logs a problem of a file that was accepted. */
  readonly warn: (problem: string) => void;
  /** The uploads in progress. An upload adds and removes itself. */
  readonly uploads: Set<Upload>;
  /** The maximum size of one transaction, in bytes. */
  readonly maxBytes: number;
}

export class Upload implements LockOwner {
  readonly idleSince = undefined;
  readonly isShortLived = false;
  readonly #options: FileUploadOptions;
  /** Page 1 and the pages that serve as free list trunks. The final transaction writes their real content. */
  readonly #heldBackPages = new Map<number, Uint8Array>();
  /** The pages of the upload's final transaction. With `replacesContent`, they are the whole file. */
  #stagedPages: WriteSet | undefined = undefined;
  /** The version that the final transaction builds on. Undefined if `#stagedPages` holds the whole file. */
  #baseImage: DatabaseImage | undefined = undefined;
  #isComplete = false;
  /** The number of pages that have arrived, and the total that the file header specifies. */
  #receivedPages = 0;
  #headerPageCount = 0;
  /** The newest trunk page of the free list, and the number of free pages. */
  #trunkPage = 0;
  #freePageCount = 0;
  /** The usage of the complete file, according to its header. */
  #usage: SpaceUsage | undefined = undefined;
  /** The database, and its version after the chunk that was written last. */
  #lastWritten: { readonly database: ReplicatedDatabase; readonly version: number } | undefined = undefined;
  #isBusy = false;
  #lastChunkMs = 0;
  #isClosed = false;
  #cancellationError: SqlError | undefined = undefined;
  /** Whether the uploaded file is in WAL mode, in which case its newest pages may be missing from it. */
  isWalMode = false;
  /** Whether `indexProblems` fail the upload. They must not if the file may be a backup, or come from undo or fork. */
  rejectsIndexProblems = false;
  /** Describes the indexes with a wrong entry count, once the file is checked. */
  indexProblems: readonly string[] = [];

  constructor(options: FileUploadOptions) {
    this.#options = options;
    options.uploads.add(this);
  }

  /**
   * Writes the next chunk. Calls back when it is committed or staged, or with an error. After an error, the database
   * keeps its previous contents.
   */
  add(chunk: Uint8Array, isLast: boolean, finished: DoneCallback): void {
    if (this.#cancellationError !== undefined) return finished(this.#cancellationError);
    this.#isBusy = true;
    const done: DoneCallback = error => {
      this.#isBusy = false;
      this.#lastChunkMs = this.#options.clock.monotonicMs();
      if (this.#isClosed) this.#cleanUp();
      finished(error);
    };
    let next = (): void => done(undefined);
    try {
      const database = this.#options.database();
      const rejection =
        this.#validate(chunk, isLast) ?? this.#writeRejection(database, this.#receivedPages + chunk.length / PAGE_SIZE);
      if (rejection !== undefined) throw rejection;
      if (isLast || this.#options.replacesContent) this.#stage(database, chunk);
      const file = isLast ? this.#finishFile() : undefined;
      if (file !== undefined) next = () => this.#checkAndPublish(file, done);
      else if (!this.#options.replacesContent) next = () => this.#publishAsFreePages(chunk, done);
    } catch (error) {
      return done(clientErrorOf(error));
    }
    return next();
  }

  /** Ends the upload. If it is incomplete and no other client has written since, deletes its pages. */
  close(): void {
    this.#isClosed = true;
    if (!this.#isBusy) this.#cleanUp();
  }

  /** Frees the staged pages if they belong to an erased database. */
  cancelIfErased(): void {
    if (this.#options.wasErased()) this.#cancel(erasedError());
  }

  /** Frees the slots of the page file that the upload has reserved, if no chunk has arrived for `stallMs`. */
  cancelIfStalled(stallMs: number, cause: string): void {
    const isStalled = !this.#isBusy && this.#options.clock.monotonicMs() - this.#lastChunkMs >= stallMs;
    if (isStalled && this.#stagedPages?.hasSpilled === true) this.#cancel(new SqlError(SQLITE_ERROR, cause));
  }

  #cancel(error: SqlError): void {
    this.#cancellationError = error;
    this.close();
  }

  #cleanUp(): void {
    this.#options.uploads.delete(this);
    this.#heldBackPages.clear();
    this.#stagedPages?.discard();
    this.#baseImage?.release();
    if (this.#lastWritten === undefined) return;
    const { database, version } = this.#lastWritten;
    const { lock, store } = database;
    this.#lastWritten = undefined;
    if (this.#isComplete) return database.release();
    const remove = (): void => {
      if (version === store.newest && store.mayShrink && this.#options.writeRejection() === undefined) {
        database.deleteContent();
      }
      lock.release(this);
      database.release();
    };
    if (lock.request({ owner: this, deadlineMs: 0, granted: remove, expired: () => database.release() })) remove();
  }

  /** Does nothing, because an upload holds the lock only while it publishes one chunk. */
  abort(): void {}

  describe(): string {
    return 'a file upload has been running';
  }

  // --- Validation -----------------------------------------------------------------------------------------------

  /** Returns why the file cannot be stored, or undefined. */
  #validate(chunk: Uint8Array, isLast: boolean): SqlError | undefined {
    const invalidFile = (reason: string): SqlError => new SqlError(SQLITE_NOTADB, reason);
    if (this.#receivedPages === 0) {
      if (chunk.length < PAGE_SIZE)
        return invalidFile('the file is not an SQLite database: it is shorter than one page');
      const problem = headerError(chunk);
      if (problem !== undefined) {
        return invalidFile(`the file cannot be used: ${problem}. Use "dqlite-node import" for other page sizes`);
      }
      if (isUtf16(chunk))
        return invalidFile('the database file is encoded in UTF-16: convert it with "dqlite-node import"');
      this.isWalMode = isWalMode(chunk);
    }
    const size = this.#receivedPages + chunk.length / PAGE_SIZE;
    const firstPage = this.#heldBackPages.get(1) ?? this.#stagedPages?.firstPage ?? chunk;
    const stated = headerPageCount(firstPage) ?? size;
    if (isLast ? stated !== size || !Number.isInteger(size) : stated < size) {
      const present = `it has ${size * PAGE_SIZE} bytes${isLast ? '' : ' or more'}`;
      return invalidFile(
        `the file size does not match its header: ${present}, but the header specifies ${stated} pages of ${PAGE_SIZE} bytes`,
      );
    }
    this.#headerPageCount = stated;
    this.#usage = spaceUsage(stated, firstPage);
    const { maxBytes, replacesContent } = this.#options;
    if (replacesContent && stated * PAGE_SIZE > maxBytes) {
      const large = `the file is ${stated * PAGE_SIZE} bytes, but the limit for replacing a database is ${maxBytes}`;
      return new SqlError(SQLITE_TOOBIG, `${large}: load it into a new database, which can be any size`);
    }
    if (replacesContent || !isLast || this.#heldBackPages.size * PAGE_SIZE + chunk.length <= maxBytes) return undefined;
    const message = `the file is too large: its last transaction would exceed ${maxBytes} bytes. Use "dqlite-node import"`;
    return new SqlError(SQLITE_TOOBIG, message);
  }

  /** Returns why the first `size` pages of the file cannot be written to the database now, or undefined. */
  #writeRejection(database: ReplicatedDatabase, size: number): SqlError | undefined {
    const { store } = database;
    const { replacesContent, base, lastChangeIndex } = this.#options;
    if (this.#isClosed) return this.#cancellationError ?? clientClosed();
    const rejection =
      this.#options.writeRejection() ?? this.#options.permissionError() ?? quotaError(store, this.#usage!);
    if (rejection !== undefined) return rejection;
    if (this.#options.wasErased()) return erasedError();
    if (base !== undefined && (database.hasUncommitted || lastChangeIndex() > base))
      return new SqlError(SQLITE_ABORT_ROLLBACK, `the database may have changed after entry ${base}`);
    if (!store.allowsSize(this.#headerPageCount)) return new SqlError(SQLITE_FULL, databasesFullMessage(store));
    if ((replacesContent ? this.#headerPageCount : size) < store.size && !store.mayShrink) return cannotShrinkError();
    if (replacesContent) return undefined;
    if (this.#lastWritten !== undefined) {
      if (this.#lastWritten.database === database && this.#lastWritten.version === store.newest) return undefined;
      return new SqlError(SQLITE_BUSY, 'another client wrote to the database during the upload');
    }
    if (isSchemaEmpty(store.firstPage(store.newest))) return undefined;
    return new SqlError(
      SQLITE_CONSTRAINT,
      'the database is not empty: choose a new name, or overwrite it with "import --replace" ("?replace" over HTTP)',
    );
  }

  /** Checks the final transaction once it is staged, and until then the next chunk. */
  #spaceError({ store }: ReplicatedDatabase, size: number): SqlError | undefined {
    return diskSpaceError(store, {
      pages: this.#stagedPages?.pageCount ?? CHUNK_PAGES,
      unspilledPages: this.#stagedPages?.residentCount ?? CHUNK_PAGES,
      grows: size > store.size,
      mayUseReserve: false,
    });
  }

  // --- Pages ----------------------------------------------------------------------------------------------------

  /** Adds a chunk to the upload's final transaction. Throws SqlError. */
  #stage(database: ReplicatedDatabase, chunk: Uint8Array): void {
    const { pool } = this.#options;
    if (this.#lastWritten !== undefined) this.#baseImage = new DatabaseImage(database);
    const set = (this.#stagedPages ??= this.#baseImage === undefined ? new WriteSet(pool) : database.store.begin());
    for (const [page, content] of [...this.#heldBackPages, ...this.#pagesOf(chunk)]) {
      const rejection = transactionSizeError(set, pool.limits, Infinity);
      if (rejection !== undefined) throw new SqlError(SQLITE_FULL, rejection);
      set.writeTentative(page, content);
    }
    this.#receivedPages += chunk.length / PAGE_SIZE;
  }

  /** Returns the complete file, for the runner that checks it. Throws if the page file fails. */
  #finishFile(): SharedVersion {
    const set = this.#stagedPages!;
    set.truncate(this.#receivedPages);
    toStoredForm(set.firstPage!, 0);
    setHeaderPageCount(set.firstPage!, this.#receivedPages);
    return this.#baseImage?.shared(set) ?? shareVersion(this.#options.pool, 1, set.preview());
  }

  *#pagesOf(chunk: Uint8Array): Generator<[page: number, content: Uint8Array]> {
    for (let offset = 0; offset < chunk.length; offset += PAGE_SIZE) {
      const page = this.#receivedPages + offset / PAGE_SIZE + 1;
      if (page !== LOCK_BYTE_PAGE) yield [page, chunk.subarray(offset, offset + PAGE_SIZE)];
    }
  }

  /** Checks the integrity of the complete file, and then publishes it. */
  #checkAndPublish(file: SharedVersion, done: DoneCallback): void {
    const { runners, clock } = this.#options;
    if (runners?.isAvailable !== true) return this.#publishFinalTransaction(done);
    checkFileIntegrity(runners, file, clock.wallMs(), (error, indexProblems) => {
      if (error !== undefined) return done(error);
      if (this.rejectsIndexProblems && indexProblems.length > 0) {
        const remedy = 'Repair the file and upload it again, or restore a backup as it is with "?replace"';
        return done(new SqlError(SQLITE_CORRUPT, `${indexProblems.join('; ')}. ${remedy}`));
      }
      this.indexProblems = indexProblems;
      for (const problem of indexProblems) this.#options.warn(problem);
      return this.#publishFinalTransaction(done);
    });
  }

  // --- Transactions ---------------------------------------------------------------------------------------------

  /** Calls `write` under the write lock, and calls back when the version that it publishes is committed. */
  #publishUnderLock(size: number, done: DoneCallback, write: (database: ReplicatedDatabase) => void): void {
    // Look up the database again, because it may have been dropped while it was empty and unused.
    let database: ReplicatedDatabase;
    try {
      database = this.#options.database();
    } catch (error) {
      return done(clientErrorOf(error));
    }
    const { lock } = database;
    const granted = (): void => {
      try {
        const rejection = this.#writeRejection(database, size) ?? this.#spaceError(database, size);
        if (rejection !== undefined) throw rejection;
        write(database);
      } catch (error) {
        lock.release(this);
        return done(clientErrorOf(error));
      }
      return this.#afterPublish(database, done);
    };
    const waiter: LockWaiter = {
      owner: this,
      deadlineMs: 0,
      granted,
      expired: () => done(databaseLocked(lock.describeOwner())),
    };
    database.commitGroup();
    if (lock.request(waiter)) granted();
  }

  #afterPublish(database: ReplicatedDatabase, done: DoneCallback): void {
    const version = database.store.newest;
    if (this.#lastWritten === undefined) database.retain();
    this.#lastWritten = { database, version };
    database.lock.release(this);
    database.whenSendable(version, true, done);
  }

  /** Publishes the final transaction, which makes the file the content of the database. */
  #publishFinalTransaction(done: DoneCallback): void {
    this.#publishUnderLock(this.#receivedPages, done, database => {
      const { store } = database;
      // The new schema needs a new cookie. Otherwise SQLite would keep using its cached schema.
      setSchemaCookie(this.#stagedPages!.firstPage!, store.schemaCookieAt(store.newest) + 1);
      database.publish(this.#stagedPages!);
      this.#isComplete = true;
    });
  }

  #publishAsFreePages(chunk: Uint8Array, done: DoneCallback): void {
    this.#publishUnderLock(this.#receivedPages + CHUNK_PAGES, done, database => {
      const { store } = database;
      const set = store.begin();
      set.keepInMemory();
      this.#writeAsFreePages(set, store, chunk);
      set.truncate(this.#receivedPages);
      database.publish(set);
    });
  }

  /** Writes a chunk as free pages. Holds back page 1 and the page that becomes the free list trunk. */
  #writeAsFreePages(set: WriteSet, store: PageStore, chunk: Uint8Array): void {
    let trunk: number | undefined;
    const free: number[] = [];
    for (const [page, content] of this.#pagesOf(chunk)) {
      if (page === 1 || trunk === undefined) {
        this.#heldBackPages.set(page, new Uint8Array(content));
        if (page > 1) trunk = page;
      } else {
        set.write(page, content);
        free.push(page);
      }
    }
    const previous = this.#trunkPage;
    this.#trunkPage = trunk!;
    this.#freePageCount += free.length + 1;
    this.#receivedPages += CHUNK_PAGES;
    const content = new Uint8Array(PAGE_SIZE);
    writeFreeTrunk(content, previous, free);
    set.write(this.#trunkPage, content);
    set.write(1, content);
    const first = set.firstPage!;
    writeEmptyFirstPage(first, 0);
    setSchemaCookie(first, store.schemaCookieAt(store.newest));
    setFreelist(first, this.#trunkPage, this.#freePageCount);
    setHeaderPageCount(first, this.#receivedPages);
  }
}

function erasedError(): SqlError {
  return new SqlError(SQLITE_ERROR, 'the upload was canceled, because the database was erased');
}

function clientErrorOf(error: unknown): SqlError {
  const failure = pageFileError(error);
  if (failure instanceof SqlError) return failure;
  throw error;
}
