/** The synchronous driver, with the interfaces of better-sqlite3 and node:sqlite (docs/guides/synchronous-driver.md). */

import '../../base/host/missing-globals.ts';
import type { BackupProgress } from './better-sqlite3/backup.ts';
import {
  Database as DatabaseClass,
  type DatabaseOptions,
  type PragmaOptions as DatabasePragmaOptions,
  type StatementOf,
} from './better-sqlite3/database.ts';
import { SqliteError as ErrorClass } from './better-sqlite3/error.ts';
import type { RunResult as StatementRunResult } from './better-sqlite3/statement.ts';
import type { TransactionFunction } from './better-sqlite3/transaction.ts';
import type { ColumnOrigin } from './connection.ts';
import { backup, DatabaseSync } from './node-sqlite/database-sync.ts';
import { StatementSync } from './node-sqlite/statement-sync.ts';

const SqliteError: typeof ErrorClass = callableWithoutNew(ErrorClass);
type SqliteError = ErrorClass;

const Driver: typeof DatabaseClass = callableWithoutNew(DatabaseClass);
type Driver = DatabaseClass;
// As with better-sqlite3, `require()` returns the class itself, so the other exports are its properties.
Object.assign(Driver, {
  SqliteError,
  DatabaseSync,
  StatementSync,
  backup,
  Database: DatabaseSync,
  Statement: StatementSync,
});

type Work = (...values: never[]) => unknown;

/** The same types as in `@types/better-sqlite3`. */
declare namespace Driver {
  export type Database = DatabaseClass;
  export type Statement<Parameters extends unknown[] | {} = unknown[], Result = unknown> = StatementOf<
    Parameters,
    Result
  >;
  export type Transaction<F extends Work = Work> = TransactionFunction<F, DatabaseClass>;
  export type Options = DatabaseOptions;
  export type RunResult = StatementRunResult;
  export type ColumnDefinition = ColumnOrigin;
  export type SqliteError = ErrorClass;
  export type BackupMetadata = BackupProgress;
  export type PragmaOptions = DatabasePragmaOptions;
}

export type Statement<Parameters extends unknown[] | {} = unknown[], Result = unknown> = Driver.Statement<
  Parameters,
  Result
>;
export type Transaction<F extends Work = Work> = Driver.Transaction<F>;
export type Options = Driver.Options;
export type RunResult = Driver.RunResult;
export type { LockSignal } from './lock-signal.ts';
export type { ChangeWatcher, WatchOptions } from './types.ts';
/** node:sqlite's name for `DatabaseSync` since Node.js 26.11. As a type, `Database` means the better-sqlite3 class instead. */
export const Database: typeof DatabaseSync = DatabaseSync;
export type Database = DatabaseClass;
export declare namespace Database {
  export type Database = Driver.Database;
  export type Statement<Parameters extends unknown[] | {} = unknown[], Result = unknown> = Driver.Statement<
    Parameters,
    Result
  >;
  export type Transaction<F extends Work = Work> = Driver.Transaction<F>;
  export type Options = Driver.Options;
  export type RunResult = Driver.RunResult;
  export type ColumnDefinition = Driver.ColumnDefinition;
  export type SqliteError = Driver.SqliteError;
  export type BackupMetadata = Driver.BackupMetadata;
  export type PragmaOptions = Driver.PragmaOptions;
}
/** node:sqlite's name for `StatementSync` since Node.js 26.11. */
export const Statement: typeof StatementSync = StatementSync;
export { backup, DatabaseSync, SqliteError, StatementSync, Driver as 'module.exports' };
// oxlint-disable-next-line import/no-default-export -- better-sqlite3 has a default export
export default Driver;

/** Makes a class callable without `new`, like the classes of better-sqlite3. */
function callableWithoutNew<Class extends new (...values: never[]) => object>(original: Class): Class {
  const proxy: Class = new Proxy(original, {
    apply: (_target, _this, values) => Reflect.construct(original, values, proxy) as object,
  });
  Object.defineProperty(original.prototype, 'constructor', { value: proxy, writable: true, configurable: true });
  return proxy;
}
