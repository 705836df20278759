/** Limits on the size of transactions and databases, and errors of the page file (design rules, "Transaction size limits"). */

import { LOW_SPACE_BYTES } from '../../base/lib/disk-limits.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { SQLITE_FULL, SQLITE_IOERR_READ } from '../../base/lib/sqlite-codes.ts';
import {
  DamagedSlotError,
  exceedsQuota,
  PAGE_SIZE,
  type PageLimits,
  type SpaceDemand,
  type SpaceUsage,
  type SqlitePages,
  type WriteSet,
} from '../pages/index.ts';
import { SqlError } from './error.ts';
import { isFileError } from './temp-file.ts';

/** A transaction that cannot spill to disk may keep this multiple of `spillPages` in memory: 64 MiB by default. */
const UNSPILLED_RATIO = 4;
/** A large transaction checks the free disk space each time it has grown by this many pages. */
const PAGES_PER_SPACE_CHECK = 1024;

/** Returns the error message for a transaction that would exceed the total size limit (`PageStore.allowsSize`). */
export function databasesFullMessage({ limits }: { readonly limits: Readonly<PageLimits> }): string {
  return (
    `the databases on this node would exceed ${limits.maxDatabasePages * PAGE_SIZE} bytes (maxDatabaseBytes): ` +
    'delete rows and run VACUUM, or raise the limit on all nodes'
  );
}

/** Returns an error if the database's quota does not allow this usage. */
export function quotaError(store: SqlitePages, usage: SpaceUsage): SqlError | undefined {
  const quota = store.quota?.();
  return quota !== undefined && exceedsQuota(quota, usage) ? new SqlError(SQLITE_FULL, quota.message) : undefined;
}

/** Returns an error if the disks have no space for a transaction that does not pass through this node's SQLite. */
export function diskSpaceError(store: SqlitePages, demand: SpaceDemand): SqlError | undefined {
  const rejection = store.spaceRejection?.(demand);
  return rejection === undefined ? undefined : new SqlError(SQLITE_FULL, rejection);
}

/** Returns an error message if the transaction may not change another page. `maxPages` is the configured limit. */
export function transactionSizeError(
  set: WriteSet,
  limits: Readonly<PageLimits>,
  maxPages: number,
): string | undefined {
  const { pageCount, spillFailure } = set;
  const { maxUnsplitPages, spillPages } = limits;
  if (pageCount < Math.min(maxPages, maxUnsplitPages, UNSPILLED_RATIO * spillPages)) return undefined;
  const bytes = pageCount * PAGE_SIZE;
  const tooLarge = (reason: string): string => `the transaction changes more than ${bytes} bytes of pages${reason}`;
  if (pageCount >= maxPages) return tooLarge(' (maxTransactionBytes)');
  if (pageCount >= maxUnsplitPages) {
    const cause = 'a member of the cluster runs C dqlite, which cannot receive larger transactions in parts';
    return tooLarge(` (maxEntryBytes), and ${cause}`);
  }
  if (spillFailure !== undefined && set.residentCount >= UNSPILLED_RATIO * spillPages) {
    return tooLarge(`, and they cannot be written to disk: ${spillFailure.message}`);
  }
  // Check the free disk space periodically, because all changed pages must also fit in the log.
  if (pageCount % PAGES_PER_SPACE_CHECK !== 0 || set.freeDiskBytes() >= bytes + LOW_SPACE_BYTES) return undefined;
  return tooLarge(', and the disk has no room for them in the log: free some space, or change fewer rows at once');
}

/** Converts an error of the page file to the error for a client. Returns other errors unchanged. */
export function pageFileError(error: unknown): unknown {
  if (!(error instanceof DamagedSlotError || isFileError(error))) return error;
  const isFull = isFileError(error) && error.code === 'ENOSPC';
  const hint = error instanceof DamagedSlotError ? '. "dqlite-node status" shows how to restore the data' : '';
  return new SqlError(isFull ? SQLITE_FULL : SQLITE_IOERR_READ, `the node's disk failed: ${messageOf(error)}${hint}`);
}
