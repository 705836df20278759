/**
 * The synchronous connection behind the better-sqlite3 and node:sqlite APIs. `MemoryConnection` implements it for databases in
 * this thread's memory, and `ReplicatedConnection` for replicated databases.
 */

import { writeFile } from 'node:fs/promises';
import { foldCase, quoteName } from '../../base/sql/quote.ts';
import { sqliteCodeName } from '../../base/lib/errors.ts';
import { SQLITE_BUSY, SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { pendingJournalsOf } from '../../recovery/source/journals.ts';
import type { LockSignal } from './lock-signal.ts';
import type { ChangeWatcher, WatchOptions } from './types.ts';
import { assertInvariant } from '../../base/lib/assert.ts';

export type RawValue = null | number | bigint | string | Uint8Array;

/** Arithmetic such as `-amount` yields -0, which a leader with an unpatched SQLite 3.55 would keep as a REAL in an INTEGER column. */
export const withoutNegativeZero = (value: number): number => (value === 0 ? 0 : value);

export interface ColumnOrigin {
  readonly name: string;
  readonly column: string | null;
  readonly table: string | null;
  readonly database: string | null;
  /** The declared type. */
  readonly type: string | null;
}

export interface DriverStatement {
  readonly sql: string;
  /** Whether the statement is read-only. As in SQLite, this includes BEGIN and COMMIT. */
  readonly isReadOnly: boolean;
  readonly returnsRows: boolean;
  /** The parameter names, including their prefixes, in index order. */
  readonly parameters: readonly (string | undefined)[];
  /** Returns the columns according to the current schema. */
  columns(): readonly ColumnOrigin[];
  /** Returns the SQL with its parameters replaced by values. */
  expandSql(values: readonly RawValue[]): string;
}

export interface RowSet {
  readonly names: readonly string[];
  readonly rows: RawValue[][];
}

export interface UserException {
  readonly error: unknown;
}

/** The rows that a read produced before it finished or failed. */
export interface PartialRows extends RowSet {
  readonly thrown?: UserException | undefined;
}

export interface RunCounters {
  /** The number of rows that this statement changed; 0 if it is not an INSERT, UPDATE or DELETE. */
  readonly changes: number;
  /** The number of rows that the last INSERT, UPDATE or DELETE changed. */
  readonly latestChanges: number;
  readonly lastInsertRowid: bigint;
}

export interface Cursor {
  /** The column names. Available after the first call to `next`. */
  readonly names: readonly string[];
  /** Returns undefined after the last row. */
  next(): RawValue[] | undefined;
  close(): void;
}

export interface FunctionOptions {
  readonly name: string;
  /** The number of arguments that the function takes, or -1 for any number. */
  readonly argumentCount: number;
  readonly isDeterministic: boolean;
  readonly isDirectOnly: boolean;
  /** Whether integers arrive as bigints. */
  readonly bigints: boolean;
  /** The start of the error message for a result that SQLite cannot store. */
  readonly errorPrefix: string;
}

export interface UserFunction extends FunctionOptions {
  readonly call: (...values: RawValue[]) => unknown;
}

export interface UserAggregate extends FunctionOptions {
  start(): unknown;
  step(state: unknown, ...values: RawValue[]): unknown;
  readonly inverse: ((state: unknown, ...values: RawValue[]) => unknown) | undefined;
  result(state: unknown): unknown;
}

/** A virtual table whose rows come from a generator. */
export interface VirtualTable {
  readonly columns: readonly string[];
  /** Hidden columns, which receive the arguments of a call such as `table(1, 2)`. */
  readonly parameters: readonly string[];
  readonly isDirectOnly: boolean;
  readonly bigints: boolean;
  /** Generates the table's rows. Each row contains the column values but not the parameters. */
  rows(...values: RawValue[]): Iterator<readonly unknown[]>;
}

export interface UserModule {
  readonly name: string;
  /** Whether the table exists implicitly and cannot be created with CREATE VIRTUAL TABLE. */
  readonly isEponymous: boolean;
  make(...names: string[]): VirtualTable;
}

export type UserDefinition = UserFunction | UserAggregate | UserModule;

/** In SQLite, a definition replaces an earlier one with the same key. Functions and aggregates share their names. */
export const definitionKeyOf = (definition: UserDefinition): string =>
  `${'make' in definition ? 'module' : definition.argumentCount} ${foldCase(definition.name)}`;

/**
 * A synchronous database connection. Integers are returned as numbers if they fit exactly, and otherwise, or with `bigints`,
 * as bigints. Methods throw SqlFailure, or rethrow a user function's exception.
 */
export interface SyncConnection {
  readonly inTransaction: boolean;
  /** Throws RangeError unless `sql` is exactly one statement. */
  compile(sql: string): DriverStatement;
  run(statement: DriverStatement, values: readonly RawValue[]): RunCounters;
  rows(statement: DriverStatement, values: readonly RawValue[], bigints: boolean, limit: number): RowSet;
  cursor(statement: DriverStatement, values: readonly RawValue[], bigints: boolean): Cursor;
  /** Runs all statements in `sql`. Calls `log` before each one. */
  exec(sql: string, log?: (sql: string) => void): void;
  /** If the latest BEGIN is still pending, ends its transaction and throws the error that it has met. */
  rejectPendingBegin(): void;
  /** If the latest BEGIN is still pending, tries it again. If that throws, the BEGIN stays pending. */
  completePendingBegin(): void;
  define(definition: UserDefinition): void;
  /** Returns the database as the contents of a SQLite file. */
  serialize(schema: string): Uint8Array;
  /** Runs `work` under a distributed lock. */
  withLock<T>(name: string, work: (signal: LockSignal) => T): T;
  /** Starts a change feed, and blocks until it is running. */
  watch(options: WatchOptions, format: WatchFormat): ChangeWatcher;
  /** In defensive mode, statements cannot write to SQLite's internal tables. */
  setDefensive(isOn: boolean): void;
  close(): void;
}

/** Converts a change feed's values and errors to the form that better-sqlite3 or node:sqlite uses. */
export interface WatchFormat {
  readonly value: (value: RawValue) => unknown;
  readonly error: (failure: SqlFailure) => unknown;
}

/** Throws AssertionError if `bytes` are shorter than their header states, because `file` may hold the previous backup. */
export function assertCompleteBackup(bytes: Uint8Array, file: string): void {
  if (bytes.length < 100) return;
  const header = new DataView(bytes.buffer, bytes.byteOffset);
  // The page count is valid only if the change counter equals the "version-valid-for" number.
  const pageCount = header.getUint32(24) === header.getUint32(92) ? header.getUint32(28) : 0;
  assertInvariant(bytes.length >= pageCount * pageSizeOf(bytes), `a backup has all its pages: ${file}`);
}

/** Throws SqlFailure if SQLite would apply another database's journal to a copy that is written to `file`. */
export function checkNoPendingJournal(file: string): void {
  const [journal] = pendingJournalsOf(file);
  if (journal === undefined) return;
  const advice = `Close the programs that use ${file} and open it once with sqlite3, or choose another name`;
  throw sqliteFailure(SQLITE_CANTOPEN, `cannot write ${file}: SQLite would apply ${journal} to it. ${advice}`);
}

function pageSizeOf(database: Uint8Array): number {
  const size = new DataView(database.buffer, database.byteOffset).getUint16(16);
  return size === 1 ? 65_536 : size;
}

/** Writes a database to a file. Resolves with the number of pages. */
export async function writeBackup(connection: SyncConnection, schema: string, file: string): Promise<number> {
  const bytes = connection.serialize(schema);
  assertCompleteBackup(bytes, file);
  checkNoPendingJournal(file);
  await writeFile(file, bytes);
  return bytes.length < 18 ? 0 : bytes.length / pageSizeOf(bytes);
}

export function pageCountOf(connection: SyncConnection, schema: string): number {
  const statement = connection.compile(`PRAGMA ${quoteName(schema)}.page_count`);
  return connection.rows(statement, [], false, 1).rows[0]![0] as number;
}

/** An error from SQLite or from the cluster. */
export class SqlFailure extends Error {
  /** The extended result code, or undefined if SQLite has no code for this error. */
  readonly sqliteCode: number | undefined;
  /** The name of the result code, or `DQLITE_OUTCOME_UNKNOWN`. */
  readonly code: string;
  readonly committed: boolean | 'unknown' | undefined;
  declare readonly clusterChanged?: true;

  constructor(message: string, code: string, sqliteCode: number | undefined, committed?: boolean | 'unknown') {
    super(message);
    this.code = code;
    this.sqliteCode = sqliteCode;
    this.committed = committed;
  }
}

/** Returns an error with one of SQLite's extended result codes. */
export const sqliteFailure = (code: number, message: string, committed?: boolean): SqlFailure =>
  new SqlFailure(message, sqliteCodeName(code) ?? `UNKNOWN_SQLITE_ERROR_${code}`, code, committed);

export const isBusyFailure = (error: unknown): error is SqlFailure =>
  error instanceof SqlFailure && error.sqliteCode === SQLITE_BUSY;

export const isPromise = (result: unknown): boolean =>
  typeof (result as { readonly then?: unknown } | null | undefined)?.then === 'function';

export const NO_STATEMENT_MESSAGE = 'the SQL string contains no statement';
export const SEVERAL_STATEMENTS_MESSAGE = 'the SQL string contains more than one statement: use exec() to run several';

/** Runs `work`, and converts its errors to those of the emulated package. */
export function runTranslatingErrors<T>(work: () => T, translate: (error: unknown) => unknown): T {
  try {
    return work();
  } catch (error) {
    throw translate(error);
  }
}
