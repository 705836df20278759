/**
 * Transactions that the application runs on its local replica (wire spec section 3.25). Requests are pipelined, because
 * other writers are waiting for the lock.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { ofKind } from '../transport/connection.ts';
import { withEffect } from '../transport/failure.ts';
import type { Reserved } from '../pool/reserved.ts';
import { bare, BEGIN_IMMEDIATE, COMMIT, ROLLBACK, STORED, type LeaderSession } from '../transport/session.ts';

/** The state that the replica must start from. */
export interface OwnTransaction {
  /** The connection's counters at the start of the transaction. */
  readonly counters: Pick<ShippedPages, 'lastInsertId' | 'changes' | 'totalChanges'>;
  /** The commit index at the start of the transaction. */
  readonly index: number;
}

export interface ShippedPages {
  /** The database size in pages. */
  readonly size: number;
  /** Each page's 64-bit number, followed by its content. */
  readonly pages: Uint8Array;
  readonly lastInsertId: bigint;
  readonly changes: number;
  /** The total number of rows that the transaction changed. */
  readonly totalChanges: number;
}

const PAGE_SIZE = 4096;
/** About 1 MiB, so that the server can serve other clients between requests. */
const PAGES_AT_ONCE = 256;

/** The server responds to this only after all earlier writes are committed. */
const COUNT = bare('SELECT last_insert_rowid(), changes(), total_changes()');

/** Returns the index that a member must apply to be up to date, or undefined if it does not replicate data. */
async function askIndex({ connection }: LeaderSession, member: bigint): Promise<number | undefined> {
  try {
    return ofKind('readIndex', await connection.call({ kind: 'readIndex', id: member })).index;
  } catch (error) {
    if (error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR) return undefined;
    throw error;
  }
}

/** Waits for all calls to settle, then returns their results or throws the first error. */
async function together<T extends readonly unknown[]>(calls: { readonly [I in keyof T]: Promise<T[I]> }): Promise<T> {
  const settled = await Promise.allSettled(calls);
  const failure = settled.find(({ status }) => status === 'rejected');
  if (failure?.status === 'rejected') throw failure.reason;
  return settled.map(result => (result as PromiseFulfilledResult<unknown>).value) as unknown as T;
}

/** Closes a connection, which makes its running call fail. */
export function abandon(connection: Reserved, reason: string): void {
  const server = connection.session.connection;
  server.close(new DqliteError('CONNECTION', `${server.address}: ${reason}`));
}

/**
 * Pipelines a harmless request after the running one, so that a server that has rebooted responds with a TCP reset.
 * Without this probe, the client would wait on the dead connection forever.
 */
export function probe(connection: Reserved): void {
  connection.session.connection.call({ kind: 'leader' }).catch(() => {});
}

/** Returns the connection's counters as the server last reported them. */
export const countersOf = (connection: Reserved): LeaderSession['counters'] => connection.session?.counters;

/** Returns the server's address in the cluster configuration. */
export const memberOf = (connection: Reserved): string | undefined => connection.session?.connection.memberAddress;

/** Whether the server accepts shipped pages. */
export const takesPages = (connection: Reserved): boolean => connection.session?.takesPages === true;

/**
 * Acquires the write lock. `member` is the node whose replica the application reads, if any. Resolves with undefined if
 * the transaction must run on the leader instead: the leader is C dqlite or an older version, or does not replicate to
 * `member`.
 */
export async function beginOwn(connection: Reserved, member: bigint | undefined): Promise<OwnTransaction | undefined> {
  const { session } = connection;
  if (!session.takesPages || member === undefined) {
    await session.execute(BEGIN_IMMEDIATE, STORED);
    return undefined;
  }
  const locked = session.execute(BEGIN_IMMEDIATE, STORED);
  try {
    const [, { rows }, index] = await together([locked, session.execute(COUNT, STORED), askIndex(session, member)]);
    if (index === undefined) return undefined;
    const [lastInsertId, changes, totalChanges] = rows[0] as [bigint, bigint, bigint];
    return { counters: { lastInsertId, changes: Number(changes), totalChanges: Number(totalChanges) }, index };
  } catch (error) {
    // Release the lock if BEGIN succeeded and a later request failed.
    await locked.then(() => connection.exec('ROLLBACK')).catch(() => {});
    throw error;
  }
}

/** Ends the transaction without changes, and sends the local connection's counters to the server. */
export async function leaveOwn(connection: Reserved, counters: Omit<ShippedPages, 'size' | 'pages'>): Promise<void> {
  const { session } = connection;
  const counted = {
    kind: 'changes',
    database: 0,
    size: 0,
    ...counters,
    base: undefined,
    pages: new Uint8Array(),
  } as const;
  await together([session.connection.call(counted), session.execute(ROLLBACK, STORED)]);
}

/**
 * Commits pages that are based on the state at log index `baseIndex`. Rejects with an error that reports whether the
 * transaction was committed.
 */
export async function commitOwn(connection: Reserved, brought: ShippedPages, baseIndex: number): Promise<void> {
  const { session } = connection;
  const { size, pages, lastInsertId, changes, totalChanges } = brought;
  const base = session.checksBase ? baseIndex : undefined;
  const step = PAGES_AT_ONCE * (8 + PAGE_SIZE);
  const send = (from: number, counted: number): Promise<unknown> => {
    const piece = pages.subarray(from, from + step);
    return session.connection.call({
      kind: 'changes',
      database: 0,
      size,
      lastInsertId,
      changes,
      totalChanges: counted,
      base,
      pages: piece,
    });
  };
  let from = 0;
  try {
    for (; from + step < pages.length; from += step) await send(from, 0);
  } catch (error) {
    throw withEffect(error as DqliteError, { committed: false });
  }
  const sent = send(from, totalChanges);
  const committed = session.execute(COMMIT, STORED);
  const [refusal, outcome] = await Promise.allSettled([sent, committed]);
  // Only the response to COMMIT determines the outcome.
  if (outcome.status === 'fulfilled') return;
  const error = outcome.reason as DqliteError;
  if (error.committed !== false && error.sqliteCode !== SQLITE_ABORT_ROLLBACK) throw error;
  // If the leader rejects the pages, it also rejects the COMMIT.
  throw withEffect(refusal.status === 'rejected' ? (refusal.reason as DqliteError) : error, { committed: false });
}

/**
 * Like `commitOwn`, for a transaction that lost its lock in a failover. It succeeds if the database has not changed
 * since. The caller must send ROLLBACK after an error.
 */
export async function recommitOwn(connection: Reserved, brought: ShippedPages, baseIndex: number): Promise<void> {
  const { session } = connection;
  try {
    if (!session.checksBase) throw new DqliteError('UNSUPPORTED', 'the new leader cannot validate shipped pages');
    await together([session.execute(BEGIN_IMMEDIATE, STORED), session.execute(COUNT, STORED)]);
  } catch (error) {
    throw withEffect(error as DqliteError, { committed: false });
  }
  await commitOwn(connection, brought, baseIndex);
}
