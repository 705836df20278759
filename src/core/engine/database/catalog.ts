/**
 * All databases of a node, by name. An unused database whose pages are all in the page file is *dormant*: only its name and
 * stored version stay in memory until it is opened again.
 */

import { SQLITE_IOERR_READ } from '../../../base/lib/sqlite-codes.ts';
import { DecodeError } from '../../../base/lib/bytes.ts';
import {
  DamagedSlotError,
  LOCK_BYTE_PAGE,
  PAGE_SIZE,
  rawPageCount,
  sortedPages,
  headerPageCount,
  VersionWriter,
  type PageFile,
  type PageMapping,
  type PagePool,
  type StoredChange,
  type StoredDatabase,
  type StoredVersion,
} from '../../pages/index.ts';
import { decodeCommand, MAX_UNWRITTEN_PAGES, type FramesCommand } from '../../disk-format/index.ts';
import { pageFileError, SqlError } from '../../sqlite/index.ts';
import type { IncompatibilityKind } from '../replicator.ts';
import type { SplitDatabase } from './interfaces.ts';
import { bytesToKey } from '../text/sql-text.ts';
import type { ReplicatedDatabase } from './database.ts';
import { incompatibilityOf } from './batch-slice.ts';

interface DormantDatabase extends StoredDatabase {
  changedIndex: number;
  /** The split transaction whose parts `applyDormant` has applied so far. */
  pending?: SplitDatabase & { readonly write: DormantWrite };
}

export interface DatabaseSize {
  readonly key: string;
  readonly name: Uint8Array;
  /** The committed size; 0 if nothing was ever written, or the database was deleted. */
  readonly bytes: number;
}

export class DatabaseCatalog {
  readonly #pool: PagePool;
  readonly #createDatabase: (key: string) => ReplicatedDatabase;
  /** Whether a database must never be dormant. */
  readonly #mustStayActive: (key: string) => boolean;
  readonly #active = new Map<string, ReplicatedDatabase>();
  readonly #dormant = new Map<string, DormantDatabase>();

  constructor(
    pool: PagePool,
    createDatabase: (key: string) => ReplicatedDatabase,
    mustStayActive: (key: string) => boolean,
  ) {
    this.#pool = pool;
    this.#createDatabase = createDatabase;
    this.#mustStayActive = mustStayActive;
  }

  get active(): ReadonlyMap<string, ReplicatedDatabase> {
    return this.#active;
  }

