/** The callback API of the `sqlite3` package (docs/guides/synchronous-driver.md). */

import '../../../base/host/missing-globals.ts';
import { Backup } from './backup.ts';
import { createDatabaseCache, type DatabaseCache } from './cached.ts';
import { enableVerbose } from './callbacks.ts';
import * as constants from './constants.ts';
import { Database } from './database.ts';
import { Statement } from './statement.ts';

type Sqlite3 = typeof constants & {
  Database: typeof Database;
  Statement: typeof Statement;
  Backup: typeof Backup;
  cached: DatabaseCache;
  verbose: typeof verbose;
};

export const cached: DatabaseCache = createDatabaseCache(() => sqlite3.Database);

/** Makes the stack trace of each error include the call that caused the error. */
export function verbose(): Sqlite3 {
  enableVerbose();
  return sqlite3;
}

const sqlite3: Sqlite3 = { ...constants, Database, Statement, Backup, cached, verbose };

export * from './constants.ts';
export type { Sqlite3Error } from './callbacks.ts';
export type { DatabaseOptions } from './database.ts';
export type RunResult = Statement<Database>;
export { Backup, Database, Statement, sqlite3 as 'module.exports' };
// oxlint-disable-next-line import/no-default-export -- applications import the CommonJS package as a default
export default sqlite3;
