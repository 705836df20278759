/**
 * Maps file paths to databases. A database is named after the file's base name, so `ada/store.db` and `bob/store.db` would
 * collide. The cluster therefore records each database's paths, and every process rejects any other path for that database.
 */

import path from 'node:path';
import { SQLITE_CANTOPEN } from '../../../base/lib/sqlite-codes.ts';
import { sqliteFailure, type SqlFailure } from '../connection.ts';
import type { OpenSettings } from './connection.ts';
import { runningNodeOptions } from './node.ts';
import { getDriverMetadata, type DriverMetadata } from './metadata.ts';

const SELECT_PATHS = 'SELECT path FROM file WHERE database = ?';
const DATA_DIRECTORY = '<data directory>';
/** Records the paths if the database has no paths yet, already has one of these paths, or was named explicitly. */
const INSERT_PATHS = `INSERT OR IGNORE INTO file SELECT ?1, value FROM json_each(?2) WHERE ?3
  OR NOT EXISTS (SELECT 1 FROM file WHERE database = ?1)
  OR EXISTS (SELECT 1 FROM file WHERE database = ?1 AND path IN (SELECT value FROM json_each(?2)))`;

class FilePathRegistry {
  readonly #metadata: DriverMetadata;
  readonly #directory: string;
  /** The pairs of database and file that have passed `check`. Each key joins the two with a NUL character. */
  readonly #checkedPairs = new Set<string>();

  constructor(options: OpenSettings) {
    this.#metadata = getDriverMetadata(options);
    this.#directory = path.resolve(runningNodeOptions().directory);
  }

  /** Throws SqlFailure if the database belongs to another file, unless the application named it explicitly (`isNamed`). */
  check(database: string, file: string, isNamed: boolean): void {
    const absolute = path.resolve(file);
    const key = `${database}\0${absolute}`;
    if (this.#checkedPairs.has(key)) return;
    const paths = this.#pathsOf(absolute);
    if (!this.#recordedPaths(database).includes(paths[0]!)) {
      this.#metadata.run(INSERT_PATHS, database, JSON.stringify(paths), isNamed ? 1n : 0n);
      const recorded = this.#recordedPaths(database);
      if (!recorded.includes(paths[0]!)) throw pathConflictError(database, file, recorded[0]!);
    }
    this.#checkedPairs.add(key);
  }

  #recordedPaths(database: string): string[] {
    return this.#metadata.rows(SELECT_PATHS, database).map(([recorded]) => recorded as string);
  }

  /** Returns the absolute path, which may differ between machines, and the path relative to the data directory. */
  #pathsOf(absolute: string): string[] {
    const fromNode = path.relative(this.#directory, absolute).split(path.sep).join('/');
    return [absolute, `${DATA_DIRECTORY}/${fromNode}`];
  }
}

const pathConflictError = (database: string, file: string, other: string): SqlFailure =>
  sqliteFailure(
    SQLITE_CANTOPEN,
    `the cluster database ${database} belongs to ${other}, not to ${file}: a database is named after the ` +
      'last part of its path. Choose another name with the "database" option, or pass { database: ' +
      `'${database}' } if both paths refer to the same file`,
  );

let registry: FilePathRegistry | undefined;

/** Throws SqlFailure if a file's database belongs to another file. Must be called before the application uses it. */
export function checkDatabasePath(file: string, options: OpenSettings): void {
  registry ??= new FilePathRegistry(options);
  registry.check(options.database ?? path.basename(file), file, options.database !== undefined);
}
