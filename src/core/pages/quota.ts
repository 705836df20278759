/** Decides whether a transaction fits into its database's quota (design rules, "Quotas"). */

import { freePageCount } from './header.ts';

/** The limits for one transaction. It is plain data, so that a write runner can receive it. */
export interface PageQuota {
  /** The most pages that may be in use after the commit. */
  readonly maxUsedPages: number;
  /** The higher limit for a transaction that only deletes. */
  readonly maxUsedPagesAfterDelete: number;
  /** The largest size of the file in pages, also before the commit. */
  readonly maxSize: number;
  /** The message of the SQLITE_FULL error. */
  readonly message: string;
}

/** The state of a database after a transaction. */
export interface SpaceUsage {
  /** The size of the file in pages. */
  readonly size: number;
  readonly usedPages: number;
  readonly onlyDeletes: boolean;
}

/** What a transaction needs of the voters' disks (design rules, "Full disks"). */
export interface SpaceDemand {
  /** The number of changed pages. */
  readonly pages: number;
  /** How many of them are not in the leader's page file yet. */
  readonly unspilledPages: number;
  /** Whether the database file becomes larger. */
  readonly grows: boolean;
  readonly mayUseReserve: boolean;
  /** Whether it may also use the part of the reserve that deletes leave. */
  readonly isAdministrative?: boolean;
}

export function spaceUsage(size: number, firstPage: Uint8Array, onlyDeletes = false): SpaceUsage {
  return { size, usedPages: size - freePageCount(firstPage), onlyDeletes };
}

export function exceedsQuota(quota: PageQuota, { size, usedPages, onlyDeletes }: SpaceUsage): boolean {
  return size > quota.maxSize || usedPages > (onlyDeletes ? quota.maxUsedPagesAfterDelete : quota.maxUsedPages);
}
