/**
 * One connection's database file, as the VFS sees it: the lock that the connection holds, the version that it reads,
 * and the pages that its transaction has written. All other pages are in the `PageStore`.
 *
 * Invariants
 * 1. `lockLevel` is at least SHARED if and only if `pin` is set. The connection reads that version until it unlocks.
 * 2. `lockLevel` is at least RESERVED if and only if `writeSet` is set and not yet published. Then `hasWritePermit` is set, and `pin` was
 *    the newest version. The engine grants this write permit to one connection per database at a time.
 * 3. While `writesPrivately` is set, invariant 2 does not hold: any number of connections may write, each on the version of
 *    its `pin`. Those writes cannot be published.
 */

import { FAILURES } from '../../protocol/wire/failure-messages.ts';
import { spaceUsage, headerError, isUtf16, schemaCookie, rawPageCount } from '../pages/index.ts';
import type { Pin, SqlitePages, WriteSet } from '../pages/index.ts';
import type { PageSource } from './page-source.ts';
import { quotaError } from './size-limits.ts';

/** The version that a connection reads, starting with its next SHARED lock. */
export type VersionSelector = 'committed' | 'newest' | Pin;

/** The error for a transaction that makes a database smaller (design rules, "Shrinking databases"). */
export const CANNOT_SHRINK_MESSAGE: string =
  `${FAILURES.cannotShrink.text}. Find the member with "dqlite-node status". Start it if it is down, and upgrade or remove it ` +
  'if it runs cowsql or C dqlite before 1.18.3';

export class MainFile {
  /** While the file is unlocked, a read runner may replace this with another version of the same store and schema. */
  store: SqlitePages;
  /** For historical queries: SQLite reads this, and `store` is only a placeholder (`SqliteEnvironment.sourceOf`). */
  source: PageSource | undefined = undefined;
  view: VersionSelector = 'committed';
  /** Whether the engine has granted the database's write lock to this connection. */
  hasWritePermit = false;
  /** Whether the transaction writes without the write permit, so that its changes cannot be published. */
  writesPrivately = false;
  lockLevel = 0;
  pin: Pin | undefined = undefined;
  writeSet: WriteSet | undefined = undefined;
  /** Whether a write of this transaction was rejected. SQLite then rolls back, and the VFS ignores its further page writes. */
  hasRejectedWrite = false;
  /** Whether no statement of the current or last write transaction can add data (design rules, "Quotas"). */
  onlyDeletes = false;
  /** The version that this connection has published; 0 if none. The engine resets it before a statement. */
  published = 0;
  /**
   * An upper bound on the newest uncommitted version whose pages this connection has read or written, ignoring page 1. It
   * never decreases, because SQLite and its virtual tables cache what they have read.
   */
  newestSeenVersion = 0;
  isOpen = false;
  /** Whether the connection must be closed, because SQLite can no longer use it. */
  isUnusable = false;

  constructor(store: SqlitePages) {
    this.store = store;
  }

  /** The version that the connection reads. */
  get version(): number {
    if (this.pin !== undefined) return this.pin.version;
    const { view, store } = this;
    return view === 'committed' ? store.committed : view === 'newest' ? store.newest : view.version;
  }

  /**
   * Identifies the schema that the connection sees, including any page 1 that its transaction has written. The low 32 bits are
   * SQLite's cookie. The higher bits are the schema generation, because a recreated database reuses cookies.
   */
  get schemaCookie(): number {
    const written = this.writeSet?.firstPage;
    const cookie = written === undefined ? this.store.schemaCookieAt(this.version) : schemaCookie(written);
    return this.schemaGeneration * 2 ** 32 + cookie;
  }

  get schemaGeneration(): number {
    return this.store.schemaGenerationAt?.(this.version) ?? 0;
  }

  /** Must be called when SQLite reads a page of an uncommitted version. */
  recordPageRead(page: number, version: number): void {
    // Ignore page 1, which changes whenever the database size or the freelist does.
    if (page === 1 || version <= this.newestSeenVersion) return;
    this.newestSeenVersion = Math.max(this.newestSeenVersion, this.store.unchangedSince?.(page, version) ?? version);
  }

  recordFullRead(): void {
    this.newestSeenVersion = Math.max(this.newestSeenVersion, this.version);
  }

  get isUtf16(): boolean {
    return isUtf16(this.store.firstPage(this.version));
  }

  /**
   * Validates a new page 1, and returns the error message, if any. SQLite writes page 1 in the first phase of a commit,
   * while it can still roll back. Client SQL can cause both errors, so they are not assertions.
   */
  validateHeader(heap: Uint8Array, page: number): string | undefined {
    const problem = headerError(heap, page);
    if (problem !== undefined) return `${problem}: this statement would make the database unreadable`;
    const shrinks = rawPageCount(heap, page) < this.store.sizeAt(this.version);
    return shrinks && !this.store.mayShrink ? CANNOT_SHRINK_MESSAGE : undefined;
  }

  /** Must be called before a statement that may write to this file. */
  recordWrite(addsData: boolean): void {
    this.onlyDeletes = !addsData && (this.onlyDeletes || this.writeSet === undefined);
  }

  /** Returns the error message if a page lies beyond the file size that the quota allows. */
  growthRejection(page: number): string | undefined {
    const quota = this.store.quota?.();
    return quota !== undefined && page > quota.maxSize ? quota.message : undefined;
  }

  /** Returns the error message if the quota forbids a commit with this page 1, which holds the usage. */
  usageRejection(firstPage: Uint8Array): string | undefined {
    return quotaError(this.store, spaceUsage(rawPageCount(firstPage), firstPage, this.onlyDeletes))?.message;
  }

  /** Returns the error message if the disks have no space for the pages written so far. */
  spaceRejection({ pageCount, residentCount, size }: WriteSet): string | undefined {
    if (pageCount === 0) return undefined;
    return this.store.spaceRejection?.({
      pages: pageCount,
      unspilledPages: residentCount,
      grows: size > this.store.sizeAt(this.version),
      mayUseReserve: this.onlyDeletes,
    });
  }

  /**
   * Publishes the transaction as the newest version. Returns an error message on failure, or throws if the page file fails. After
   * either failure the connection must be closed, because SQLite can no longer roll back.
   */
  publish(set: WriteSet, pin: Pin): string | undefined {
    const { store } = this;
    if (set.pageCount === 0) {
      // Only the change counters changed. Skip this version number: SQLite's page cache is already tagged with it.
      store.skipVersion();
    } else {
      const { firstPage } = set;
      const stated = firstPage === undefined ? store.sizeAt(pin.version) : rawPageCount(firstPage);
      this.isUnusable = true;
      if (stated !== set.size) {
        return `the database header specifies ${stated} pages, but the transaction produced ${set.size}`;
      }
      this.pin = store.publish(set, pin);
      this.isUnusable = false;
      this.published = store.newest;
      this.newestSeenVersion = store.newest;
    }
    this.dropWriteSet();
    return undefined;
  }

  dropWriteSet(): void {
    this.writeSet?.discard();
    this.writeSet = undefined;
    this.hasRejectedWrite = false;
  }

  /** Releases everything that this file holds. */
  drop(): void {
    this.dropWriteSet();
    if (this.pin !== undefined) this.store.unpin(this.pin);
    this.pin = undefined;
    this.lockLevel = 0;
    this.isOpen = false;
  }
}
