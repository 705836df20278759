/** Emulates VACUUM INTO, which the server rejects because the file belongs on the application's machine. */

import { randomUUID } from 'node:crypto';
import { existsSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { retryWhileBusySync } from '../../base/host/index.ts';
import { firstWords } from '../../base/sql/words.ts';
import { SQLITE_CANTOPEN, SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { canonicalPath } from '../../recovery/source/canonical-path.ts';
import { checkNoPendingJournal, SqlFailure, sqliteFailure } from './connection.ts';
import { parseLocation } from './location.ts';
import { MemoryConnection } from './memory/connection.ts';
import { scrubFile } from './scrub.ts';

/** The largest copy that is compacted. Compaction runs in memory, so a larger copy keeps its free pages, as zeros. */
const MAX_COMPACTED_BYTES = 64 * 2 ** 20;

/** Turns `VACUUM [main] INTO expr` into `SELECT expr`, which yields the file name. Undefined for other SQL. */
export function vacuumTargetQueryOf(sql: string): string | undefined {
  if (!/\bvacuum\b/i.test(sql)) return undefined;
  const [verb, second, third] = firstWords(sql, 3);
  const into = second?.name === 'main' ? third : second;
  return verb?.keyword === 'vacuum' && into?.keyword === 'into' ? `SELECT ${sql.slice(into.end)}` : undefined;
}

export class VacuumTarget {
  readonly #file: string;
  /** The caller exports the database to this file, and then calls `finish`. */
  readonly temporaryFile: string;

  /** `name` is the result of the `vacuumTargetQueryOf` query. Throws SqlFailure, with SQLite's messages. */
  constructor(name: unknown, inTransaction: boolean) {
    if (inTransaction) throw sqliteFailure(SQLITE_ERROR, 'cannot VACUUM from within a transaction');
    if (typeof name !== 'string') throw sqliteFailure(SQLITE_ERROR, 'non-text filename');
    const { file: given } = parseLocation(name);
    // As in SQLite, a symbolic link stays, and its target gets the copy.
    const file = given === undefined ? undefined : canonicalPath(given);
    if (file === undefined || !existsSync(path.dirname(file))) {
      throw sqliteFailure(SQLITE_CANTOPEN, `unable to open database: ${name}`);
    }
    this.#file = file;
    this.#checkTargetEmpty();
    this.temporaryFile = path.join(path.dirname(this.#file), `.dqlite-vacuum-${randomUUID()}`);
  }

  #checkTargetEmpty(): void {
    const size = statSync(this.#file, { throwIfNoEntry: false })?.size ?? 0;
    if (size > 0) throw sqliteFailure(SQLITE_ERROR, 'output file already exists');
    checkNoPendingJournal(this.#file);
  }

  finish(): void {
    try {
      scrubFile(this.temporaryFile);
      if (statSync(this.temporaryFile).size <= MAX_COMPACTED_BYTES) vacuumFile(this.temporaryFile);
      this.#checkTargetEmpty();
      retryWhileBusySync(() => renameSync(this.temporaryFile, this.#file));
    } finally {
      retryWhileBusySync(() => rmSync(this.temporaryFile, { force: true }));
    }
  }
}

function vacuumFile(file: string): void {
  const connection = new MemoryConnection({ content: readFileSync(file) });
  try {
    connection.exec('VACUUM');
    writeFileSync(file, connection.serialize('main'), { flush: true });
  } catch (error) {
    // Ignore SQL errors: VACUUM may need the application's functions, and the uncompacted copy is still valid.
    if (!(error instanceof SqlFailure)) throw error;
  } finally {
    connection.close();
  }
}
