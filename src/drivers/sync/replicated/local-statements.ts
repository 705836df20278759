/** Runs compiled statements in the application's thread and reads their results. */

import { countersOf, finalize, runStatement } from '../../../core/engine/local.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlConnection, type SqlStatement } from '../../../core/sqlite/index.ts';
import { sqliteFailure } from '../connection.ts';
import type { RunCounters, Cursor, RowSet, RawValue, UserException } from '../connection.ts';
import { bindValue, columnValue } from '../memory/values.ts';
import { bufferedCursor } from './cursors.ts';

export interface LocalStatement {
  readonly connection: SqlConnection;
  readonly statement: SqlStatement;
  /** The column names. They are valid until SQLite recompiles the statement, which changes its `recompileCount`. */
  names: readonly string[];
  generation: number;
}

export interface LocalRows extends RowSet {
  readonly generation: number;
}

function bind({ statement, connection }: LocalStatement, values: readonly RawValue[]): void {
  const { pointer } = statement;
  for (let i = 0; i < values.length; i++) {
    const code = bindValue(connection.sqlite, pointer, i + 1, values[i]!);
    if (code !== SQLITE_OK) throw new SqlError(code, 'a parameter could not be bound');
  }
}

const columnNamesOf = (statement: SqlStatement): string[] =>
  Array.from({ length: statement.columnCount }, (_, i) => Buffer.from(statement.columnName(i)).toString());

function readRow({ statement, connection }: LocalStatement, length: number, bigints: boolean): RawValue[] {
  const row: RawValue[] = [];
  for (let i = 0; i < length; i++) row.push(columnValue(connection.sqlite, statement.pointer, i, bigints));
  return row;
}

/** Returns up to `limit` rows. On an error, returns the rows so far if `ignoresError()` is true, and otherwise throws SqlError. */
export function readRows(
  compiled: LocalStatement,
  values: readonly RawValue[],
  bigints: boolean,
  limit: number,
  ignoresError: () => boolean,
): LocalRows {
  const { statement, connection } = compiled;
  bind(compiled, values);
  try {
    const rows: RawValue[][] = [];
    let code = statement.step();
    const { recompileCount: generation } = statement;
    const names = generation === compiled.generation ? compiled.names : columnNamesOf(statement);
    for (; code === SQLITE_ROW; code = statement.step()) {
      if (rows.push(readRow(compiled, names.length, bigints)) === limit) break;
    }
    // A write with RETURNING commits when it is reset, and that can fail.
    if (code === SQLITE_ROW) code = statement.reset();
    if (code !== SQLITE_OK && code !== SQLITE_DONE && !ignoresError()) throw connection.error(code);
    return { names, generation, rows };
  } finally {
    statement.reset();
  }
}

/** Calls `step`, which runs the statement, and resets the statement. For `guardsForeignKeys`, see `StatementRules`. Throws SqlError. */
export function runWithRules<T>(
  { statement, connection }: LocalStatement,
  guardsForeignKeys: boolean,
  step: () => T,
): T {
  const rules = { maxStepMs: 0, foreignKeyGuard: guardsForeignKeys ? 'ignoredPragma' : 'none' } as const;
  try {
    const outcome = runStatement(statement, countersOf(connection), rules, () => {}, step);
    if (outcome.error !== undefined) throw outcome.error;
    return outcome.result;
  } finally {
    statement.reset();
  }
}

/** Runs a statement to completion and discards its rows. Throws SqlError. */
export function runToEnd(
  compiled: LocalStatement,
  values: readonly RawValue[],
  guardsForeignKeys: boolean,
): RunCounters {
  const { statement, connection } = compiled;
  const { totalChanges } = connection;
  runWithRules(compiled, guardsForeignKeys, () => {
    bind(compiled, values);
    let code: number;
    do code = statement.step();
    while (code === SQLITE_ROW);
    if (code !== SQLITE_DONE) throw connection.error(code);
  });
  const latestChanges = connection.changes;
  const changes = connection.totalChanges === totalChanges ? 0 : latestChanges;
  return { changes, latestChanges, lastInsertRowid: connection.lastInsertId };
}

/** Iterates over a result inside an open transaction. The cursor owns its statement. */
export class LocalCursor implements Cursor {
  names: readonly string[] = [];
  readonly #compiled: LocalStatement;
  readonly #bigints: boolean;
  readonly #runInTransaction: <T>(work: () => T) => T;
  readonly #onClosed: (cursor: LocalCursor) => void;
  /** The rows that were read ahead because the transaction ended. */
  #bufferedRows: Cursor | undefined = undefined;
  #isDone = false;
  /** Whether `sqlite3_step` is running. A user function that stepped or finalized the statement now would corrupt memory. */
  #isStepping = false;

  constructor(
    compiled: LocalStatement,
    values: readonly RawValue[],
    bigints: boolean,
    runInTransaction: <T>(work: () => T) => T,
    onClosed: (cursor: LocalCursor) => void,
  ) {
    this.#compiled = compiled;
    this.#bigints = bigints;
    this.#runInTransaction = runInTransaction;
    this.#onClosed = onClosed;
    runInTransaction(() => bind(compiled, values));
  }

  next(): RawValue[] | undefined {
    if (this.#bufferedRows !== undefined) return this.#bufferedRows.next();
    if (this.#isDone) return undefined;
    let row: RawValue[] | undefined;
    this.#isStepping = true;
    try {
      row = this.#runInTransaction(() => this.#step());
      return row;
    } finally {
      this.#isStepping = false;
      if (row === undefined || this.#bufferedRows !== undefined) this.close();
    }
  }

  #step(): RawValue[] | undefined {
    const { statement, connection } = this.#compiled;
    const code = statement.step();
    if (this.names.length === 0) this.names = columnNamesOf(statement);
    if (code === SQLITE_ROW) return readRow(this.#compiled, this.names.length, this.#bigints);
    if (code !== SQLITE_DONE) throw connection.error(code);
    return undefined;
  }

  /** Buffers the remaining rows. Must be called before the transaction ends. */
  readAhead(): void {
    if (this.#isStepping) return;
    const rows: RawValue[][] = [];
    let thrown: UserException | undefined;
    try {
      for (let row = this.next(); row !== undefined; row = this.next()) rows.push(row);
    } catch (error) {
      // The error belongs to the iterator, not to the statement that ends the transaction.
      thrown = { error };
    }
    this.#bufferedRows = bufferedCursor({ names: this.names, rows, thrown });
  }

  /** Must be called when the transaction ends. Buffers the remaining rows, or fails the cursor if it is mid-step. */
  detach(): void {
    if (!this.#isStepping) return this.readAhead();
    const message = 'a user-defined function ended the transaction during iteration: use all() instead of iterate()';
    const thrown = { error: sqliteFailure(SQLITE_ABORT_ROLLBACK, message) };
    this.#bufferedRows = bufferedCursor({ names: this.names, rows: [], thrown });
  }

  close(): void {
    if (this.#isDone) return;
    this.#isDone = true;
    finalize(this.#compiled);
    this.#onClosed(this);
  }
}
