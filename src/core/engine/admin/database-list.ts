/** Lists the databases for a client, with their sizes and quotas (wire spec section 3.22). */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE, spaceUsage, type StoredVersion } from '../../pages/index.ts';
import { pageFileError, SqlError } from '../../sqlite/index.ts';
import type { Engine } from '../engine.ts';

export interface ListedDatabase {
  readonly name: string;
  readonly bytes: number;
  readonly quota?: { readonly bytes: number; readonly usedBytes: number };
  readonly isFrozen?: true;
}

/** How long one list may block the node with disk reads. The next list continues with the remaining dormant databases. */
const MAX_READ_MS = 20;

/** A database rarely fills its quota exactly, because the write that would exceed it is rejected. */
const isAtQuota = (bytes: number, quota: number): boolean => bytes >= Math.min(0.95 * quota, quota - 2 * PAGE_SIZE);

const usedPagesOfStored = new WeakMap<StoredVersion, number>();

export function describeDatabases(engine: Engine, user: string): ListedDatabase[] {
  const deadlineMs = engine.clock.monotonicMs() + MAX_READ_MS;
  return engine.databasesReadableBy(user).map(({ key, name: encodedName, bytes }) => {
    const name = decodeUtf8(encodedName);
    const quota = engine.permissions.quotas.bytesOf(name);
    const listed: ListedDatabase = engine.permissions.isFrozen(key) ? { name, bytes, isFrozen: true } : { name, bytes };
    if (quota === undefined) return listed;
    const usedPages = usedPagesOf(engine, key, deadlineMs);
    return { ...listed, quota: { bytes: quota, usedBytes: usedPages === undefined ? bytes : usedPages * PAGE_SIZE } };
  });
}

/** Returns the names of the databases that have little or none of their quota left. `isComplete` is false if some were not read. */
export function findDatabasesAtQuota(engine: Engine): { readonly names: string[]; readonly isComplete: boolean } {
  const { quotas } = engine.permissions;
  if (quotas.rules.length === 0) return { names: [], isComplete: true };
  const smallestQuota = quotas.rules.reduce((least, { bytes }) => Math.min(least, bytes), Infinity);
  const candidates = engine.catalog.sizes().filter(({ bytes }) => bytes > 0 && isAtQuota(bytes, smallestQuota));
  const deadlineMs = engine.clock.monotonicMs() + MAX_READ_MS;
  const names: string[] = [];
  let isComplete = true;
  for (const { key, name: encodedName, bytes } of candidates) {
    const name = decodeUtf8(encodedName);
    const quota = quotas.bytesOf(name) ?? Infinity;
    if (!isAtQuota(bytes, quota)) continue;
    const usedPages = usedPagesOf(engine, key, deadlineMs);
    if (usedPages === undefined) isComplete = false;
    else if (isAtQuota(usedPages * PAGE_SIZE, quota)) names.push(name);
  }
  return { names, isComplete };
}

/** Returns the committed usage, or undefined if it could not be read by the deadline. A dormant database stays dormant. */
function usedPagesOf({ databases, catalog, clock, pool }: Engine, key: string, deadlineMs: number): number | undefined {
  const store = databases.get(key)?.store;
  if (store !== undefined) return spaceUsage(store.sizeAt(store.committed), store.firstPage(store.committed)).usedPages;
  const { stored } = catalog.pagesOf(key)!;
  if (!usedPagesOfStored.has(stored) && clock.monotonicMs() < deadlineMs) {
    const firstPage = new Uint8Array(PAGE_SIZE);
    try {
      pool.file!.read(stored, 1, firstPage, 0);
      usedPagesOfStored.set(stored, spaceUsage(stored.size, firstPage).usedPages);
    } catch (error) {
      // One damaged database must not fail the whole list.
      if (!(pageFileError(error) instanceof SqlError)) throw error;
    }
  }
  return usedPagesOfStored.get(stored);
}
