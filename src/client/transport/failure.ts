/** Converts a FAILURE (wire spec section 4.6) into an error that reports whether anything was written. */

import { DqliteError, isError, limitHintOf, STEP_TIMEOUT_HINT } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import type { DqliteErrorOptions, ErrorCode } from '../../base/lib/errors.ts';
import { scanSql } from '../../base/sql/statements.ts';
import {
  LEGACY_IOERR_LEADERSHIP_LOST,
  LEGACY_IOERR_NOT_LEADER,
  SQLITE_ABORT,
  SQLITE_ABORT_ROLLBACK,
  SQLITE_AUTH,
  SQLITE_BUSY,
  SQLITE_BUSY_SNAPSHOT,
  SQLITE_CANTOPEN,
  SQLITE_CONSTRAINT,
  SQLITE_IOERR,
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_NOTFOUND,
  SQLITE_PERM,
  SQLITE_READONLY_FROZEN,
} from '../../base/lib/sqlite-codes.ts';
import { hasReason, type WireFailure } from '../../protocol/wire/index.ts';
import { postgresqlHint } from '../parsing/postgresql-hints.ts';

/** The statement that failed. */
export interface SentStatement {
  readonly sql: string;
  /** Whether the statement is read-only. */
  readonly isRead: boolean;
  /** Whether the SQL is atomic. If not, part of the script may have taken effect before the error. */
  readonly isAtomic: boolean;
  /** Whether the statement begins a transaction or runs in one, so that a later COMMIT decides whether it takes effect. */
  readonly inTransaction: boolean;
  /** Whether this server's FAILURE responses indicate when a failed statement's changes were kept. */
  readonly reportsKeptRows: boolean;
}

function errorCode(failure: WireFailure): ErrorCode {
  switch (failure.code) {
    case SQLITE_IOERR_NOT_LEADER:
    case LEGACY_IOERR_NOT_LEADER:
      return 'NOT_LEADER';
    case SQLITE_IOERR_LEADERSHIP_LOST:
    case LEGACY_IOERR_LEADERSHIP_LOST:
      return 'LEADERSHIP_LOST';
    case SQLITE_NOTFOUND:
      // Treat these as NOT_LEADER: a server that loses leadership closes the databases and statements of its connections.
      return hasReason(failure, 'noDatabase') || hasReason(failure, 'noStatement') ? 'NOT_LEADER' : 'SQLITE';
    default:
      return 'SQLITE';
  }
}

const HINTS: Readonly<Partial<Record<ErrorCode, string>>> = {
  LEADERSHIP_LOST: 'read the data back to find out whether the write took effect',
  NOT_LEADER: 'reconnect: another server is or will become the leader',
};

const KEPT_ROWS_HINT =
  'rows changed before the error remain changed, because the statement or the schema uses a FAIL conflict clause';

const FROZEN_HINT =
  'if it has moved, connect to its new cluster. Otherwise an administrator can run: dqlite-node cluster unfreeze DATABASE';

/** Returns the command that grants a missing permission. `admin` is cluster-wide, so it takes no database name. */
function missingPermissionHint(failure: WireFailure): string | undefined {
  if (hasReason(failure, 'noMemberCa')) return undefined;
  const words = hasReason(failure, 'needsAdmin') ? 'admin' : 'RIGHT DATABASE';
  return `an administrator can grant the permission: dqlite-node cluster grant CLIENT ${words}`;
}

const WRITE_QUEUE_HINT =
  'writes arrive faster than they finish: make transactions shorter, run fewer at once, use batch(), or ' +
  'connect with optimistic: true';

const SQLITE_HINTS: Readonly<Record<number, string>> = {
  [SQLITE_BUSY]:
    'another connection is writing: retry, or raise busyTimeoutMs. Inside transaction(tx => ...), write ' +
    'through tx, because other writes wait until the transaction ends',
  [SQLITE_BUSY_SNAPSHOT]:
    'another client wrote after this transaction began reading: retry it, or use an immediate transaction',
  [SQLITE_ABORT_ROLLBACK]: 'run the transaction again',
};

