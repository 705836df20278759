/**
 * Loads an SQLite file into a database on a running server.
 *
 * The file is uploaded as is where possible (`upload.ts`). C servers, other page sizes, `auto_vacuum` and non-empty
 * databases use SQL instead. If SQL cannot reproduce the file, a converted copy is uploaded, or the import is rejected.
 *
 * With SQL, a small file is loaded in one transaction. A larger one takes many, because servers limit their size and
 * other clients would be blocked. A marker table flags the database as incomplete until the last transaction drops it.
 * A failed import removes everything it created. If that also fails, the marker remains, and a later import with
 * `restart` starts by removing everything.
 */

import { sleep } from '../../base/host/index.ts';
import { DqliteError, messageOf, isError } from '../../base/lib/errors.ts';
import { SQLITE_BUSY, SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { importCheckNotes } from '../check/advice.ts';
import { fts5CopyProblem } from './fts5-rows.ts';
import { hasAutoVacuum, layoutNotes, planImport, findRejectedDefinition } from './import-plan.ts';
import type { ImportPlan, RowCopyPlan, ImportedObject } from './import-plan.ts';
import { buildInserts } from './insert.ts';
import { revivedJobNotes } from './revived-jobs.ts';
import { connectToLeader, type DatabaseAddress, type TransferConnection } from './server-connection.ts';
import type { SourceDatabase } from './source-database.ts';
import { acceptsUploads, isUploadable, upload, convertPages } from './upload.ts';

export interface DatabaseImportOptions {
  readonly source: SourceDatabase;
  readonly target: DatabaseAddress;
  /** The file name to store in the marker table. */
  readonly sourceName: string;
  /** Whether the database may already have tables. Their names must not conflict with the imported ones. */
  readonly add: boolean;
  /** Whether to remove an unfinished import first. */
  readonly restart: boolean;
  /** Whether the file replaces the contents of the database. */
  readonly replace: boolean;
  /** Whether the file is a copy of a cluster's database. As with `replace`, a damaged index then only causes a note. */
  readonly isBackup?: boolean;
  /** Keeps the file's `auto_vacuum` setting. By default it is dropped, because old C dqlite members cannot shrink a database. */
  readonly keepsAutoVacuum?: boolean;
  /** Where to write a converted copy of the file. Without it, the file is not converted. */
  readonly temporaryDirectory?: string;
  /** Returns true to cancel the import. Called frequently. */
  readonly isStopped?: () => boolean;
  /** `table` and `rows` are undefined during an upload. */
  readonly onProgress?: (progress: ImportProgress) => void;
  /** Called after the last row, before the import takes effect. Throws if the file has changed in the meantime. */
  readonly checkSource?: () => void;
}

interface ImportProgress {
  readonly bytes: number;
  readonly rows?: number;
  readonly table?: string;
}

export interface ImportResult {
  readonly tables: number;
  readonly rows: number;
  readonly notes: readonly string[];
}

/** The largest file that is loaded in one transaction. All its pages must fit within the server's transaction size limit. */
export const MAX_SINGLE_TRANSACTION_BYTES: number = 16 * 1024 * 1024;
const TRANSACTION_BYTES = 4 * 1024 * 1024;
const TRANSACTION_ROWS = 50_000;
export const MARKER_TABLE = 'dqlite-node import, unfinished';
/** How long to wait for another client's transaction. Each attempt lasts as long as the server's busy timeout. */
const BUSY_TIMEOUT_MS = 10_000;
const BUSY_RETRY_MS = 20;
/** How long to look for a leader in order to clean up after a failure. */
const FIND_LEADER_TIMEOUT_MS = 10_000;
const LEADER_RETRY_MS = 100;
const NOTHING_CHANGED = 'nothing was imported';
const OUTCOME_UNKNOWN = 'the outcome of the import is unknown';

/** Rejects with a DqliteError whose message says what state the failure left the database in. */
export async function importDatabase(options: DatabaseImportOptions): Promise<ImportResult> {
  const plan = planImport(options.source);
  const problems = options.source.indexProblems();
  if (problems.length > 0 && !options.replace && options.isBackup !== true) {
    throw new DqliteError('DAMAGED', `${problems.join('; ')}; ${NOTHING_CHANGED}`, {
      hint: 'run that SQL on the file with sqlite3 and try again, or restore a backup as it is with "dqlite-node import --replace"',
    });
  }
  const jobs = await revivedJobNotes(options.source, 'the file');
  const server = await connectToLeader(options.target);
  const run = new ImportRun(options, plan, server);
  try {
    const result = await run.load();
    const readOnly = plan.readOnlyTables.map(
      name =>
        `the table ${name} is read-only, because it is named like a shadow table. To write to it, rename it in the file`,
    );
    return { ...result, notes: [...result.notes, ...problems, ...readOnly, ...jobs] };
  } finally {
    run.server.close();
  }
}

class ImportRun {
  server: TransferConnection;
  readonly #options: DatabaseImportOptions;
  readonly #plan: ImportPlan;
  readonly #isOneTransaction: boolean;
  /** The objects created so far, in order. The newest may not be committed yet. */
  readonly #createdObjects: ImportedObject[] = [];
  #rowCount = 0;
  #byteCount = 0;
  #uncommittedBytes = 0;
  #uncommittedRows = 0;
  #isCommitting = false;
  #hasMarkerTable = false;

  constructor(options: DatabaseImportOptions, plan: ImportPlan, server: TransferConnection) {
    this.#options = options;
    this.#plan = plan;
    this.server = server;
    this.#isOneTransaction = options.source.size <= MAX_SINGLE_TRANSACTION_BYTES;
  }

  async load(): Promise<ImportResult> {
    const { source, add, replace, restart } = this.#options;
    // Rows are copied as they are, even if they violate a constraint.
    await this.server.exec('PRAGMA foreign_keys = OFF');
    await this.server.exec('PRAGMA ignore_check_constraints = ON');
    if (restart) await this.#dropUnfinishedImport();
    const mayUpload = !add && (await acceptsUploads(this.#options.target));
    if (mayUpload && isUploadable(source) && (await this.#mayKeepAutoVacuum())) {
      const imported = await this.#uploadAsIs();
      if (imported !== undefined) return imported;
    }
    const isTooLarge = replace && !this.#isOneTransaction;
    const obstacle = isTooLarge ? undefined : await this.#sqlCopyProblem();
    if (mayUpload && (isTooLarge || obstacle !== undefined || this.#wouldSqlImportFail())) {
      const imported = await this.#uploadConverted();
      if (imported !== undefined) return imported;
    }
    if (isTooLarge) throw this.#cannotReplaceError();
    if (obstacle !== undefined) throw this.#cannotCopyError(obstacle);
    await this.#begin();
    try {
      if (replace) await this.#dropAllObjects();
      else await this.#checkTarget();
      await this.#importWithSql();
      return { tables: this.#plan.tables.length, rows: this.#rowCount, notes: this.#plan.notes };
    } catch (error) {
      const failure = await this.#cleanUpAfterFailure(error);
      // SQLite can reject the INSERT of a row that the file contains, for example if a generated column was added later.
      const isRejected = !this.#isCommitting && error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR;
      const imported = mayUpload && isRejected && this.#isOneTransaction ? await this.#uploadConverted() : undefined;
      if (imported === undefined) throw failure;
      return imported;
    }
  }

  /**
   * Whether the file may be uploaded with its `auto_vacuum` setting. By default, an import never enables `auto_vacuum`,
   * because members that run old versions of C dqlite cannot shrink a database.
   */
  async #mayKeepAutoVacuum(): Promise<boolean> {
    const { source, replace, keepsAutoVacuum } = this.#options;
    if (keepsAutoVacuum === true || !hasAutoVacuum(source)) return true;
    return replace && Number((await this.server.rows('PRAGMA auto_vacuum'))[0]![0]) !== 0;
  }

  /** Returns why an import through SQL would not reproduce the file, if so. This reads every external-content FTS5 index. */
  async #sqlCopyProblem(): Promise<string | undefined> {
    const { source, target, isStopped } = this.#options;
    const exec = async (sql: string): Promise<void> => {
      // Let signal handlers and lease renewals run between the batches.
      await sleep(target.host.clock, 0, true);
      if (isStopped?.() === true) throw new DqliteError('CLOSED', `interrupted; ${NOTHING_CHANGED}`);
      source.exec(sql);
    };
    for (const { name, sql } of this.#plan.tables) {
      const obstacle = await fts5CopyProblem(
        { exec, queryStrings: async query => source.queryStrings(query) },
        name,
        sql,
      );
      if (obstacle !== undefined) return obstacle;
    }
    return undefined;
  }

  #wouldSqlImportFail(): boolean {
    const { readOnlyTables, tables, indexes } = this.#plan;
    return readOnlyTables.length > 0 || findRejectedDefinition([...tables, ...indexes]) !== undefined;
  }

  /** Uploads the file as is. Returns undefined if the import must use SQL instead. */
  async #uploadAsIs(): Promise<ImportResult | undefined> {
    const { source, replace } = this.#options;
    if (!replace) await this.#checkTarget();
    const imported = { tables: this.#plan.tables.length, rows: this.#countRows(), notes: importCheckNotes(source) };
    try {
      return (await this.#upload(source)) ? imported : undefined;
    } catch (error) {
      if (hasAutoVacuum(source) && isError(error) && hasReason(error, 'cannotShrink')) return undefined;
      throw error;
    }
  }

  /** Uploads a converted copy of the file. Returns undefined if the file cannot be converted or uploaded. */
  async #uploadConverted(): Promise<ImportResult | undefined> {
    const { source, target, replace, temporaryDirectory } = this.#options;
    if (temporaryDirectory === undefined) return undefined;
    if (!replace) await this.#checkTarget();
    const notes = [...layoutNotes(source), ...importCheckNotes(source)];
    const imported = { tables: this.#plan.tables.length, rows: this.#countRows(), notes };
    const copy = await convertPages(source, target.host, temporaryDirectory).catch((error: unknown) => {
      throw appendOutcome(error, NOTHING_CHANGED);
    });
    try {
      return copy !== undefined && (await this.#upload(copy)) ? imported : undefined;
    } finally {
      copy?.close();
    }
  }

  /** Uploads a file. Returns false if the server does not support uploads. */
  async #upload(source: SourceDatabase): Promise<boolean> {
    const { target, isStopped, checkSource, onProgress, replace } = this.#options;
    try {
      return await upload(target, {
        source,
        replacesDatabase: replace,
        isStopped,
        checkSource,
        onProgress: bytes => onProgress?.({ bytes }),
      });
    } catch (error) {
      const isUnknown = error instanceof DqliteError && error.committed === 'unknown';
      throw appendOutcome(error, isUnknown ? OUTCOME_UNKNOWN : NOTHING_CHANGED);
    }
  }

  #countRows(): number {
    const { tables, internalTables } = this.#plan;
    const copies = [...tables.flatMap(table => table.copies), ...internalTables.map(({ copy }) => copy)];
    let rows = 0;
    for (const { countSql } of copies) {
      try {
        rows += Number(this.#options.source.queryStrings(countSql)[0]![0]);
      } catch (error) {
        // Skip an FTS5 table whose content table is missing or needs an application-defined function.
        if (!(error instanceof DqliteError) || error.code !== 'UNSUPPORTED') throw error;
      }
    }
    return rows;
  }

  #cannotReplaceError(): DqliteError {
    const { source } = this.#options;
    const message = `the file is ${source.size} bytes, but --replace is limited to ${MAX_SINGLE_TRANSACTION_BYTES} bytes when the import uses SQL statements`;
    const hint = 'the leader does not support file uploads: upgrade it, or import the file under a new name';
    return new DqliteError('LIMIT', `${message}; ${NOTHING_CHANGED}`, { hint });
  }

  #cannotCopyError(obstacle: string): DqliteError {
    const upload = this.#options.add
      ? 'import the file into a new database without --add'
      : 'the leader does not support file uploads: upgrade it';
    const hint = `${upload}, or drop the table from a copy of the file and rebuild it later`;
    return new DqliteError('UNSUPPORTED', `${obstacle}, so SQL statements cannot copy it; ${NOTHING_CHANGED}`, {
      hint,
    });
  }

  async #importWithSql(): Promise<void> {
    const { tables, indexes, viewsAndTriggers, internalTables, pragmas } = this.#plan;
    const large = !this.#isOneTransaction;
    if (large && !this.#options.add) {
      this.#hasMarkerTable = true;
      await this.#createObject({
        type: 'table',
        name: MARKER_TABLE,
        sql: `CREATE TABLE ${quoteName(MARKER_TABLE)} (file TEXT)`,
      });
      await this.server.exec(`INSERT INTO ${quoteName(MARKER_TABLE)} VALUES (${quoteText(this.#options.sourceName)})`);
      await this.#commitAndBegin();
    }
    for (const table of tables) {
      await this.#createObject(table);
      if (large) await this.#commitAndBegin();
    }
    // Create indexes before inserting rows, because indexing a large table would exceed the time limit for one step.
    if (large) for (const index of indexes) await this.#createObject(index);
    for (const { copies } of tables) for (const copy of copies) await this.#copyRows(copy);
    if (!large) for (const index of indexes) await this.#createObject(index);
    for (const object of viewsAndTriggers) await this.#createObject(object);
    for (const { createSql, copy } of internalTables) {
      if (createSql !== undefined) await this.server.exec(createSql);
      else if (!(await this.#hasTable(copy.table))) continue;
      // In SQLite's internal tables, replace only the rows about imported tables, and keep those about existing tables.
      for (const [name] of this.#options.source.query(
        `SELECT DISTINCT ${tableNameColumn(copy)} FROM ${quoteName(copy.table)}`,
      )) {
        const [insert] = buildInserts({ ...copy, columnCount: 1 }, [[name!]]);
        await this.server.exec(
          `DELETE FROM ${quoteName(copy.table)} WHERE ${tableNameColumn(copy)} IS ?`,
          insert!.parameters,
        );
      }
      await this.#copyRows(copy);
    }
    // When adding to an existing database, keep its `user_version` and `application_id`.
    if (!this.#options.add) for (const pragma of pragmas) await this.server.exec(pragma);
    this.#options.checkSource?.();
    if (this.#hasMarkerTable) await this.server.exec(`DROP TABLE ${quoteName(MARKER_TABLE)}`);
    await this.#commit();
  }

  async #copyRows(copy: RowCopyPlan): Promise<void> {
    for (const { sql, parameters, bytes, rows } of buildInserts(copy, this.#options.source.query(copy.selectSql))) {
      if (this.#options.isStopped?.() === true) throw new DqliteError('CLOSED', 'interrupted');
      await this.#execFor(sql, copy.table, parameters);
      this.#rowCount += rows;
      this.#byteCount += bytes;
      this.#uncommittedBytes += bytes;
      this.#uncommittedRows += rows;
      this.#options.onProgress?.({ table: copy.table, rows: this.#rowCount, bytes: this.#byteCount });
      if (this.#isOneTransaction) continue;
      if (this.#uncommittedBytes >= TRANSACTION_BYTES || this.#uncommittedRows >= TRANSACTION_ROWS)
        await this.#commitAndBegin();
    }
  }

  async #createObject(object: ImportedObject): Promise<void> {
    await this.#execFor(object.sql, object.name);
    this.#createdObjects.push(object);
  }

  /** Runs a statement. On an SQLite error, prefixes the message with `about`, the name of the affected schema object. */
  async #execFor(sql: string, about: string, parameters?: Parameters<TransferConnection['exec']>[1]): Promise<void> {
    try {
      await this.server.exec(sql, parameters);
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'SQLITE') throw error;
      const { message, hint, sqliteCode } = error;
      throw new DqliteError('SQLITE', `"${about}": ${message}`, { cause: error, hint, sqliteCode });
    }
  }

  async #commitAndBegin(): Promise<void> {
    await this.#commit();
    await this.#begin();
  }

  async #commit(): Promise<void> {
    this.#isCommitting = true;
    await this.server.exec('COMMIT');
    this.#isCommitting = false;
    this.#uncommittedBytes = 0;
    this.#uncommittedRows = 0;
  }

  /** Begins a write transaction, with retries because C dqlite returns SQLITE_BUSY immediately while another client is writing. */
  #begin(): Promise<void> {
    return this.#retry(BUSY_TIMEOUT_MS, BUSY_RETRY_MS, () => this.server.exec('BEGIN IMMEDIATE'), SQLITE_BUSY);
  }

  /** Retries after a DqliteError for up to `limitMs`. If `onlyCode` is set, errors with other codes are final. */
  async #retry<T>(limitMs: number, pauseMs: number, attempt: () => Promise<T>, onlyCode?: number): Promise<T> {
    const { clock } = this.#options.target.host;
    const endMs = clock.monotonicMs() + limitMs;
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        const isRetryable = error instanceof DqliteError && (onlyCode === undefined || error.sqliteCode === onlyCode);
        if (!isRetryable || clock.monotonicMs() > endMs) throw error;
      }
      await sleep(clock, pauseMs, true);
    }
  }

  async #checkTarget(): Promise<void> {
    const sql = "SELECT name FROM sqlite_schema WHERE name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY rowid";
    const names = (await this.server.rows(sql)).map(([name]) => String(name));
    if (names.includes(MARKER_TABLE)) {
      const [row] = await this.server.rows(`SELECT file FROM ${quoteName(MARKER_TABLE)}`);
      throw new DqliteError(
        'CONFIGURATION',
        `an earlier import of ${String(row?.[0])} into this database did not finish`,
        {
          hint: 'add --restart to delete the partial data and start again',
        },
      );
    }
    if (names.length === 0 || this.#options.add) return;
    const some = names.slice(0, 3).join(', ') + (names.length > 3 ? ', ...' : '');
    throw new DqliteError('CONFIGURATION', `the database is not empty: it contains ${some}`, {
      hint: 'choose another database, overwrite this one with --replace, or add the tables to it with --add',
    });
  }

  async #hasTable(table: string): Promise<boolean> {
    return (await this.server.rows(`SELECT 1 FROM sqlite_schema WHERE name = ${quoteText(table)}`)).length > 0;
  }

  /** Removes the objects created so far. Returns the error to throw, which describes the state of the database. */
  async #cleanUpAfterFailure(error: unknown): Promise<unknown> {
    const isOver = this.#isOneTransaction || this.#createdObjects.length === 0;
    try {
      await this.server.exec('ROLLBACK');
    } catch {
      // Nothing to roll back: the transaction has already ended or the connection is closed.
    }
    if (isOver) {
      const state = this.#isCommitting ? OUTCOME_UNKNOWN : NOTHING_CHANGED;
      return appendOutcome(error, state);
    }
    try {
      await this.#dropCreatedObjects();
      return appendOutcome(error, 'the partially imported data was removed');
    } catch (second) {
      const what = this.#hasMarkerTable
        ? 'the partially imported data remains: import again with --restart'
        : `the partially imported data remains: ${this.#createdObjects.map(({ name }) => name).join(', ')}`;
      return appendOutcome(error, `${what} (the cleanup failed: ${messageOf(second)})`);
    }
  }

  async #dropCreatedObjects(): Promise<void> {
    this.server.close();
    this.server = await this.#retry(FIND_LEADER_TIMEOUT_MS, LEADER_RETRY_MS, () =>
      connectToLeader(this.#options.target),
    );
    await this.server.exec('PRAGMA foreign_keys = OFF');
    await this.#begin();
    // The list includes the objects of a commit with an unknown outcome. The marker was created first, so it is dropped last.
    await this.#drop(this.#createdObjects.toReversed());
    await this.#commit();
    // If the server refuses to release the freed pages, the next import reuses them.
    await this.server.shrink().catch((error: unknown) => {
      if (!(error instanceof DqliteError)) throw error;
    });
  }

  /** Removes everything if the marker shows an unfinished import. */
  async #dropUnfinishedImport(): Promise<void> {
    await this.#begin();
    if (await this.#hasTable(MARKER_TABLE)) await this.#dropAllObjects();
    await this.#commit();
  }

  /** Drops all objects in dependency order, and the marker last. */
  async #dropAllObjects(): Promise<void> {
    const rows = await this.server.rows(
      `SELECT type, name FROM sqlite_schema
       WHERE type IN ('view', 'trigger', 'table') AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
       ORDER BY name = ${quoteText(MARKER_TABLE)}, type <> 'trigger', type <> 'view', sql NOT LIKE 'CREATE VIRTUAL%', rowid`,
    );
    await this.#drop(rows.map(([type, name]) => ({ type: String(type), name: String(name) })));
  }

  async #drop(objects: readonly { readonly type: string; readonly name: string }[]): Promise<void> {
    for (const { type, name } of objects) await this.server.exec(`DROP ${type} IF EXISTS ${quoteName(name)}`);
  }
}

function tableNameColumn(copy: RowCopyPlan): string {
  return copy.table === 'sqlite_sequence' ? 'name' : 'tbl';
}

function appendOutcome(error: unknown, state: string): unknown {
  if (!(error instanceof DqliteError)) return error;
  const { code, message, hint, sqliteCode } = error;
  return new DqliteError(code, `${message}; ${state}`, { cause: error, hint, sqliteCode });
}
