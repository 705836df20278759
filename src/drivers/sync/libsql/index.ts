/** The API of the `libsql` package for replicated paths. `@libsql/client` uses it for `file:` URLs. */

import { isBytes } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { wrapInTransaction } from '../better-sqlite3/transaction.ts';
import { SqlFailure, sqliteFailure, runTranslatingErrors, withoutNegativeZero } from '../connection.ts';
import type { ColumnOrigin, DriverStatement, RawValue, SyncConnection } from '../connection.ts';
import { openConnection } from '../open.ts';
import { readOnlyError } from '../replicated/errors.ts';

/** libSQL's `BEGIN READONLY`. It is emulated with an optimistic transaction, which also reads a snapshot and takes no lock. */
const BEGIN_READONLY = /^\s*BEGIN\s+(?:TRANSACTION\s+)?READONLY(?:\s+TRANSACTION)?\s*;?\s*$/i;

/** Matches libSQL-only features. It is used only to improve the error message of a statement that has already failed. */
const LIBSQL_ONLY = /\b(?:ALTER\s+COLUMN|RANDOM\s+ROWID|CREATE\s+FUNCTION|soundex)/i;

/** Runs `work`, which compiles `sql`. If that fails because of a libSQL-only feature, the error names the feature. */
function withLibsqlErrorHints<T>(sql: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    const isUnknown =
      error instanceof SqlFailure && /syntax error|no such function|unknown table option/.test(error.message);
    const feature = isUnknown ? LIBSQL_ONLY.exec(sql)?.[0] : undefined;
    if (!isUnknown || feature === undefined) throw error;
    throw sqliteFailure(SQLITE_ERROR, `${error.message}. ${unsupportedError(`libSQL's ${feature}`).message}`);
  }
}

export type ErrorClass = new (message: string, code: string, rawCode: number | undefined) => Error;

export interface LibsqlOptions {
  readonly database: string;
  /** The error class of the real `libsql` package, because its callers check errors with `instanceof`. */
  readonly SqliteError: ErrorClass;
  readonly timeout?: number | undefined;
  readonly syncUrl?: string | undefined;
  readonly encryptionKey?: string | undefined;
}

interface DatabaseState {
  readonly connection: SyncConnection;
  /** Runs `work` on an open database, and converts its errors. */
  call<T>(work: () => T): T;
  bigints: boolean;
  /** Whether the latest transaction began with READONLY. */
  isReadOnly: boolean;
}

const unsupportedError = (feature: string): Error =>
  new Error(
    `${feature} is not supported for a database that dqlite-node replicates: declare the file as local to use it`,
  );

function toSqliteValue(value: unknown): RawValue {
  if (value === null || value === undefined) return null;
  if (typeof value === 'number') return withoutNegativeZero(value);
  if (typeof value === 'string') return value;
  if (typeof value === 'bigint' && BigInt.asIntN(64, value) === value) return value;
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  throw new TypeError('SQLite3 can only bind numbers, strings, bigints, buffers, and null');
}

class Statement {
  readonly #state: DatabaseState;
  readonly #compiled: DriverStatement;
  readonly #beginsReadOnly: boolean;
  #bigints: boolean;
  #isRaw = false;
  #isPlucked = false;

  constructor(state: DatabaseState, sql: string) {
    this.#state = state;
    this.#beginsReadOnly = BEGIN_READONLY.test(sql);
    this.#compiled = state.call(() =>
      withLibsqlErrorHints(sql, () => state.connection.compile(this.#beginsReadOnly ? 'BEGIN' : sql)),
    );
    this.#bigints = state.bigints;
  }

  get reader(): boolean {
    return this.#compiled.returnsRows;
  }

  raw(on = true): this {
    if (!this.reader) throw new TypeError('The raw() method is only for statements that return data');
    this.#isRaw = on;
    return this;
  }

  pluck(on = true): this {
    this.#isPlucked = on;
    return this;
  }

  safeIntegers(on = true): this {
    this.#bigints = on;
    return this;
  }

  columns(): ColumnOrigin[] {
    return this.#state.call(() => [...this.#compiled.columns()]);
  }

  /** Binds `args` and calls `work`. As in libSQL, positional values also bind named parameters, and missing values are NULL. */
  #execute<T>(args: readonly unknown[], work: (values: RawValue[]) => T): T {
    const state = this.#state;
    const [first] = args;
    const isNamed =
      args.length === 1 &&
      typeof first === 'object' &&
      first !== null &&
      !Array.isArray(first) &&
      !ArrayBuffer.isView(first);
    const list = args.flat();
    const values = this.#compiled.parameters.map((name, i) =>
      toSqliteValue(isNamed ? name && Reflect.get(first, name.slice(1)) : list[i]),
    );
    return state.call(() => {
      if (state.isReadOnly && !this.#compiled.isReadOnly) throw readOnlyError();
      return work(values);
    });
  }

