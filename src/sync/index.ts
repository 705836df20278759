/** The synchronous driver, with the interfaces of better-sqlite3 and node:sqlite (docs/guides/synchronous-driver.md). */

import type { BackupProgress } from './better-sqlite3/backup.ts';
import { callable } from './better-sqlite3/callable.ts';
import {
  Database as OwnDatabase,
  type DatabaseOptions,
  type PragmaOptions as OwnPragmaOptions,
  type StatementOf,
} from './better-sqlite3/database.ts';
import { SqliteError as OwnError } from './better-sqlite3/error.ts';
import type { RunResult as OwnResult } from './better-sqlite3/statement.ts';
import type { TransactionFunction } from './better-sqlite3/transaction.ts';
import type { ColumnOrigin } from './connection.ts';
import { backup, DatabaseSync } from './node-sqlite/database-sync.ts';
import { StatementSync } from './node-sqlite/statement-sync.ts';

const SqliteError: typeof OwnError = callable(OwnError);
type SqliteError = OwnError;

const Database: typeof OwnDatabase = callable(OwnDatabase);
type Database = OwnDatabase;
// As with better-sqlite3, `require()` returns the class itself, so the other exports are its properties.
Object.assign(Database, { SqliteError, DatabaseSync, StatementSync, backup });

type Work = (...values: never[]) => unknown;

/** The same types as in `@types/better-sqlite3`. */
declare namespace Database {
  export type Database = OwnDatabase;
  export type Statement<Parameters extends unknown[] | {} = unknown[], Result = unknown> = StatementOf<
    Parameters,
    Result
  >;
  export type Transaction<F extends Work = Work> = TransactionFunction<F, OwnDatabase>;
  export type Options = DatabaseOptions;
  export type RunResult = OwnResult;
  export type ColumnDefinition = ColumnOrigin;
  export type SqliteError = OwnError;
  export type BackupMetadata = BackupProgress;
  export type PragmaOptions = OwnPragmaOptions;
}

export type Statement<Parameters extends unknown[] | {} = unknown[], Result = unknown> = Database.Statement<
  Parameters,
  Result
>;
export type Transaction<F extends Work = Work> = Database.Transaction<F>;
export type Options = Database.Options;
export type RunResult = Database.RunResult;
export type { LockSignal } from './lock-signal.ts';
export type { ChangeWatcher, WatchOptions } from './watch-types.ts';
export type { Database };
export { backup, DatabaseSync, SqliteError, StatementSync, Database as 'module.exports' };
// oxlint-disable-next-line import/no-default-export -- better-sqlite3 has a default export
export default Database;
