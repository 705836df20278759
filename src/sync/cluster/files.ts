/**
 * Which file stands for which database. The name of a database is only the last part of a path, so `ada/store.db` and
 * `bob/store.db` would share one. The cluster notes the paths of each database, and another file is refused, also in other
 * processes and on other machines.
 */

import path from 'node:path';
import { SQLITE_CANTOPEN } from '../../lib/sqlite-codes.ts';
import { SqlFailure } from '../connection.ts';
import { isUri, locationOf } from '../location.ts';
import type { ClusterOpening } from './connection.ts';
import { ownNode } from './node.ts';
import { notesOf, type Notes } from './notes.ts';

const FIND = 'SELECT path FROM file WHERE database = ?';
const URIS = `SELECT database, path FROM file WHERE path GLOB '*[/\\]file:*'`;
const DATA_DIRECTORY = '<data directory>';
/** Adds paths if the database has none yet, has one of them, or was named by the program. */
const ADD = `INSERT OR IGNORE INTO file SELECT ?1, value FROM json_each(?2) WHERE ?3
  OR NOT EXISTS (SELECT 1 FROM file WHERE database = ?1)
  OR EXISTS (SELECT 1 FROM file WHERE database = ?1 AND path IN (SELECT value FROM json_each(?2)))`;

class Files {
  readonly #notes: Notes;
  /** Of the node. */
  readonly #directory: string;
  /** What was found right, as `name`, NUL, `file`. */
  readonly #checked = new Set<string>();
  /** The databases that are named after a URI, with the file that it means. */
  readonly #literal: (readonly [database: string, file: string | undefined])[];

  constructor(options: ClusterOpening) {
    this.#notes = notesOf(options);
    this.#directory = path.resolve(ownNode().directory);
    this.#literal = (this.#notes.rows(URIS) as [string, string][])
      .filter(([database, noted]) => database === path.basename(noted))
      .map(([database, noted]) => [
        database,
        fileOfUri(path.resolve(noted.replace(DATA_DIRECTORY, () => this.#directory))),
      ]);
  }

  /** `isNamed`: the program has chosen the database, so the file may be any. Throws SqlFailure. */
  check(database: string, file: string, isNamed: boolean): void {
    const absolute = path.resolve(file);
    const key = `${database}\0${absolute}`;
    if (this.#checked.has(key)) return;
    const paths = this.#pathsOf(absolute);
    if (!this.#find(database).includes(paths[0]!)) {
      this.#notes.run(ADD, database, JSON.stringify(paths), isNamed ? 1n : 0n);
      const found = this.#find(database);
      if (!found.includes(paths[0]!)) throw refusal(database, file, found[0]!);
    }
    this.#checked.add(key);
  }

  literalNames(name: string, file: string): string[] {
    const absolute = path.resolve(file);
    const names = this.#literal.filter(([, meant]) => meant === absolute).map(([database]) => database);
    if (!isUri(name)) return names;
    // A path with `..` has lost the scheme.
    const paths = this.#pathsOf(path.resolve(name));
    return this.#find(path.basename(name)).some(noted => paths.includes(noted))
      ? [...names, path.basename(name)]
      : names;
  }

  #find(database: string): string[] {
    return this.#notes.rows(FIND, database).map(([found]) => found as string);
  }

  /** On other machines, the same file may have another absolute path. The data directory is a place that all have. */
  #pathsOf(absolute: string): string[] {
    const fromNode = path.relative(this.#directory, absolute).split(path.sep).join('/');
    return [absolute, `${DATA_DIRECTORY}/${fromNode}`];
  }
}

/** Returns the file that was meant, for a URI that was resolved as a relative path. */
function fileOfUri(resolved: string): string | undefined {
  const start = resolved.indexOf(`${path.sep}file:`) + 1;
  try {
    const { file } = locationOf(resolved.slice(start));
    return file && path.resolve(resolved.slice(0, start), file);
  } catch {
    // No valid URI, so no other name means the same file.
    return undefined;
  }
}

const refusal = (database: string, file: string, other: string): SqlFailure =>
  new SqlFailure(
    `the cluster database ${database} belongs to ${other}, not to ${file}: a database is named after the ` +
      'last part of its path. Choose another name with the "database" option, or pass { database: ' +
      `'${database}' } if both are the same file`,
    'SQLITE_CANTOPEN',
    SQLITE_CANTOPEN,
  );

let files: Files | undefined;

/** Must be called before the program uses the database of a file. Throws SqlFailure if it belongs to another file. */
export function checkOwner(file: string, options: ClusterOpening): void {
  files ??= new Files(options);
  files.check(options.database ?? path.basename(file), file, options.database !== undefined);
}

/** Returns the databases that version 0.3.0 has opened for URIs of `file`. `name`: as the application has given it now. */
export function literalNamesOf(name: string, file: string, options: ClusterOpening): string[] {
  files ??= new Files(options);
  return files.literalNames(name, file);
}
