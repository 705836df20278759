/** Errors that are specific to replicated databases. */

import { withClusterChange } from '../../../base/lib/errors.ts';
import { SQLITE_BUSY, SQLITE_ERROR, SQLITE_READONLY } from '../../../base/lib/sqlite-codes.ts';
import { SqlFailure, sqliteFailure } from '../connection.ts';

const NO_REPLICA_REASON =
  'this process has no mirror of the database: the node on this machine is unreachable, or has rejected the mirror';
const LEADER_TRANSACTION_REASON =
  'this transaction is readonly or CONCURRENT, or it began in a user-defined function, or the temporary tables are on the leader';

/** A mirror is missing while the node restarts or joins, so the statement may succeed later. */
const noMirrorError = (text: string, committed?: SqlFailure['committed']): SqlFailure =>
  new SqlFailure(`${text} ${NO_REPLICA_REASON}. Try again`, 'SQLITE_BUSY', SQLITE_BUSY, committed);

/** Extends the error to explain why a statement that needs a user function ran on the leader. */
export function withFallbackReason(
  { message, code, sqliteCode, committed }: SqlFailure,
  hasReplica: boolean,
): SqlFailure {
  const text = `${message}: this statement ran on the leader, because`;
  return hasReplica
    ? new SqlFailure(`${text} ${LEADER_TRANSACTION_REASON}`, code, sqliteCode, committed)
    : noMirrorError(text, committed);
}

/** The error for a statement that would return a wrong result on the leader. */
export function localStateRequiredError(hasReplica: boolean): SqlFailure {
  const text = 'the statement needs temporary objects or functions that exist only in this thread, but';
  return hasReplica ? sqliteFailure(SQLITE_ERROR, `${text} ${LEADER_TRANSACTION_REASON}`) : noMirrorError(text);
}

export const busyError = (message: string): SqlFailure => sqliteFailure(SQLITE_BUSY, message);

const C_LEADER_MESSAGE =
  'user-defined functions, serialize() and backup() are not supported while the leader runs C dqlite. ' +
  'Transfer leadership to a dqlite-node member: dqlite-node cluster transfer';

/** The error for a statement that needs local state, such as temporary tables, while the replica is behind. */
export const replicaBehindError = (leaderRunsC: boolean): SqlFailure =>
  leaderRunsC
    ? sqliteFailure(SQLITE_ERROR, C_LEADER_MESSAGE)
    : busyError('the local replica is behind, possibly because the process that runs the node is stalled: try again');

/** Sets `committed: 'unknown'` on an error that invites a retry, for a script whose earlier statements have committed. */
export function withUnknownOutcome(error: unknown): unknown {
  if (!(error instanceof SqlFailure) || (error.committed !== false && error.sqliteCode !== SQLITE_BUSY)) return error;
  return withClusterChange(new SqlFailure(error.message, error.code, error.sqliteCode, 'unknown'), error);
}

export const tooManyRowsError = (limit: number): SqlFailure =>
  sqliteFailure(
    SQLITE_ERROR,
    `iterate() returns at most ${limit} rows if the query cannot run on the leader: call it inside a transaction`,
  );

const userFunctionError = (message: string): SqlFailure =>
  sqliteFailure(SQLITE_ERROR, `${message}. End transactions outside of user-defined functions`);

export const transactionEndedError = (): SqlFailure =>
  userFunctionError(
    'a function has ended the transaction, so this statement cannot run until the query that called the function finishes',
  );

export const outdatedQueryError = (): SqlFailure =>
  userFunctionError(
    'the query cannot continue: a user-defined function ended its transaction, and the data has changed',
  );

export const transactionLeftOpenError = (): SqlFailure =>
  userFunctionError(
    'a function committed changes and then left a transaction open: only the open transaction was rolled back',
  );

export const readOnlyError = (): SqlFailure => sqliteFailure(SQLITE_READONLY, 'attempt to write a readonly database');