/** Explains SQLITE_AUTH for a statement, because the server, like C dqlite, reports only `not authorized`. */
function notAuthorizedHint(sql: string): string {
  if (scanSql(sql).statements.some(({ verb }) => verb === 'ATTACH')) return 'ATTACH is not supported';
  return (
    'remove the statement: storage settings (journal_mode, synchronous, page_size) are managed by the server, and VACUUM INTO ' +
    'is not supported. Use busyTimeoutMs instead of PRAGMA busy_timeout'
  );
}

/** Returns the hint for a failed request that has no SQL. */
function requestHint(failure: WireFailure): string | undefined {
  if (failure.code === SQLITE_AUTH) {
    return hasReason(failure, 'certificateRejected')
      ? 'connect with a certificate or a secret that the cluster accepts'
      : 'connect with the cluster secret: --secret-file FILE, or connect({ secret })';
  }
  if (failure.code === SQLITE_CANTOPEN && hasReason(failure, 'missingDatabase'))
    return 'check the name, which is case-sensitive. Only a write without create: false or --no-create creates a database';
  if (hasReason(failure, 'memberUnreachable')) {
    return 'check that the server is running and that the leader can reach it at its address in the cluster configuration';
  }
  if (!hasReason(failure, 'changeInProgress')) return undefined;
  return 'membership changes run one at a time, and a promotion waits until the new voter is running and has caught up';
}

/** Codes that servers also send when they do not know whether a write was committed. */
const AMBIGUOUS_CODES = new Set<number>([SQLITE_ABORT, SQLITE_IOERR]);

/**
 * Matches OR FAIL, with which SQLite keeps the changes made before a constraint violation. The client checks the SQL for it
 * if the server does not report kept rows (`reportsKeptRows`). FAIL clauses in the schema go unnoticed.
 */
const OR_FAIL_CLAUSE = /\bOR\s+FAIL\b/i;

/**
 * Returns `committed` for a statement that failed after it was sent: `unknown` if it may have taken effect, false if it has
 * not, and undefined for a read.
 */
export function committedAfterFailure(
  sent: SentStatement,
  failure: WireFailure | undefined,
): false | 'unknown' | undefined {
  if (sent.isRead) return undefined;
  if (sent.inTransaction || (failure !== undefined && isShutdownNotice(failure))) return false;
  if (failure === undefined) return 'unknown';
  const code = errorCode(failure);
  // The code alone proves nothing for a script: C dqlite also sends it after the script's first commit.
  if (code === 'NOT_LEADER' && failure.notStarted === true) return false;
  if (!sent.isAtomic) return 'unknown';
  if (code === 'NOT_LEADER') return false;
  if (failure.code === SQLITE_ABORT_ROLLBACK && hasReason(failure, 'transactionAborted')) return false;
  if (failure.keptRows === true) return 'unknown';
  const mayKeepRows = !sent.reportsKeptRows && (failure.code & 0xff) === SQLITE_CONSTRAINT;
  if (mayKeepRows && OR_FAIL_CLAUSE.test(sent.sql)) return 'unknown';
  return code === 'LEADERSHIP_LOST' || AMBIGUOUS_CODES.has(failure.code & 0xff) ? 'unknown' : false;
}

/** An upper bound on the client's own stack frames between the application and an error. */
const CLIENT_STACK_FRAMES = 20;

/** Returns an error whose stack trace reaches the application. By default, V8 records only ten frames. */
function errorWithDeepStack(code: ErrorCode, message: string, options: DqliteErrorOptions): DqliteError {
  const { stackTraceLimit } = Error;
  // Use `Reflect.set`, because the application may have frozen `Error`.
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit + CLIENT_STACK_FRAMES);
  try {
    return new DqliteError(code, message, options);
  } finally {
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
  }
}

function hintFor(failure: WireFailure, code: ErrorCode, sent: SentStatement | undefined): string | undefined {
  if (failure.keptRows === true) return KEPT_ROWS_HINT;
  if (failure.code === SQLITE_PERM) return missingPermissionHint(failure);
  if (failure.code === SQLITE_READONLY_FROZEN) return FROZEN_HINT;
  if (hasReason(failure, 'stepTimeout')) return STEP_TIMEOUT_HINT;
  if (failure.code === SQLITE_BUSY && hasReason(failure, 'writeQueue')) return WRITE_QUEUE_HINT;
  if (failure.code === SQLITE_AUTH && sent !== undefined) return notAuthorizedHint(sent.sql);
  return (
    HINTS[code] ??
    limitHintOf(failure.message) ??
    (sent === undefined
      ? requestHint(failure)
      : (postgresqlHint(failure.message, sent.sql) ?? SQLITE_HINTS[failure.code]))
  );
}

