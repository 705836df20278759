/**
 * A synchronous connection, as both shapes of the driver see it: that of better-sqlite3 and that of node:sqlite. One kind
 * has its database in this thread's memory (`plain`), the other one in the cluster (`cluster`).
 */

import { writeFile } from 'node:fs/promises';
import { sqliteCodeName } from '../lib/errors.ts';
import type { LockSignal } from './lock-signal.ts';

export type SqlValue = null | number | bigint | string | Uint8Array;

/** Where a column of a result comes from. */
export interface ColumnOrigin {
  readonly name: string;
  readonly column: string | null;
  readonly table: string | null;
  readonly database: string | null;
  /** The declared type. */
  readonly type: string | null;
}

/** A compiled statement. */
export interface Compiled {
  readonly sql: string;
  /** Whether it changes nothing in the database itself. BEGIN and COMMIT count as such, as in SQLite. */
  readonly isReadOnly: boolean;
  readonly returnsRows: boolean;
  /** The parameters' names with their marks, in the order of their indexes. */
  readonly parameters: readonly (string | undefined)[];
  /** As the schema is at this moment. */
  columns(): readonly ColumnOrigin[];
  /** The text with values in the place of parameters. */
  expanded(values: readonly SqlValue[]): string;
}

export interface Rows {
  readonly names: readonly string[];
  readonly rows: SqlValue[][];
}

/** An exception thrown by a user function. */
export interface Thrown {
  readonly error: unknown;
}

/** The rows that a read produced before it finished or failed. */
export interface PartialRows extends Rows {
  readonly thrown?: Thrown | undefined;
}

export interface Changes {
  /** By this statement. */
  readonly changes: number;
  /** By the last statement that could change rows. */
  readonly latestChanges: number;
  readonly lastInsertRowid: bigint;
}

/** Rows that are taken one by one. */
export interface Cursor {
  /** Known after the first call of `next`. */
  readonly names: readonly string[];
  /** Returns undefined after the last row. */
  next(): SqlValue[] | undefined;
  close(): void;
}

export interface FunctionOptions {
  readonly name: string;
  /** -1: any number. */
  readonly argumentCount: number;
  readonly isDeterministic: boolean;
  readonly isDirectOnly: boolean;
  /** Whether integers arrive as bigints. */
  readonly bigints: boolean;
  /** Begins the message for a value that SQLite has no type for. */
  readonly returned: string;
}

export interface UserFunction extends FunctionOptions {
  readonly call: (...values: SqlValue[]) => unknown;
}

export interface UserAggregate extends FunctionOptions {
  start(): unknown;
  step(state: unknown, ...values: SqlValue[]): unknown;
  readonly inverse: ((state: unknown, ...values: SqlValue[]) => unknown) | undefined;
  result(state: unknown): unknown;
}

/** A virtual table that a generator fills. */
export interface TableDefinition {
  readonly columns: readonly string[];
  /** Hidden columns, which are arguments in `table(1, 2)`. */
  readonly parameters: readonly string[];
  readonly isDirectOnly: boolean;
  readonly bigints: boolean;
  /** Rows hold the values of the columns, without the parameters. */
  rows(...values: SqlValue[]): Iterator<readonly unknown[]>;
}

/** A virtual table module. */
export interface UserModule {
  readonly name: string;
  /** The table exists without CREATE VIRTUAL TABLE, and cannot be created. */
  readonly isEponymous: boolean;
  make(...names: string[]): TableDefinition;
}

export type Definition = UserFunction | UserAggregate | UserModule;

/**
 * Integers of rows are numbers if these can hold them exactly, otherwise bigints; with `bigints`, all are bigints. Calls
 * throw SqlFailure, or what a function of the program has thrown.
 */
export interface SyncConnection {
  readonly inTransaction: boolean;
  /** Throws RangeError unless the text is one statement. */
  compile(sql: string): Compiled;
  run(statement: Compiled, values: readonly SqlValue[]): Changes;
  /** Returns `limit` rows at most. */
  rows(statement: Compiled, values: readonly SqlValue[], bigints: boolean, limit: number): Rows;
  cursor(statement: Compiled, values: readonly SqlValue[], bigints: boolean): Cursor;
  /** Runs all statements of a text. `log` gets each one before it runs. */
  exec(sql: string, log?: (sql: string) => void): void;
  define(definition: Definition): void;
  /** Returns the database as a file. */
  serialize(schema: string): Uint8Array;
  /** Runs work while no other instance of the program has the lock. */
  locked<T>(name: string, work: (signal: LockSignal) => T): T;
  /** Whether statements may change SQLite's own tables. */
  setDefensive(isOn: boolean): void;
  close(): void;
}

/** Writes a database to a file. Resolves with the number of pages. */
export async function writeBackup(connection: SyncConnection, schema: string, file: string): Promise<number> {
  const bytes = connection.serialize(schema);
  await writeFile(file, bytes);
  if (bytes.length < 18) return 0;
  const pageSize = new DataView(bytes.buffer, bytes.byteOffset).getUint16(16);
  return bytes.length / (pageSize === 1 ? 65_536 : pageSize);
}

/** An error of SQLite, or of the cluster. */
export class SqlFailure extends Error {
  /** The extended result code; undefined if SQLite has none for this. */
  readonly sqliteCode: number | undefined;
  /** The name of the code, or one of this driver. */
  readonly code: string;
  readonly committed: boolean | 'unknown' | undefined;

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

/** Whether work of the program goes on after its function has returned. */
export const isPromise = (result: unknown): boolean =>
  typeof (result as { readonly then?: unknown } | null | undefined)?.then === 'function';

export const NO_STATEMENT = 'the SQL string contains no statement';
export const SEVERAL_STATEMENTS = 'the SQL string contains more than one statement: use exec() to run several';
