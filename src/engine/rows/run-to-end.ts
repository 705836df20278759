/**
 * Runs statements to their end in one piece: writes, so that no client holds the lock by reading slowly (design rules,
 * "Slow clients"), and pragmas. Their rows are kept in a spool. Without a spool, rows are an error.
 */

import type { Writer } from '../../lib/bytes.ts';
import { TOO_SLOW } from '../../lib/errors.ts';
import {
  SQLITE_CONSTRAINT,
  SQLITE_CONSTRAINT_CHECK,
  SQLITE_CONSTRAINT_FOREIGNKEY,
  SQLITE_CONSTRAINT_NOTNULL,
  SQLITE_CONSTRAINT_PRIMARYKEY,
  SQLITE_CONSTRAINT_TRIGGER,
  SQLITE_CONSTRAINT_UNIQUE,
  SQLITE_DONE,
  SQLITE_INTERRUPT,
  SQLITE_OK,
  SQLITE_ROW,
  SQLITE_TOOBIG,
} from '../../lib/sqlite-codes.ts';
import type { StatementKind } from '../../lib/sql/statements.ts';
import { FACT_KEY_ACTION, SqliteError, type ClientCounters, type Statement } from '../../sqlite/index.ts';
import { Cursor } from './cursor.ts';
import { keysStayOn, rowsFromExec } from '../failure.ts';
import type { Form } from './form.ts';
import { rowWriter } from './row-writer.ts';

/** The client's counters before the statement, and how it wants its rows. */
interface Client extends ClientCounters {
  readonly storedValues: boolean;
}

export interface WriteLimits {
  readonly maxSpoolBytes: number;
  readonly maxStepMs: number;
  /** The processor time that the first step may take, if that is less than `maxStepMs`. */
  readonly grantedMs?: number | undefined;
  /** Throws SqliteError if there is no room for so many bytes of rows. */
  admit(bytes: number): void;
}

interface WriteOptions {
  readonly inTransaction?: boolean;
  /** Actions of foreign keys are refused if they change rows (`useless-pragma.ts`). */
  readonly keepsChildren?: boolean;
  readonly form?: Form | undefined;
}

/**
 * Runs a write to its end. `inTransaction`: the client has a transaction open. To be called in `Sqlite.limited`.
 * Throws SqliteError.
 */
export function runWrite(
  statement: Statement,
  kind: StatementKind,
  spool: Writer | undefined,
  limits: WriteLimits,
  client: Client,
  { inTransaction = false, keepsChildren = false, form }: WriteOptions = {},
): void {
  // A write with RETURNING has made all its changes before its first row. If its rows are refused, the changes must be
  // undone, but resetting the statement would commit them. So it runs in a savepoint. Pragmas return rows too, but some
  // refuse to run inside a savepoint.
  const isReturning = !statement.isReadOnly && statement.columnCount > 0 && kind !== 'pragma';
  const changesInTransaction = inTransaction && kind === 'change' && !statement.isReadOnly;
  const isGuarded = keepsChildren && (statement.facts & FACT_KEY_ACTION) !== 0;
  const run = (): void => runToEnd(statement, spool, limits, client, form);
  if (isGuarded || isReturning || changesInTransaction) runInSavepoint(statement, client, run, isGuarded);
  else run();
}