/** Returns a FAILURE as an error. `sent` is undefined for requests without SQL. */
export function errorFromFailure(failure: WireFailure, sent: SentStatement | undefined): DqliteError {
  const code = errorCode(failure);
  return errorWithDeepStack(code, failure.message, {
    sqliteCode: failure.code,
    hint: hintFor(failure, code, sent),
    committed: sent === undefined ? undefined : committedAfterFailure(sent, failure),
    sql: sent?.sql,
  });
}

/** Thrown when a statement had no effect and must be retried on another connection, for example to bypass a slow read. */
export class RetryElsewhere extends Error {}

/** Whether a stopping server has ended the connection, without running the requests that it has not answered. */
export function isShutdownNotice(failure: WireFailure): boolean {
  return failure.code === SQLITE_IOERR_NOT_LEADER && hasReason(failure, 'shuttingDown');
}

/** Returns the cause of a foreign error, because an ORM that runs inside a transaction wraps the client's errors. */
export const unwrapOrmError = (thrown: unknown): unknown =>
  isError(thrown) && !(thrown instanceof DqliteError) ? thrown.cause : thrown;

/** Whether the statement did not run because another client holds the write lock. */
export function isBusy(error: DqliteError): boolean {
  return (
    error.code === 'SQLITE' &&
    error.sqliteCode !== undefined &&
    (error.sqliteCode & 0xff) === SQLITE_BUSY &&
    error.sqliteCode !== SQLITE_BUSY_SNAPSHOT
  );
}

/** Whether a planned leader change has rolled the transaction back. */
export function isHandoverAbort(error: unknown): boolean {
  if (!(error instanceof DqliteError) || !hasReason(error, 'handover')) return false;
  // If the connection has closed too, the transaction's later errors have the result code only in their cause.
  return error.sqliteCode === SQLITE_ABORT_ROLLBACK || isHandoverAbort(error.cause);
}

/** Whether another server may run the statement: it had no effect, and failed through a leader change or a broken connection. */
export function canRetryOnAnotherServer(error: DqliteError): boolean {
  if (error.committed === 'unknown') return false;
  return hasTrait(error, 'movable') || isHandoverAbort(error);
}

/** Returns a copy of the error with the given `sql` and `committed`. */
export function withOutcome(
  { code, message, sqliteCode, hint, cause, clusterChanged }: DqliteError,
  outcome: { readonly sql?: string; readonly committed: boolean | 'unknown' | undefined },
): DqliteError {
  const { sql, committed } = outcome;
  return errorWithDeepStack(code, message, {
    hint:
      committed === 'unknown' ? 'the write may or may not have been committed: read the data back to find out' : hint,
    committed,
    sql,
    cause,
    sqliteCode,
    clusterChanged,
  });
}

/** Returns the error for a COMMIT whose outcome was unknown, once the leader has confirmed that it had no effect. */
export function notCommittedError({ code, message, sqliteCode, cause, sql }: DqliteError): DqliteError {
  const hint = 'the transaction was not committed: run it again';
  return errorWithDeepStack(code, message, { hint, committed: false, sql, cause, sqliteCode });
}

/** Returns the error for a result that JavaScript cannot represent, if its write has taken effect or may have. */
export function unreadableResultError({ message }: RangeError, committed: true | 'unknown'): RangeError {
  const outcome = committed === true ? 'was committed, so do not repeat it' : 'may have been committed';
  return Object.assign(new RangeError(`${message}. The write ${outcome}`), { committed });
}

export function notSentError(error: DqliteError, { sql, isRead }: Pick<SentStatement, 'sql' | 'isRead'>): DqliteError {
  return withOutcome(error, { sql, committed: isRead ? undefined : false });
}
