/** The callback API of the `sqlite3` package (docs/guides/sqlite3.md). */

import path from 'node:path';
import { Backup } from './backup.ts';
import { beVerbose } from './callbacks.ts';
import * as constants from './constants.ts';
import { Database } from './database.ts';
import { Statement } from './statement.ts';

interface Cached {
  /** Returns the same database for the same path. */
  Database(filename: string, ...rest: unknown[]): Database;
  objects: Record<string, Database>;
}

type Sqlite3 = typeof constants & {
  Database: typeof Database;
  Statement: typeof Statement;
  Backup: typeof Backup;
  cached: Cached;
  verbose: typeof verbose;
};

/** Applications call this with and without `new`. */
function cachedDatabase(filename: string, ...rest: unknown[]): Database {
  const create = (name: string): Database => new sqlite3.Database(name, ...(rest as []));
  if (filename === '' || filename === ':memory:') return create(filename);
  const file = path.resolve(filename);
  const database = cached.objects[file];
  if (database === undefined) return (cached.objects[file] = create(file));
  const callback = rest.find(value => typeof value === 'function') as ((error: null) => void) | undefined;
  const opened = (): void => callback?.call(database, null);
  if (database.open) process.nextTick(opened);
  else database.once('open', opened);
  return database;
}

export const cached: Cached = { Database: cachedDatabase, objects: {} };

/** Adds the call that caused an error to its stack. */
export function verbose(): Sqlite3 {
  beVerbose();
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