  run(...args: unknown[]): { changes: number; lastInsertRowid: number | bigint } {
    const state = this.#state;
    return this.#execute(args, values => {
      if (this.#beginsReadOnly) {
        state.connection.exec('BEGIN CONCURRENT');
        state.isReadOnly = true;
        return { changes: 0, lastInsertRowid: 0 };
      }
      const { changes, lastInsertRowid } = state.connection.run(this.#compiled, values);
      return { changes, lastInsertRowid: this.#bigints ? lastInsertRowid : Number(lastInsertRowid) };
    });
  }

  get(...args: unknown[]): unknown {
    return this.#fetchRows(args, 1)[0];
  }

  all(...args: unknown[]): unknown[] {
    const rows = this.#fetchRows(args, Infinity);
    return this.#isPlucked ? rows.map(row => Object.values(row)[0] as unknown) : rows;
  }

  iterate(...args: unknown[]): IterableIterator<unknown> {
    return this.#fetchRows(args, Infinity).values();
  }

  #fetchRows(args: readonly unknown[], limit: number): object[] {
    if (!this.reader) {
      this.run(...args);
      return [];
    }
    const { connection } = this.#state;
    const { names, rows } = this.#execute(args, values =>
      connection.rows(this.#compiled, values, this.#bigints, limit),
    );
    const convert = (value: RawValue): unknown => {
      if (typeof value === 'bigint' && !this.#bigints) return Number(value);
      // Copy the blob, because `@libsql/client` returns a blob's whole underlying ArrayBuffer to the application.
      return isBytes(value) ? Buffer.from(new Uint8Array(value).buffer) : value;
    };
    return rows.map(row =>
      this.#isRaw ? row.map(convert) : Object.fromEntries(names.map((name, i) => [name, convert(row[i]!)])),
    );
  }
}

export class Database {
  open = true;
  readonly memory = false;
  readonly readonly = false;
  readonly name = '';
  readonly #state: DatabaseState;

  constructor(file: string, { database, SqliteError, timeout = 0, syncUrl, encryptionKey }: LibsqlOptions) {
    if (syncUrl) throw unsupportedError('syncUrl');
    if (encryptionKey) throw unsupportedError('encryptionKey');
    const translate = (error: unknown): unknown =>
      error instanceof SqlFailure ? new SqliteError(error.message, error.code, error.sqliteCode) : error;
    const settings = { database, isPublished: true, isReadOnly: false, mustExist: false, timeoutMs: timeout };
    const connection = runTranslatingErrors(() => openConnection(file, {}, settings), translate);
    const call = <T>(work: () => T): T => {
      if (!this.open) throw new TypeError('The database connection is not open');
      this.#state.isReadOnly &&= connection.inTransaction;
      return runTranslatingErrors(work, translate);
    };
    this.#state = { connection, call, bigints: false, isReadOnly: false };
    // libSQL's class defines `inTransaction` on each instance, not on the prototype.
    Object.defineProperty(this, 'inTransaction', { get: () => this.open && connection.inTransaction });
  }

  declare readonly inTransaction: boolean;

  prepare(sql: string): Statement {
    return new Statement(this.#state, sql);
  }

  exec(sql: string): void {
    const state = this.#state;
    if (BEGIN_READONLY.test(sql)) this.prepare(sql).run();
    else state.call(() => withLibsqlErrorHints(sql, () => state.connection.exec(sql)));
  }

  pragma(source: string, options?: { readonly simple?: boolean }): unknown {
    const statement = this.prepare(`PRAGMA ${source}`);
    return options?.simple === true ? statement.get() : statement.all();
  }

  transaction(work: (...values: never[]) => unknown): unknown {
    const state = this.#state;
    return wrapInTransaction(
      this,
      sql => this.exec(sql),
      use => state.call(() => use(state.connection)),
      work,
    );
  }

  defaultSafeIntegers(on = true): this {
    this.#state.bigints = on;
    return this;
  }

  close(): void {
    if (this.open) this.#state.connection.close();
    this.open = false;
  }
}

for (const name of ['sync', 'syncUntil', 'maxWriteReplicationIndex', 'authorizer', 'loadExtension', 'interrupt']) {
  const value = (): never => {
    throw unsupportedError(`${name}()`);
  };
  Object.defineProperty(Database.prototype, name, { value, writable: true, configurable: true });
}