  get dormant(): StoredDatabase[] {
    return [...this.#dormant.values()];
  }

  get count(): number {
    return this.#active.size + this.#dormant.size;
  }

  sizes(): DatabaseSize[] {
    return [
      ...Array.from(this.#active.values(), ({ key, name, committedBytes }) => ({ key, name, bytes: committedBytes })),
      ...Array.from(this.#dormant, ([key, { name, stored }]) => ({ key, name, bytes: stored.size * PAGE_SIZE })),
    ];
  }

  /** Whether a database has committed content. A dormant database stays dormant. */
  exists(key: string): boolean {
    return (this.#active.get(key)?.committedBytes ?? this.#dormant.get(key)?.stored.size ?? 0) > 0;
  }

  /** Returns the size in pages, including the applied parts of a split transaction; 0 if there is no database. */
  sizeWithPartsOf(key: string): number {
    const dormant = this.#dormant.get(key);
    return this.#active.get(key)?.sizeWithParts ?? (dormant?.pending?.write ?? dormant?.stored)?.size ?? 0;
  }

  /** Returns, for each database, the version in the page file that holds its cold (evicted) pages. */
  baseVersions(): [key: string, base: StoredVersion][] {
    const bases: [string, StoredVersion][] = [];
    for (const [key, { store }] of this.#active) bases.push([key, store.baseAt(store.committed)]);
    for (const [key, { stored }] of this.#dormant) bases.push([key, stored]);
    return bases;
  }

  /** Returns the locations of a database's committed pages, or undefined if it does not exist. A dormant database stays dormant. */
  pagesOf(key: string): PageMapping | undefined {
    const store = this.#active.get(key)?.store;
    const stored = this.#dormant.get(key)?.stored;
    return store?.pagesAt(store.committed) ?? (stored && { size: stored.size, images: new Map(), stored });
  }

  /** Returns a database, or undefined if it does not exist. Throws SqlError if the page file cannot be read. */
  find(key: string): ReplicatedDatabase | undefined {
    return this.#active.get(key) ?? (this.#dormant.has(key) ? this.open(key) : undefined);
  }

  /** Like `find`, but creates the database if it does not exist. */
  open(key: string): ReplicatedDatabase {
    let database = this.#active.get(key);
    if (database !== undefined) return database;
    const dormant = this.#dormant.get(key);
    if (dormant?.pending !== undefined) throw new SqlError(SQLITE_IOERR_READ, 'page 1 of the database is unreadable');
    let content: StoredChange | undefined;
    try {
      content = dormant && this.#storedChangeFor(dormant.stored, Int32Array.of(1));
    } catch (error) {
      throw pageFileError(error);
    }
    database = this.#createDatabase(key);
    this.#active.set(key, database);
    if (content === undefined) return database;
    database.store.apply(content);
    database.changedIndex = dormant!.changedIndex;
    this.dropDormant(key);
    return database;
  }

  /** Like `open`, but returns undefined if page 1 is unreadable. */
  tryOpen(key: string): ReplicatedDatabase | undefined {
    try {
      return this.open(key);
    } catch (error) {
      if (error instanceof SqlError) return undefined;
      throw error;
    }
  }

  /** Like `ReplicatedDatabase.apply`, for a database that `tryOpen` cannot open. Throws like `DormantWrite.add`. */
  applyDormant(
    index: number,
    command: FramesCommand,
    splitTransactions: Set<SplitDatabase>,
  ): IncompatibilityKind | undefined {
    const key = bytesToKey(command.name);
    const dormant = this.#dormant.get(key)!;
    if ((command.part?.pagesBefore ?? 0) === 0) dormant.pending?.dropParts();
    const pending = (dormant.pending ??= {
      write: new DormantWrite(this.#pool.file!, dormant.stored),
      dropParts: () => {
        pending.write.close();
        splitTransactions.delete(pending);
        delete dormant.pending;
      },
    });
    splitTransactions.add(pending);
    const stored = pending.write.add(command);
    if (stored === undefined) return 'part';
    this.dropDormant(key);
    this.#addDormant(key, { name: dormant.name, stored }, index);
    return incompatibilityOf(stored.size < dormant.stored.size || stored.size === 1, command.part !== undefined);
  }

  #storedChangeFor(stored: StoredVersion, pages: Int32Array): StoredChange {
    const firstPage = new Uint8Array(PAGE_SIZE);
    this.#pool.file!.read(stored, 1, firstPage, 0);
    return { stored, firstPage, pages };
  }

  /** Replaces the content of a database with a version in the page file. Throws `PageFile` errors. */
  adopt({ name, stored }: StoredDatabase): void {
    const key = bytesToKey(name);
    this.dropDormant(key);
    if (!this.#active.has(key) && this.#mayBeDormant(key, stored)) return this.#addDormant(key, { name, stored }, 0);
    const allPages = new Int32Array(stored.size).map((_, i) => i + 1);
    let content: StoredChange;
    try {
      content = this.#storedChangeFor(stored, allPages);
    } catch (error) {
      if (!(error instanceof DamagedSlotError) || this.#active.has(key) || this.#mustStayActive(key)) throw error;
      return this.#addDormant(key, { name, stored }, 0);
    }
    return this.open(key).replace(content);
  }

  /** Whether a database may be dormant. A one-page database may not, because that page may be a deletion marker. */
  #mayBeDormant(key: string, stored: StoredVersion): boolean {
    return stored.size > 1 && !this.#mustStayActive(key);
  }

  /** Makes a database dormant if it is unused and all its pages are in the page file. Returns whether it did. */
  makeDormant(database: ReplicatedDatabase): boolean {
    const { key, name, store, changedIndex } = database;
    const stored = store.storedAt(store.committed);
    if (stored === undefined || !database.isIdle || !this.#mayBeDormant(key, stored)) return false;
    this.#addDormant(key, { name, stored }, changedIndex);
    this.remove(database);
    return true;
  }

  #addDormant(key: string, { name, stored }: StoredDatabase, changedIndex: number): void {
    this.#dormant.set(key, { name, stored, changedIndex });
    this.#pool.file!.slots.retain(stored);
    this.#pool.databasePages += stored.size;
  }

  dropDormant(key: string): void {
    const { stored, pending } = this.#dormant.get(key) ?? {};
    if (stored === undefined) return;
    pending?.dropParts();
    this.#dormant.delete(key);
    this.#pool.file!.slots.release(stored);
    this.#pool.databasePages -= stored.size;
  }

  remove(database: ReplicatedDatabase): void {
    database.close();
    this.#active.delete(database.key);
    database.store.destroy();
  }

  /** Records that all databases were restored from a snapshot whose last entry is `index`. */
  restored(index: number): void {
    for (const database of [...this.#active.values(), ...this.#dormant.values()]) database.changedIndex = index;
    for (const { changes } of this.#active.values()) changes.restored(index);
  }
}

/**
 * Applies a committed transaction directly to the page file, for a dormant database that cannot be opened because its page 1
 * is unreadable. Its log entries must not block those of other databases (design rules, "Damage").
 */
class DormantWrite {
  readonly #writer: VersionWriter;
  #pageCount = 0;
  /** The database size in pages according to the header on page 1. */
  #headerPageCount: number | undefined = undefined;
  /** The database size in pages, including the parts added so far. */
  size: number;

  /** The caller must call `close`. */
  constructor(file: PageFile, base: StoredVersion) {
    this.#writer = new VersionWriter(file, base);
    this.size = base.size;
  }

  /**
   * Adds a command by the rules of `ReplicatedDatabase.apply`. Returns the new version after the last part. Throws DecodeError or
   * a `PageFile` error, after which the same command can be added again.
   */
  add(command: FramesCommand): StoredVersion | undefined {
    const { part, count, lastPage, firstPageIndex } = command;
    if ((part?.pagesBefore ?? 0) !== this.#pageCount) throw new DecodeError('parts of a transaction are missing', 0);
    const positions = new Map(Array.from({ length: count }, (_, i) => [command.pageNumber(i), i]));
    positions.delete(LOCK_BYTE_PAGE);
    this.size = Math.max(this.size, lastPage);
    this.#writer.resize(this.size);
    this.#writer.write(sortedPages(positions.keys()), page => command.pageData(positions.get(page)!));
    if (firstPageIndex !== -1) {
      const first = command.pageData(firstPageIndex);
      this.#headerPageCount =
        rawPageCount(first) === 0 && this.#pageCount + positions.size === 1 ? 1 : headerPageCount(first);
    }
    if (part?.isLast === false) return void (this.#pageCount += positions.size);
    this.#writer.resize(this.#headerPageCount ?? this.size);
    return this.#writer.finish();
  }

  close(): void {
    this.#writer.close();
  }
}

/** C dqlite's limit on the length of a database name, in bytes. */
const MAX_NAME_SIZE = 511;

/** Returns why a database name is invalid, or undefined. A name is an opaque byte string (wire spec section 6.4). */
export function nameError(name: Uint8Array): string | undefined {
  if (name.length === 0) return 'the database name must not be empty';
  if (name.length > MAX_NAME_SIZE)
    return `the database name is ${name.length} bytes long; the limit is ${MAX_NAME_SIZE}`;
  const text = String.fromCharCode(...name);
  if (text === ':memory:') return '":memory:" is not a valid database name: all databases are replicated';
  for (const suffix of ['-wal', '-journal']) {
    if (text.endsWith(suffix)) return `a database name cannot end in "${suffix}"`;
  }
  return undefined;
}

/**
 * Validates a command from another node before it is stored. Returns why it could not be applied, or undefined.
 * `pendingBytes` is an upper bound on the size of earlier unapplied entries.
 */
export function commandError(
  data: Uint8Array,
  pendingBytes: number,
  databases: { sizeWithPartsOf(key: string): number },
): string | undefined {
  let command;
  try {
    command = decodeCommand(data);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return error.message;
  }
  if (command.kind !== 'frames') return undefined;
  const { firstPageIndex, lastPage } = command;
  const stated = firstPageIndex === -1 ? undefined : headerPageCount(command.pageData(firstPageIndex));
  const size = Math.max(lastPage, stated ?? 0);
  const maxGrowth = MAX_UNWRITTEN_PAGES + (pendingBytes + data.length) / PAGE_SIZE;
  if (size <= maxGrowth || size <= maxGrowth + databases.sizeWithPartsOf(bytesToKey(command.name))) return undefined;
  return `it would grow a database to ${size} pages without writing them`;
}
