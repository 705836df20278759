/** Reads and writes the database that stores an application's replicated files (design rules, "Replicated files"). */

import { assertInvariant } from '../../base/lib/assert.ts';
import { FILES_PREFIX } from '../../base/lib/internal-databases.ts';
import type { BatchStatement, Client } from '../../client/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import type { FileEntry } from './disk.ts';

/** File contents are in a separate table, so that a rename or chmod does not rewrite them. */
const SCHEMA = [
  'CREATE TABLE IF NOT EXISTS file (name TEXT PRIMARY KEY, mode INTEGER NOT NULL, modified_ms INTEGER NOT NULL, size INTEGER NOT NULL, hash TEXT) WITHOUT ROWID',
  'CREATE INDEX IF NOT EXISTS file_hash ON file (hash)',
  'CREATE TABLE IF NOT EXISTS content (hash TEXT PRIMARY KEY, data BLOB NOT NULL)',
  'CREATE TABLE IF NOT EXISTS writer (id INTEGER PRIMARY KEY, version INTEGER NOT NULL, address TEXT)',
  'INSERT OR IGNORE INTO writer VALUES (1, 0, NULL)',
  'CREATE TABLE IF NOT EXISTS offer (address TEXT PRIMARY KEY, globs TEXT, hashes TEXT, is_imported INTEGER)',
  'CREATE TABLE IF NOT EXISTS started (entry TEXT, exceptions TEXT, PRIMARY KEY (entry, exceptions))',
  'CREATE TABLE IF NOT EXISTS identity AS SELECT hex(randomblob(8)) AS id',
];
const ENTRIES_FROM_JSON_SQL = `SELECT value ->> 'name', value ->> 'mode', value ->> 'modifiedMs', value ->> 'size', value ->> 'hash' FROM json_each(?)`;
/** A SQL condition that keeps a delayed import request from changing files after the import has finished. */
const IS_IMPORTING_SQL = 'EXISTS (SELECT 1 FROM offer WHERE address = ? AND NOT is_imported)';
/** Fails its transaction with `MISSING_CONTENT_ERROR` unless the database has the content of each listed hash. */
const REQUIRE_CONTENTS_SQL =
  'INSERT INTO content SELECT value, NULL FROM json_each(?) WHERE NOT EXISTS (SELECT 1 FROM content WHERE hash = value)';
const MISSING_CONTENT_ERROR = 'NOT NULL constraint failed: content.data';
/** A batch is sent once it has this many bytes of content, or `BATCH_FILES` files. */
const BATCH_BYTES = 4 * 2 ** 20;
const BATCH_FILES = 200;

export const filesDatabaseOf = (application: string): string => FILES_PREFIX + application;

/** Thrown if the local files no longer match the cluster's. The instance must be restarted with the cluster's files. */
export class FilesDiverged extends Error {
  constructor(reason = 'the database with the replicated files was restored or changed from outside') {
    super(reason);
  }
}

export async function createTables(client: Client): Promise<void> {
  if ((await client.query("SELECT 1 FROM sqlite_schema WHERE name = 'identity'")).length === 0)
    await client.batch(SCHEMA);
}

/** Resolves with undefined if the database is new, or has been deleted. */
export async function unlessNoTables<T>(request: PromiseLike<T>): Promise<T | undefined> {
  try {
    return await request;
  } catch (error) {
    if (messageOf(error).includes('no such table')) return undefined;
    throw error;
  }
}

/** Returns the random id that distinguishes this database from a deleted one of the same name, or undefined if it has no tables. */
export async function databaseIdOf(client: Client): Promise<string | undefined> {
  return (await unlessNoTables(client.query<{ id: string }>('SELECT id FROM identity').first()))?.id;
}

/** Returns all entries, or only the one called `name`. */
export async function readEntries(client: Client, name?: string): Promise<Map<string, FileEntry>> {
  const sql = 'SELECT name, mode, modified_ms AS modifiedMs, size, hash FROM file';
  const entries = await (name === undefined
    ? client.query<FileEntry>(sql)
    : client.query<FileEntry>(`${sql} WHERE name = ?`, [name]));
  return new Map(entries.map(entry => [entry.name, entry]));
}

