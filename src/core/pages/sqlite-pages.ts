/** The interface between SQLite's VFS and a database's pages. Like SQLite's own pager, it hides where a page is. */

import type { PageLimits } from './page-pool.ts';
import type { PageQuota, SpaceDemand } from './quota.ts';
import type { WriteSet } from './write-set.ts';

/** Keeps a version readable. */
export interface Pin {
  readonly version: number;
}

/** Every `version` argument must be a pinned version, the committed version or the newest version. */
export interface SqlitePages {
  readonly committed: number;
  readonly newest: number;
  readonly limits: Readonly<PageLimits>;
  /** Whether a transaction may make the database smaller. */
  readonly mayShrink: boolean;
  /** Returns whether the database may have this many pages. */
  allowsSize(size: number): boolean;
  /** Returns the limits for the next transaction, if the database has a quota. */
  quota?(): PageQuota | undefined;
  /** Returns the error message if the disks have no space for a transaction that is about to be published. */
  spaceRejection?(demand: SpaceDemand): string | undefined;
  /** Returns the size in pages. */
  sizeAt(version: number): number;
  /**
   * Copies `size` bytes of a page, from its offset `from` on, to `at` in `target`. The page must be within the size of
   * the version. Returns whether it had to wait for the disk. Throws `DamagedSlotError` or `FileError`.
   */
  read(page: number, version: number, target: Uint8Array, at: number, from: number, size: number): boolean;
  /** Returns a version, at most `version`, since which the page has not changed. If omitted, callers assume `version`. */
  unchangedSince?(page: number, version: number): number;
  /** Returns a view of page 1, which is always in memory. */
  firstPage(version: number): Uint8Array;
  schemaCookieAt(version: number): number;
  /** Returns the schema generation. Equal cookies mean equal schemas only within a generation. If omitted, it is constant. */
  schemaGenerationAt?(version: number): number;
  pin(version: number): Pin;
  unpin(pin: Pin): void;
  /** Returns an empty write set on top of a version. */
  begin(version: number): WriteSet;
  /** Makes a write set the newest version, and moves the writer's pin to it. */
  publish(set: WriteSet, writer: Pin): Pin | undefined;
  /** Skips a version number after a transaction that published nothing, because SQLite has tagged its page cache with it. */
  skipVersion(): void;
}
