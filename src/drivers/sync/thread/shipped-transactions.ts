/**
 * Begins and commits, on the leader, transactions that the application runs on its local replica (wire spec section 3.25).
 * Requests are pipelined, because other writers are waiting for the lock.
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import {
  plainSql,
  BEGIN_IMMEDIATE,
  COMMIT,
  ROLLBACK,
  STORED_FORMAT,
  withOutcome,
  type LeaderSession,
} from '../../../client/internal.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import type { ClientCounters } from '../../../core/sqlite/index.ts';
import { changesRequest, type ShippedPages } from '../../../protocol/wire/index.ts';

/** The state from which a local transaction starts. */
export interface ShippedTransactionStart {
  /** The connection's counters at the start of the transaction. */
  readonly counters: ClientCounters;
  /** The commit index at the start of the transaction. */
  readonly index: number;
}

/** About 1 MiB, so that the server can serve other clients between requests. */
const PAGES_PER_REQUEST = 256;

/** Reads the connection's counters. The server responds to this query only after all earlier writes are committed. */
const ALL_COUNTERS_QUERY = plainSql('SELECT last_insert_rowid(), changes(), total_changes()');

/** Returns the index that `member` must apply to be up to date, or undefined if it does not receive the log. */
export async function requestReadIndex(session: LeaderSession, member: bigint): Promise<number | undefined> {
  try {
    return (await session.readIndex(member)).index;
  } catch (error) {
    if (error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR) return undefined;
    throw error;
  }
}

function sendPages(session: LeaderSession, shipped: ShippedPages, base: number | undefined): Promise<unknown> {
  return session.connection.call(changesRequest(shipped, base));
}

/** Waits for all calls to settle, then returns their results or throws the first error. */
async function awaitAll<T extends readonly unknown[]>(calls: { readonly [I in keyof T]: Promise<T[I]> }): Promise<T> {
  const settled = await Promise.allSettled(calls);
  const failure = settled.find(({ status }) => status === 'rejected');
  if (failure?.status === 'rejected') throw failure.reason;
  return settled.map(result => (result as PromiseFulfilledResult<unknown>).value) as unknown as T;
}

/**
 * Acquires the write lock. `member` is the node whose replica the application reads, if any. Resolves with undefined if
 * the transaction must run on the leader instead: the leader is C dqlite, or does not replicate to `member`.
 */
export async function beginShipped(
  session: LeaderSession,
  member: bigint | undefined,
): Promise<ShippedTransactionStart | undefined> {
  if (!session.isDqliteNode || member === undefined) {
    await session.execute(BEGIN_IMMEDIATE, STORED_FORMAT);
    return undefined;
  }
  const locked = session.execute(BEGIN_IMMEDIATE, STORED_FORMAT);
  try {
    const [, { rows }, index] = await awaitAll([
      locked,
      session.execute(ALL_COUNTERS_QUERY, STORED_FORMAT),
      requestReadIndex(session, member),
    ]);
    if (index === undefined) return undefined;
    const [lastInsertId, changes, totalChanges] = rows[0] as [bigint, bigint, bigint];
    return { counters: { lastInsertId, changes: Number(changes), totalChanges: Number(totalChanges) }, index };
  } catch (error) {
    // Release the lock if BEGIN succeeded and a later request failed.
    await locked.then(() => session.execute(ROLLBACK, STORED_FORMAT)).catch(() => {});
    throw error;
  }
}

/** Ends the transaction without changes, and sends the local connection's counters to the server. */
export async function endWithoutPages(session: LeaderSession, counters: ClientCounters): Promise<void> {
  const sent = sendPages(session, { ...counters, size: 0, pages: new Uint8Array() }, undefined);
  await awaitAll([sent, session.execute(ROLLBACK, STORED_FORMAT)]);
}

/** Commits pages based on the state at log index `baseIndex`. On failure, the error's `committed` field reports the outcome. */
export async function commitShipped(session: LeaderSession, shipped: ShippedPages, baseIndex: number): Promise<void> {
  const { pages, totalChanges } = shipped;
  const step = PAGES_PER_REQUEST * (8 + PAGE_SIZE);
  const send = (from: number, changeCount: number): Promise<unknown> =>
    sendPages(session, { ...shipped, totalChanges: changeCount, pages: pages.subarray(from, from + step) }, baseIndex);
  let from = 0;
  try {
    for (; from + step < pages.length; from += step) await send(from, 0);
  } catch (error) {
    throw withOutcome(error as DqliteError, { committed: false });
  }
  const sent = send(from, totalChanges);
  const committed = session.execute(COMMIT, STORED_FORMAT);
  const [rejection, outcome] = await Promise.allSettled([sent, committed]);
  // Only the response to COMMIT determines the outcome.
  if (outcome.status === 'fulfilled') return;
  const error = outcome.reason as DqliteError;
  if (error.committed !== false && error.sqliteCode !== SQLITE_ABORT_ROLLBACK) throw error;
  // If the leader rejected the pages, throw that error, because it is the reason why COMMIT failed.
  throw withOutcome(rejection.status === 'rejected' ? (rejection.reason as DqliteError) : error, { committed: false });
}

/**
 * Like `commitShipped`, for a transaction that lost its lock in a failover. It succeeds if the database has not changed
 * since. The caller must send ROLLBACK after an error.
 */
export async function recommitShipped(session: LeaderSession, shipped: ShippedPages, baseIndex: number): Promise<void> {
  try {
    if (!session.isDqliteNode) throw new DqliteError('UNSUPPORTED', 'the new leader cannot validate shipped pages');
    await awaitAll([
      session.execute(BEGIN_IMMEDIATE, STORED_FORMAT),
      session.execute(ALL_COUNTERS_QUERY, STORED_FORMAT),
    ]);
  } catch (error) {
    throw withOutcome(error as DqliteError, { committed: false });
  }
  await commitShipped(session, shipped, baseIndex);
}
