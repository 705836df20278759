/** Errors of databases of the cluster that SQLite does not have, or says otherwise. */

import { SQLITE_BUSY, SQLITE_ERROR, SQLITE_READONLY } from '../../lib/sqlite-codes.ts';
import { SqlFailure, sqliteFailure } from '../connection.ts';

const NO_REPLICA =
  'this process has no mirror of the database: a database larger than 128 MiB is held only by the process that runs the node';
const LEADER_TRANSACTION = 'this transaction is readonly or CONCURRENT, or the temporary tables are on the leader';

/** Why a statement cannot run in the application's thread. */
const reasonOf = (hasReplica: boolean): string => (hasReplica ? LEADER_TRANSACTION : NO_REPLICA);

/** Adds why the leader ran a statement that needs a function of the application. */
export function explained({ message, code, sqliteCode, committed }: SqlFailure, hasReplica: boolean): SqlFailure {
  const reason = `the leader ran this statement, because ${reasonOf(hasReplica)}`;
  return new SqlFailure(`${message}: ${reason}`, code, sqliteCode, { committed });
}

/** For a statement to which the leader would give a wrong answer. */
export const onlyLocal = (hasReplica: boolean): SqlFailure =>
  sqliteFailure(
    SQLITE_ERROR,
    `the statement needs temporary objects or functions that exist only in this thread, but ${reasonOf(hasReplica)}`,
  );

export const busy = (message: string): SqlFailure => new SqlFailure(message, 'SQLITE_BUSY', SQLITE_BUSY);

const OLD_LEADER =
  'user-defined functions, serialize() and backup() are not supported while the leader runs C dqlite or ' +
  'dqlite-node before 0.3.0. Transfer leadership to a node of this version: dqlite-node cluster transfer';

/** For a statement that needs what only this process has, such as temporary tables. */
export const behind = (isLeaderOld: boolean): SqlFailure =>
  isLeaderOld
    ? sqliteFailure(SQLITE_ERROR, OLD_LEADER)
    : busy(
        "this process's copy of the database is behind, possibly because the process that runs the node is stalled: try again",
      );

/** The error of a script whose earlier statements are committed must not claim that nothing was. */
export function afterCommit(error: unknown): unknown {
  if (!(error instanceof SqlFailure) || error.committed !== false) return error;
  return new SqlFailure(error.message, error.code, error.sqliteCode, { committed: 'unknown' });
}

export const tooManyRows = (limit: number): SqlFailure =>
  sqliteFailure(
    SQLITE_ERROR,
    `iterate() returns at most ${limit} rows of a query that the leader cannot run: iterate in a transaction`,
  );

export const readOnly = (): SqlFailure =>
  new SqlFailure('attempt to write a readonly database', 'SQLITE_READONLY', SQLITE_READONLY);