/** Steps a statement to its end. Throws SqliteError. */
function runToEnd(
  statement: Statement,
  spool: Writer | undefined,
  limits: WriteLimits,
  { storedValues }: Client,
  form: Form | undefined,
): void {
  if (spool === undefined) {
    for (;;) {
      const code = statement.step();
      if (code === SQLITE_DONE) return;
      if (code !== SQLITE_ROW) throw statement.connection.error(code);
      // `PRAGMA incremental_vacuum` returns SQLITE_ROW, although it has no columns.
      if (statement.columnCount > 0) throw rowsFromExec();
    }
  }
  const { sqlite } = statement.connection;
  const { maxSpoolBytes, maxStepMs, grantedMs } = limits;
  const endMs = maxStepMs === 0 ? Infinity : sqlite.lookedAtMs + maxStepMs;
  const encoder = rowWriter(statement, maxSpoolBytes, form);
  const cursor = new Cursor(statement, encoder, maxStepMs, storedValues);
  while (!cursor.fill(spool, maxSpoolBytes, maxStepMs, grantedMs)) {
    if (spool.offset > maxSpoolBytes) {
      throw new SqliteError(SQLITE_TOOBIG, `a write returned more than ${maxSpoolBytes} bytes of rows`);
    }
    // The time limit is for all steps together, because other clients wait until the last one is done.
    if (sqlite.lookedAtMs > endMs) throw new SqliteError(SQLITE_INTERRUPT, TOO_SLOW);
  }
  limits.admit(spool.offset);
}

/**
 * Runs a write inside a savepoint, and rolls back to it if SQLite does not undo a failed write itself. SQLite may keep
 * some changes of a write that fails inside a transaction. It keeps all changes of a write whose RETURNING rows are
 * refused. `keepsChildren`: refuse the statement if actions of foreign keys have changed rows. Throws SqliteError.
 */
export function runInSavepoint(
  statement: Statement,
  client: ClientCounters,
  run: () => void,
  keepsChildren: boolean,
): void {
  const { connection } = statement;
  connection.savepoint('begin');
  // Full-text tables write rows of their own when a savepoint begins or ends. The client's counters must not include
  // them.
  connection.continueCounting(client);
  let failure: SqliteError | undefined;
  try {
    run();
  } catch (error) {
    if (!(error instanceof SqliteError)) throw error;
    failure = error;
  }
  const isRefusedBySqlite = statement.reset() !== SQLITE_OK;
  const { lastInsertId, changes, totalChanges } = connection;
  const after = { lastInsertId, changes, totalChanges };
  // Some errors end the whole transaction, and the savepoint with it.
  if (failure !== undefined && connection.autocommit) throw failure;
  try {
    if (failure !== undefined && !undoesItself(failure)) throw failure;
    // "changes" has the rows that the statement has changed itself. DROP TABLE deletes those of its table.
    if (keepsChildren && totalChanges - client.totalChanges > changes) throw keysStayOn();
    // In autocommit this commits, which fails if a deferred foreign key is violated.
    connection.savepoint('release');
    connection.continueCounting(after);
  } catch (error) {
    if (!(error instanceof SqliteError)) throw error;
    connection.savepoint('rollBack');
    connection.savepoint('release');
    // SQLite has counted the changes of a statement that succeeded, although they are rolled back here.
    const isCounted = !isRefusedBySqlite || error !== failure;
    connection.continueCounting(isCounted ? { lastInsertId, changes: 0, totalChanges: client.totalChanges } : after);
    throw error;
  }
  if (failure !== undefined) throw failure;
}

/**
 * Errors after which SQLite itself has undone the statement, or with OR FAIL has kept the right rows. After others,
 * rows may stay changed inside a transaction, because SQLite keeps a statement journal only if it expects a failure.
 * SQLITE_CONSTRAINT_DATATYPE, a wrong type in a STRICT table, is such an error and so is not in this list.
 */
const SELF_UNDOING: ReadonlySet<number> = new Set([
  SQLITE_CONSTRAINT, // R-Tree tables
  SQLITE_CONSTRAINT_CHECK,
  SQLITE_CONSTRAINT_FOREIGNKEY,
  SQLITE_CONSTRAINT_NOTNULL,
  SQLITE_CONSTRAINT_PRIMARYKEY,
  SQLITE_CONSTRAINT_TRIGGER, // RAISE
  SQLITE_CONSTRAINT_UNIQUE,
]);

/** Whether a failed statement inside a transaction has left the same rows as it would have outside. */
export const undoesItself = ({ code }: SqliteError): boolean => SELF_UNDOING.has(code);