export async function readContents(client: Client, hashes: readonly string[]): Promise<Map<string, Uint8Array>> {
  const sql = 'SELECT hash, data FROM content WHERE hash IN (SELECT value FROM json_each(?))';
  const rows = await client.query<{ hash: string; data: Uint8Array }>(sql, [JSON.stringify(hashes)]);
  return new Map(rows.map(({ hash, data }) => [hash, data]));
}

const insertContent = (hash: string, content: Uint8Array): BatchStatement => ({
  sql: 'INSERT OR IGNORE INTO content VALUES (?, ?)',
  parameters: [hash, content],
});

/** Splits entries into groups that fit into one request. */
export function* batchesOf<T extends { readonly entry: FileEntry }>(items: Iterable<T>): Generator<T[]> {
  let batch: T[] = [];
  let bytes = 0;
  for (const item of items) {
    batch.push(item);
    bytes += item.entry.size;
    if (bytes < BATCH_BYTES && batch.length < BATCH_FILES) continue;
    yield batch;
    batch = [];
    bytes = 0;
  }
  if (batch.length > 0) yield batch;
}

/** Stores files during an import. If the content is unchanged, keeps only the mode bits in common, except for names in `exact`. */
export async function importEntries(
  client: Client,
  files: readonly { readonly entry: FileEntry; readonly content?: Uint8Array | undefined }[],
  exact: readonly string[],
  address: string,
): Promise<void> {
  const sql = `INSERT INTO file ${ENTRIES_FROM_JSON_SQL} WHERE ${IS_IMPORTING_SQL}
    ON CONFLICT DO UPDATE SET
      mode = excluded.mode & iif(hash IS excluded.hash AND name NOT IN (SELECT value FROM json_each(?)), mode, -1),
      modified_ms = excluded.modified_ms, size = excluded.size, hash = excluded.hash`;
  await client.batch([
    ...files.flatMap(({ entry, content }) => (content === undefined ? [] : insertContent(entry.hash!, content))),
    { sql, parameters: [JSON.stringify(files.map(({ entry }) => entry)), address, JSON.stringify(exact)] },
  ]);
}

export async function importDeletions(client: Client, names: readonly string[], address: string): Promise<void> {
  const sql = `DELETE FROM file WHERE name IN (SELECT value FROM json_each(?)) AND ${IS_IMPORTING_SQL}`;
  await client.exec(sql, [JSON.stringify(names), address]);
}

/**
 * The only writer of the file database during an epoch. Each transaction checks and increments a version number, so a request
 * with an unknown outcome cannot commit after a later request.
 */
export class FileStore {
  /** The files and directories in the cluster, by name. */
  readonly entries: Map<string, FileEntry>;
  /** The address of the machine that was the previous writer. */
  readonly previousWriter: string | null;
  readonly #client: Client;
  /** For each content hash, the number of entries that refer to it. */
  readonly #refCounts = new Map<string, number>();
  #version: number;
  #stagedContents: BatchStatement[] = [];
  #stagedBytes = 0;

