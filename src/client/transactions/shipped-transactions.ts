/**
 * Transactions that a program runs itself, on the copy of its own node (wire spec section 3.25). Requests are sent together,
 * because others wait for the lock meanwhile.
 */

import { DqliteError } from '../../lib/errors.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../lib/sqlite-codes.ts';
import { ofKind } from '../transport/connection.ts';
import { withEffect } from '../transport/failure.ts';
import type { Reserved } from '../pool/reserved.ts';
import { bare, BEGIN_IMMEDIATE, COMMIT, ROLLBACK, STORED, type LeaderSession } from '../transport/session.ts';

/** What the copy must have. */
export interface OwnTransaction {
  /** The counters of the connection before. */
  readonly counters: Pick<ShippedPages, 'lastInsertId' | 'changes' | 'totalChanges'>;
  /** The last entry of the log that was committed before. */
  readonly index: number;
}

export interface ShippedPages {
  /** Of the database, in pages. */
  readonly size: number;
  /** For each page its number as a word of 64 bits, and its content. */
  readonly pages: Uint8Array;
  readonly lastInsertId: bigint;
  readonly changes: number;
  /** Rows that all statements of the transaction have changed. */
  readonly totalChanges: number;
}

const PAGE_SIZE = 4096;
/** About 1 MiB: other clients have their turn between two requests. */
const PAGES_AT_ONCE = 256;

/** Its answer waits until everything before the transaction is committed. */
const COUNT = bare('SELECT last_insert_rowid(), changes(), total_changes()');

/** Asks how far the replica of a member must be to have everything that is committed. Undefined: it gets no data. */
async function askIndex({ connection }: LeaderSession, member: bigint): Promise<number | undefined> {
  try {
    return ofKind('readIndex', await connection.call({ kind: 'readIndex', id: member })).index;
  } catch (error) {
    if (error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR) return undefined;
    throw error;
  }
}

/** Returns the results, or throws the first error when all have their answers. */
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
 * Sends a harmless request behind the running one. A machine that has rebooted answers with a reset. Without it, a
 * connection on which the client only waits would stay open for ever.
 */
export function probe(connection: Reserved): void {
  connection.session.connection.call({ kind: 'leader' }).catch(() => {});
}

/** Returns what the server has said last of the counters of a connection. */
export const countersOf = (connection: Reserved): LeaderSession['counters'] => connection.session?.counters;

/** Returns the address that the server of a connection has in its cluster. */
export const memberOf = (connection: Reserved): string | undefined => connection.session?.connection.memberAddress;

/** Whether the server of a connection takes shipped pages. */
export const takesPages = (connection: Reserved): boolean => connection.session?.takesPages === true;

/**
 * Gets the write lock. `member`: the node whose replica the application reads, if there is one. Resolves with undefined if
 * the leader must run the transaction: it runs C dqlite or an earlier version, or sends no data to that node.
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
    // Nothing must be left if only a later request has failed.
    await locked.then(() => connection.exec('ROLLBACK')).catch(() => {});
    throw error;
  }
}

/** Ends the transaction without changes. The program's own connection may have counted. */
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
 * Commits pages that were built on the state after the log entry `baseIndex`. Rejects with an error that says whether the
 * transaction was committed.
 */
export async function commitOwn(connection: Reserved, brought: ShippedPages, baseIndex: number): Promise<void> {
  const { session } = connection;
  const { pages, totalChanges, ...rest } = brought;
  const base = session.checksBase ? baseIndex : undefined;
  const step = PAGES_AT_ONCE * (8 + PAGE_SIZE);
  const send = (from: number, counted: number): Promise<unknown> => {
    const piece = pages.subarray(from, from + step);
    return session.connection.call({
      kind: 'changes',
      database: 0,
      ...rest,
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
  // Only the answer to the COMMIT says whether it took effect.
  if (outcome.status === 'fulfilled') return;
  const error = outcome.reason as DqliteError;
  if (error.committed !== false && error.sqliteCode !== SQLITE_ABORT_ROLLBACK) throw error;
  // If the leader refuses pages, it refuses the COMMIT too.
  throw withEffect(refusal.status === 'rejected' ? (refusal.reason as DqliteError) : error, { committed: false });
}

/**
 * As `commitOwn`, for a transaction that has lost the lock with its leader. It succeeds if nobody has changed the database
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
