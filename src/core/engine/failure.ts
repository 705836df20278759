/** Common errors that do not come from SQLite. The wire protocol sends them as FAILURE, with the codes of wire spec section 4.6. */

import {
  SQLITE_ABORT_ROLLBACK,
  SQLITE_BUSY,
  SQLITE_CANTOPEN,
  SQLITE_ERROR,
  SQLITE_INTERRUPT,
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_IOERR_WRITE,
  SQLITE_NOTFOUND,
  SQLITE_OK,
  SQLITE_READONLY,
} from '../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../protocol/wire/index.ts';
import { CANNOT_SHRINK_MESSAGE, SqlError } from '../sqlite/index.ts';

/** This node is not the leader, and the request had no effect. */
export const notLeader = (): SqlError => new SqlError(SQLITE_IOERR_NOT_LEADER, 'not leader');

/** The write was proposed, and the next leader may still commit it. */
export const leadershipLost = (): SqlError => new SqlError(SQLITE_IOERR_LEADERSHIP_LOST, 'leadership lost');

/** The error for a statement that needs the leader, from a client that may only read the local replica. */
export const needsLeaderError = (): SqlError =>
  new SqlError(SQLITE_READONLY, 'only the leader can run this statement, because it is not a simple read-only query');

/** `cause` describes what the client waited for, if known. */
export const databaseLocked = (cause?: string): SqlError =>
  new SqlError(SQLITE_BUSY, cause === undefined ? 'database is locked' : `database is locked: ${cause}`);

export const clientClosed = (): SqlError =>
  new SqlError(SQLITE_INTERRUPT, 'the write was canceled because the client closed the connection');

export const emptyStatement = (): SqlError => new SqlError(SQLITE_OK, 'empty statement');

export const statementTailError = (): SqlError =>
  new SqlError(SQLITE_ERROR, 'nonempty statement tail', -1, 'statementTail');

export const noDatabaseError = (): SqlError => new SqlError(SQLITE_NOTFOUND, FAILURES.noDatabase.text);

export const missingDatabase = (name: string): SqlError =>
  new SqlError(SQLITE_CANTOPEN, FAILURES.missingDatabase.text(name));

export const noStatementError = (): SqlError => new SqlError(SQLITE_NOTFOUND, FAILURES.noStatement.text);

/** The error that ends a result which the client will never read. */
export const resultCanceled = (): SqlError =>
  new SqlError(SQLITE_INTERRUPT, 'the client disconnected or canceled the query');

export const rowsFromExecError = (): SqlError =>
  new SqlError(SQLITE_ERROR, 'rows yielded when none expected for EXEC request');

/** Whether a statement fails if foreign key actions change rows: with `foreignKeyActionError`, or with the given message. */
export type ForeignKeyGuard = 'none' | 'ignoredPragma' | { readonly message: string };

export const foreignKeyActionError = (): SqlError => new SqlError(SQLITE_ERROR, FAILURES.foreignKeysStayOn.text);

export const cannotShrinkError = (): SqlError => new SqlError(SQLITE_IOERR_WRITE, CANNOT_SHRINK_MESSAGE);

/** The server has ended the transaction. The client must send ROLLBACK (design rules, "Aborted transactions"). */
export const transactionAborted = (cause: string): SqlError =>
  new SqlError(SQLITE_ABORT_ROLLBACK, FAILURES.transactionAborted.text(cause));

/** The error for a transaction on a runner, which cannot continue after one of its writes was canceled. */
export const statementCanceled = (): SqlError =>
  new SqlError(SQLITE_ABORT_ROLLBACK, 'one of its statements was canceled');

/** SQLite's own error for a BEGIN inside a transaction. */
export const nestedBegin = (): SqlError =>
  new SqlError(SQLITE_ERROR, 'cannot start a transaction within a transaction');
