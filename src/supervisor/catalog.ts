/** The catalog: a helper database in which each machine reports its SQLite files and records imports and deletions. */

import { statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { importDatabase, SourceDatabase, UNFINISHED_IMPORT } from '../recovery/index.ts';
import { openSource } from '../recovery/source/index.ts';
import type { CallOptions, Client, DatabaseSummary } from '../client/index.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import { CREATE_DATABASE_SCRIPT } from '../drivers/sync/replicated/pragmas.ts';
import { hasAnyMark } from '../drivers/sync/file-header.ts';
import { transferTargetOf, type FilesOptions } from './options.ts';
import type { ReplicatedFile } from './patterns.ts';

export const CATALOG_DATABASE = 'dqlite-node-register';
const SCHEMA = [
  'CREATE TABLE IF NOT EXISTS report (entries TEXT, address TEXT, files TEXT, has_refused INTEGER, paths TEXT, PRIMARY KEY (entries, address))',
  'CREATE TABLE IF NOT EXISTS import (database TEXT PRIMARY KEY, fingerprint TEXT, source TEXT, is_done INTEGER)',
  'CREATE TABLE IF NOT EXISTS started (entry TEXT PRIMARY KEY)',
  // Tombstones. AUTOINCREMENT gives a replaced row a new sequence number, even if it was the last row.
  'CREATE TABLE IF NOT EXISTS deletion (sequence INTEGER PRIMARY KEY AUTOINCREMENT, database TEXT UNIQUE, is_done INTEGER)',
  'CREATE INDEX IF NOT EXISTS unfinished_deletion ON deletion (sequence) WHERE is_done = 0',
];
const LAST_DELETION_SQL = 'SELECT coalesce(max(sequence), 0) AS sequence FROM deletion';
const FINISH_DELETION_SQL =
  'INSERT OR REPLACE INTO deletion SELECT NULL, database, 1 FROM deletion WHERE database = ? AND is_done = 0';
const NEW_DELETIONS_SQL = 'SELECT * FROM deletion WHERE sequence > ? UNION SELECT * FROM deletion WHERE is_done = 0';
/** Reads a database's state. `objects` excludes SQLite's internal tables, because a failed import cannot drop them. */
const DATABASE_STATE_SQL = `SELECT schema_version > 0 AS isWritten, page_count AS pages,
  (SELECT count(*) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*') AS objects,
  EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?) AS isPartial FROM pragma_schema_version, pragma_page_count`;
/** How long a machine whose start has failed waits for the other machines to record their failures. */
const START_FAILURE_WAIT_MS = 30_000;
const STATEMENT_TIMEOUT_MS = 5000;
const POLL_MS = 100;
/** The assumed throughput of a slow disk, used to scale the import lock's lease to the file size. */
const SLOW_DISK_BYTES_PER_MS = 30_000;
const MIN_SCALED_LEASE_MS = 15_000;

export interface ReportedFile extends ReplicatedFile {
  readonly fingerprint: string;
}

/** A row of the `import` table. For a database that was created empty, `fingerprint` and `source` are empty strings. */
interface ImportRecord {
  readonly fingerprint: string;
  /** The file and its machine, for messages. */
  readonly source: string;
  readonly isDone: number;
}

export class FileCatalog {
  readonly #options: FilesOptions;
  readonly #client: Client;
  readonly #knownToExist = new Set<string>();
  /** The sequence number of the last deletion that `newDeletions` has returned. */
  #lastDeletionSequence: number;

  static async open(options: FilesOptions): Promise<FileCatalog> {
    const client = await options.connect(CATALOG_DATABASE);
    try {
      const tables = await client.query("SELECT 1 FROM sqlite_schema WHERE name = 'deletion'");
      if (tables.length === 0) await client.batch(SCHEMA);
      const { sequence } = (await client.query<{ sequence: number }>(LAST_DELETION_SQL).first())!;
      return new FileCatalog(options, client, sequence);
    } catch (error) {
      await client.close();
      throw error;
    }
  }

  private constructor(options: FilesOptions, client: Client, lastDeletionSequence: number) {
    this.#options = options;
    this.#lastDeletionSequence = lastDeletionSequence;
    this.#client = client;
  }

  /** Resets the first-start records if this machine's paths changed before anything was replicated, which means they were wrong. */
  async resetIfPathsChanged(): Promise<void> {
    const { files, node } = this.#options;
    const sql = 'SELECT 1 FROM report WHERE entries = ? AND address = ? AND paths <> ?';
    const moved = await this.#client.query(sql, [this.#reportKey, node.address, String(files)]);
    if (moved.length === 0 || (await this.listReplicated()).length > 0) return;
    await this.#client.transaction(async transaction => {
      await transaction.exec('DELETE FROM started WHERE entry IN (SELECT value FROM json_each(?))', [this.#reportKey]);
      await transaction.exec('DELETE FROM report WHERE entries = ?', [this.#reportKey]);
    });
  }

  /** Returns the DQLITE_REPLICATE entries whose first start has not completed. */
  async entriesAwaitingFirstStart(): Promise<string[]> {
    const started = await this.#client.query<{ entry: string }>('SELECT entry FROM started');
    return this.#options.files.entries.filter(entry => !started.some(row => row.entry === entry));
  }

  async markStarted(): Promise<void> {
    await this.#client.exec('INSERT OR IGNORE INTO started SELECT value FROM json_each(?)', [this.#reportKey]);
  }

  /** The key of this machine's report. Reports are comparable only between machines with the same DQLITE_REPLICATE entries. */
  get #reportKey(): string {
    return JSON.stringify(this.#options.files.entries);
  }

  async reportFiles(files: readonly ReportedFile[]): Promise<void> {
    const { address } = this.#options.node;
    await this.#client.exec('INSERT OR REPLACE INTO report VALUES (?, ?, ?, 0, ?)', [
      this.#reportKey,
      address,
      JSON.stringify(files),
      String(this.#options.files),
    ]);
  }

  /**
   * Records that this machine's start has failed, and keeps its node in the quorum until the other machines have recorded
   * theirs. Then deletes the reports, so that the next start does not use them.
   */
  async recordStartFailure(): Promise<void> {
    const client = this.#client;
    const options = { timeoutMs: STATEMENT_TIMEOUT_MS };
    const endMs = performance.now() + START_FAILURE_WAIT_MS;
    try {
      await client.exec('UPDATE report SET has_refused = 1 WHERE address = ?', [this.#options.node.address], options);
      const sql = 'SELECT 1 FROM report WHERE entries = ? AND NOT has_refused';
      const isOpen = async (): Promise<boolean> => (await client.query(sql, [this.#reportKey], options)).length > 0;
      while (performance.now() < endMs && (await isOpen())) await sleep(POLL_MS);
      await client.exec('DELETE FROM report', [], options);
    } catch (error) {
      // Ignore cluster errors, which mean that the other machines have already stopped.
      if (!(error instanceof DqliteError)) throw error;
    }
  }

  /** Returns the files of each machine that has reported, by its address. */
  async filesByMachine(): Promise<Map<string, ReportedFile[]>> {
    const sql = 'SELECT address, files FROM report WHERE entries = ? ORDER BY address';
    const rows = await this.#client.query<{ address: string; files: string }>(sql, [this.#reportKey]);
    return new Map(rows.map(({ address, files }) => [address, JSON.parse(files) as ReportedFile[]]));
  }

  readToken(options: CallOptions = {}): Promise<string> {
    return this.#client.token(options);
  }

  importRecordOf(database: string): Promise<ImportRecord | undefined> {
    const sql = 'SELECT fingerprint, source, is_done AS isDone FROM import WHERE database = ?';
    return this.#client.query<ImportRecord>(sql, [database]).first();
  }

  /** Whether a file with this content has been imported completely. */
  async hasImported(database: string, fingerprint: string): Promise<boolean> {
    let found = await this.importRecordOf(database);
    // Wait for the import lock, because another machine may be about to record that its import has finished.
    if (found?.isDone === 0) found = await this.#client.lock(database, () => this.importRecordOf(database));
    return found?.isDone === 1 && found.fingerprint === fingerprint;
  }

  /** Returns the replicated files that exist in the cluster and whose path starts with `prefix`. */
  async listReplicated(prefix = ''): Promise<ReplicatedFile[]> {
    const found: ReplicatedFile[] = [];
    for (const { name: database } of await this.#client.cluster.databases()) {
      const file = this.#options.files.fileOf(database);
      if (file?.startsWith(prefix) === true && (await this.exists(database))) found.push({ database, file });
    }
    return found;
  }

  /** Whether the database has been created or fully imported. A true result is cached until `newDeletions` sees a deletion. */
  async exists(database: string): Promise<boolean> {
    if (this.#knownToExist.has(database)) return true;
    const sequence = this.#lastDeletionSequence;
    const { isWritten, pages, objects, isPartial } = await this.#withClient(
      database,
      async client => (await client.query(DATABASE_STATE_SQL, [UNFINISHED_IMPORT]).first())!,
    );
    if (isWritten === 0 || isPartial === 1) return false;
    // A deleted database keeps its schema version and one page while it is open, so check the cluster's database list.
    const isListed = ({ name, bytes }: DatabaseSummary): boolean => name === database && bytes > 0;
    if (pages === 1 && !(await this.#client.cluster.databases()).some(isListed)) return false;
    // A failed import drops its tables but leaves a nonzero schema version, so check the import record.
    if (objects === 0 && (await this.importRecordOf(database))?.isDone === 0) return false;
    if (sequence === this.#lastDeletionSequence) this.#knownToExist.add(database);
    return true;
  }

  /** Deletes a database, and leaves a tombstone so that no machine imports its copy (design rules, "Deleted files"). */
  async delete(database: string): Promise<void> {
    await this.#client.exec('INSERT OR REPLACE INTO deletion VALUES (NULL, ?, 0)', [database]);
    this.#knownToExist.delete(database);
    await this.#withClient(database, client =>
      client.transaction(transaction => transaction.exec('PRAGMA delete_database')),
    );
    await this.#client.transaction(async transaction => {
      await transaction.exec('DELETE FROM import WHERE database = ?', [database]);
      await transaction.exec(FINISH_DELETION_SQL, [database]);
    });
  }

  /** Returns the databases that any machine has deleted since the previous call. They may exist again. */
  async newDeletions(): Promise<string[]> {
    type Row = { database: string; sequence: number; is_done: number };
    const rows = await this.#client.query<Row>(NEW_DELETIONS_SQL, [this.#lastDeletionSequence]);
    for (const { database, sequence } of rows) {
      this.#knownToExist.delete(database);
      this.#lastDeletionSequence = Math.max(this.#lastDeletionSequence, sequence);
    }
    const deleted: string[] = [];
    // An unfinished deletion may be running or may have failed, so check whether the database still exists.
    for (const { database, is_done: isDone } of rows)
      if (isDone === 1 || !(await this.exists(database))) deleted.push(database);
    return deleted;
  }

  /** Returns the files whose database the application has deleted and not recreated. */
  async filterDeleted(files: readonly ReplicatedFile[]): Promise<ReplicatedFile[]> {
    if (files.length === 0) return [];
    const sql = 'SELECT key FROM json_each(?) WHERE value IN (SELECT database FROM deletion)';
    const rows = await this.#client.query<{ key: number }>(sql, [JSON.stringify(files.map(dbFile => dbFile.database))]);
    const deleted: ReplicatedFile[] = [];
    for (const { key } of rows) if (!(await this.exists(files[key]!.database))) deleted.push(files[key]!);
    return deleted;
  }

  sizeOf(database: string): Promise<number> {
    const sql = 'SELECT page_count * page_size AS bytes FROM pragma_page_count, pragma_page_size';
    return this.#withClient(database, async client => (await client.query<{ bytes: number }>(sql).first())!.bytes);
  }

  create(database: string): Promise<void> {
    return this.#createUnderLock(database, {}, async () => {
      const unfinished = await this.importRecordOf(database);
      if (unfinished?.isDone === 0) {
        throw new DqliteError('CONFIGURATION', `the import of ${unfinished.source} did not finish`, {
          hint: 'start the application on that machine, or load the data with "dqlite-node import --restart"',
        });
      }
      // Record the creation, or a later first start would assume that the operator imported the database.
      await this.#client.exec("INSERT OR REPLACE INTO import VALUES (?, '', '', 1)", [database]);
      await this.#withClient(database, client => client.exec(CREATE_DATABASE_SCRIPT));
    });
  }

  import({ database, file, fingerprint }: ReportedFile, signal?: AbortSignal): Promise<void> {
    const { node, report } = this.#options;
    // Extend the lease for large files: counting rows and converting pages block this thread, so it cannot renew.
    const blockedMs = (statSync(file, { throwIfNoEntry: false })?.size ?? 0) / SLOW_DISK_BYTES_PER_MS;
    const leaseMs = blockedMs > MIN_SCALED_LEASE_MS ? blockedMs : undefined;
    return this.#createUnderLock(database, { signal, leaseMs }, async lost => {
      const files = openSource(file);
      let source: SourceDatabase | undefined;
      try {
        source = await SourceDatabase.open(files);
        const sql = 'INSERT OR REPLACE INTO import VALUES (?, ?, ?, 0)';
        await this.#client.exec(sql, [database, fingerprint, `${file} on ${node.address}`]);
        report(`dqlite-node is importing ${file} as the database ${database}`);
        const { notes } = await importDatabase({
          ...{ source, target: transferTargetOf(this.#options, database), sourceName: path.basename(file) },
          ...{
            add: false,
            restart: true,
            replace: false,
            isBackup: hasAnyMark(file),
            keepsAutoVacuum: true,
            temporaryDirectory: path.dirname(file),
          },
          isStopped: () => lost.aborted || signal?.aborted === true,
          checkSource: () => files.checkUnchanged(),
        });
        for (const note of notes) report(`dqlite-node: ${file}: ${note}`);
        if (source.queryStrings('SELECT 1 FROM sqlite_schema').length === 0)
          await this.#withClient(database, client => client.exec(CREATE_DATABASE_SCRIPT));
        await this.#client.exec('UPDATE import SET is_done = 1 WHERE database = ?', [database]);
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        throw new DqliteError(error.code, `${file} cannot be imported: ${messageOf(error)}`, {
          cause: error,
          hint: error.hint,
        });
      } finally {
        source?.close();
        files.close();
      }
    });
  }

  async #createUnderLock(
    database: string,
    options: { readonly signal?: AbortSignal | undefined; readonly leaseMs?: number | undefined },
    work: (lost: AbortSignal) => Promise<void>,
  ): Promise<void> {
    if (await this.exists(database)) return;
    const locked = async (lost: AbortSignal): Promise<void> => {
      if (await this.exists(database)) return;
      // Finish any pending tombstone, in case a process died right after it deleted the database.
      await this.#client.exec(FINISH_DELETION_SQL, [database]);
      await work(lost);
    };
    await this.#client.lock(database, locked, options);
  }

  async #withClient<T>(database: string, work: (client: Client) => Promise<T>): Promise<T> {
    await using client = await this.#options.connect(database);
    return await work(client);
  }

  close(): Promise<void> {
    return this.#client.close({ timeoutMs: 0 });
  }
}
