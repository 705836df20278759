/** Emulates the `cached` export of the `sqlite3` package, which reuses open databases. */

import path from 'node:path';
import { nextTick } from '../../../base/host/index.ts';
import type { Database } from './database.ts';

export interface DatabaseCache {
  /** Returns the same database for the same path. */
  Database(filename: string, ...rest: unknown[]): Database;
  objects: Record<string, Database>;
}

export function createDatabaseCache(databaseClass: () => typeof Database): DatabaseCache {
  // This is not an arrow function, because applications call it with and without `new`.
  function cachedDatabase(filename: string, ...rest: unknown[]): Database {
    const create = (name: string): Database => new (databaseClass())(name, ...(rest as []));
    if (filename === '' || filename === ':memory:') return create(filename);
    const file = path.resolve(filename);
    const database = cached.objects[file];
    if (database === undefined) return (cached.objects[file] = create(file));
    const callback = rest.find(value => typeof value === 'function') as ((error: null) => void) | undefined;
    const opened = (): void => callback?.call(database, null);
    if (database.open) nextTick(opened);
    else database.once('open', opened);
    return database;
  }
  const cached: DatabaseCache = { Database: cachedDatabase, objects: {} };
  return cached;
}