  /** Opens the store. `after` is the previous store, if an error made it unusable. Rejects with DqliteError or FilesDiverged. */
  static async open(client: Client, address: string, after?: FileStore): Promise<FileStore> {
    const row = await readWriterRow(client);
    const { version } = row;
    // The failed request may or may not have incremented the version. Any other value means an outside change.
    if (after !== undefined && version !== after.#version && version !== after.#version + 1) throw new FilesDiverged();
    if (after !== undefined) after.#version = version;
    const sql = 'UPDATE writer SET version = version + 1, address = ? WHERE version = ?';
    if ((await client.exec(sql, [address, version])).rowsAffected === 0) return FileStore.open(client, address, after);
    if (after !== undefined) after.#version++;
    // Delete unreferenced contents, which an interrupted upload can leave behind.
    await client.exec('DELETE FROM content WHERE NOT EXISTS (SELECT 1 FROM file WHERE file.hash = content.hash)');
    return new FileStore(client, version + 1, row.address, await readEntries(client));
  }

  private constructor(client: Client, version: number, previous: string | null, entries: Map<string, FileEntry>) {
    this.#client = client;
    this.#version = version;
    this.previousWriter = previous;
    this.entries = entries;
    for (const entry of entries.values()) this.#adjustRefCount(entry, 1);
  }

  #adjustRefCount(entry: FileEntry | undefined, change: number): void {
    if (!entry?.hash) return;
    const uses = (this.#refCounts.get(entry.hash) ?? 0) + change;
    if (uses === 0) this.#refCounts.delete(entry.hash);
    else this.#refCounts.set(entry.hash, uses);
  }

  contents(hashes: readonly string[]): Promise<Map<string, Uint8Array>> {
    return readContents(this.#client, hashes);
  }

  /** Adds file content to the next `commit`. Full batches are sent early, but no file refers to them until the commit. */
  async stage(hash: string, content: Uint8Array): Promise<void> {
    if (this.#refCounts.has(hash)) return;
    if (this.#stagedBytes >= BATCH_BYTES || this.#stagedContents.length >= BATCH_FILES) await this.#write([]);
    this.#stagedContents.push(insertContent(hash, content));
    this.#stagedBytes += content.length;
  }

  /** Stores or deletes entries in one transaction. Without changes, it confirms that the epoch is still current. */
  async commit(changes: ReadonlyMap<string, FileEntry | undefined>): Promise<void> {
    if (changes.size === 0) {
      if ((await readWriterRow(this.#client)).version !== this.#version) throw new FilesDiverged();
      return;
    }
    const names = [...changes.keys()];
    const withList = (sql: string, values: readonly unknown[]): BatchStatement => ({
      sql,
      parameters: [JSON.stringify(values.filter(Boolean))],
    });
    await this.#write([
      withList(
        'DELETE FROM file WHERE name IN (SELECT value FROM json_each(?))',
        names.filter(name => changes.get(name) === undefined),
      ),
      withList(`REPLACE INTO file ${ENTRIES_FROM_JSON_SQL}`, [...changes.values()]),
      withList(
        'DELETE FROM content WHERE hash IN (SELECT value FROM json_each(?)) AND NOT EXISTS (SELECT 1 FROM file WHERE file.hash = content.hash)',
        names.map(name => this.entries.get(name)?.hash),
      ),
      withList(
        REQUIRE_CONTENTS_SQL,
        names.map(name => changes.get(name)?.hash),
      ),
    ]).catch((error: unknown) => {
      const hasContents = !messageOf(error).includes(MISSING_CONTENT_ERROR);
      assertInvariant(hasContents, `a file is replaced only by stored content: the commit of ${names[0]}`);
      throw error;
    });
    for (const [name, entry] of changes) {
      this.#adjustRefCount(this.entries.get(name), -1);
      this.#adjustRefCount(entry, 1);
      if (entry === undefined) this.entries.delete(name);
      else this.entries.set(name, entry);
    }
  }

  async #write(statements: readonly BatchStatement[]): Promise<void> {
    // If the version is not the expected one, CASE yields NULL, and the NOT NULL constraint fails the transaction.
    const sql = 'UPDATE writer SET version = CASE version WHEN ? THEN version + 1 END';
    await this.#client.batch([{ sql, parameters: [this.#version] }, ...this.#stagedContents, ...statements]);
    this.#version++;
    this.#stagedContents = [];
    this.#stagedBytes = 0;
  }
}

async function readWriterRow(client: Client): Promise<{ readonly version: number; readonly address: string | null }> {
  const sql = 'SELECT version, address FROM writer';
  const row = await unlessNoTables(client.query<{ version: number; address: string | null }>(sql).first());
  if (row === undefined) throw new FilesDiverged();
  return row;
}
