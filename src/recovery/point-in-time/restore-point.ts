/** All databases of a cluster as of a restore point. Their pages are read from the archive on demand. */

import { isDate } from '../../base/host/realm.ts';
import { listClusters as clustersOf, openArchiveLocation } from '../archive/index.ts';
import type { AbandonedHistory, Archive, ArchivedCluster, Change, PlaceOptions, Span } from '../archive/index.ts';
import { Client, type ConnectOptions } from '../../client/index.ts';
import { nodejsHost, parseAddress, type Protection } from '../../base/host/index.ts';
import { PERMISSIONS_DATABASE } from '../../base/lib/internal-databases.ts';
import { quoteText } from '../../base/sql/quote.ts';
import { restorePointText } from './restore-point-tasks.ts';
import {
  databaseNames,
  fork,
  requireDatabaseKey,
  previewUndo,
  openRestoredState,
  restoreCheckNotes,
  RestoredSource,
  undo,
  withRestoredGrants,
  writeDatabase,
  writeDatabases,
  writeDirectory,
  type RestoredState,
  type SavedDatabase,
  type SourceDatabase,
  type TableDifference,
  type UndoOptions,
  type UndoPreview,
  type UndoTarget,
} from '../index.ts';
import {
  locateArchive,
  checkTimeIsArchived,
  locateCurrentArchive,
  restoreTargetOf,
  requireRunningCluster,
  undoTarget,
  type ArchiveAccess,
  type PastOptions,
} from './locate.ts';
import { RestorePointServer } from './restore-point-server.ts';
import { defaultScratch } from './scratch.ts';

/** The options of `connect` that `Past` does not supply itself. */
export type PastClientOptions = Omit<ConnectOptions, 'servers' | 'database' | 'dial' | keyof Protection>;

const RESTORED_NODE_ID = 1n;

/**
 * Opens a restore point without affecting the cluster. Pages are read from the archive when they are needed, so the
 * databases can be of any size. Rejects with DqliteError CONFIGURATION if the archive does not cover that point.
 */
export async function openPast(options: PastOptions): Promise<Past> {
  await checkTimeIsArchived(options);
  const { onProgress, scratch = defaultScratch() } = options;
  const at = restoreTargetOf(options);
  const { access, archive } = await locateArchive({ ...options, at });
  const host = nodejsHost();
  const restored = await openRestoredState(host, archive, at, { ...scratch, onProgress });
  try {
    const { pages, point } = restored;
    const name = isDate(at) && !(await archive.isAddressableByIndex(point)) ? at : point.lastIndex;
    const server = new RestorePointServer(
      host,
      pages,
      { index: point.lastIndex, at: restorePointText(name) },
      scratch.directory,
    );
    return new Past(restored, name, server, access, archive);
  } catch (error) {
    restored.pages.close();
    throw error;
  }
}

/** Lists the clusters archived in a location, most recently written first. No secret is required. */
export async function listClusters(archive: string | PlaceOptions): Promise<ArchivedCluster[]> {
  return clustersOf(await openArchiveLocation(nodejsHost(), typeof archive === 'string' ? { to: archive } : archive));
}

/**
 * Returns the available restore points: the cluster id, and the contiguous ranges of log entries with their times.
 * `abandoned` is set if the cluster was ever reverted to an older copy of its data.
 */
export async function listMoments(
  options: PastOptions,
): Promise<{ cluster: string; spans: readonly Span[]; abandoned?: readonly AbandonedHistory[] }> {
  const { archive } = await locateArchive(options);
  const { spans, abandoned } = await archive.spans();
  return { cluster: archive.cluster, spans, ...(abandoned.length > 0 && { abandoned }) };
}

/** Yields the log entries that changed a database, newest first from `at`. The state before a change is at its `entry` minus 1. */
export async function* listChanges(options: PastOptions, database: string): AsyncGenerator<Change> {
  const { archive } = await locateCurrentArchive(options);
  for await (const [, change] of archive.changesUpTo(restoreTargetOf(options), database)) yield change;
}

/** All databases of a cluster as of a restore point. Call `close` to free its threads and temporary files. */
export class Past implements AsyncDisposable {
  /** The index of the last log entry included. */
  readonly entry: number;
  /** The id of the cluster that committed that entry. It is an earlier cluster if there has been a restore since. */
  readonly cluster: string;
  /** The `at` value that reopens this state: `entry`, or the time if that index has since been reused. */
  readonly at: number | Date;
  /** Receives the progress of operations that read whole databases, from 0 to 1. @internal */
  onProgress: (share: number) => void = () => {};
  readonly #restored: RestoredState;
  readonly #server: RestorePointServer;
  readonly #access: ArchiveAccess | undefined;
  readonly #archive: Archive;
  /** The database of the last undo, preview or fork, with its fetched pages. `users` counts the running operations. */
  #cachedSource: { readonly source: RestoredSource; users: number } | undefined = undefined;

  /** Use `openPast`. @internal */
  constructor(
    restored: RestoredState,
    at: number | Date,
    server: RestorePointServer,
    access: ArchiveAccess | undefined,
    archive: Archive,
  ) {
    this.entry = restored.point.lastIndex;
    this.cluster = restored.point.timeline.cluster;
    this.at = at;
    this.#restored = restored;
    this.#server = server;
    this.#access = access;
    this.#archive = archive;
  }

  /** The names of the databases that existed at the restore point. */
  get databases(): readonly string[] {
    return databaseNames(this.#restored.pages);
  }

  /** Returns a client for historical queries. Writes fail with SQLITE_READONLY. Throws DqliteError CONFIGURATION. */
  connect(database: string, options: PastClientOptions = {}): Client {
    const { host, servers } = this.access(database);
    return Client.create({ ...options, servers, database }, host);
  }

  /** Returns the host and addresses for connecting to a restored database. @internal */
  access(database: string): ArchiveAccess {
    // Throws if the database did not exist at the restore point. Otherwise connecting would create it.
    requireDatabaseKey(this.#restored.pages, database);
    const { host, servers } = this.#server;
    return { host, servers };
  }

  /** Returns the names whose erasure a cluster that is restored to this point resumes. @internal */
  pendingErasures(): Promise<string[]> {
    return this.#selectSettings('erasing', 'database FROM erasing');
  }

  /** Selects one column of a table in the permissions database. Both are created on first use. */
  async #selectSettings(table: string, query: string): Promise<string[]> {
    if (!this.databases.includes(PERMISSIONS_DATABASE)) return [];
    return this.#withSource(PERMISSIONS_DATABASE, false, source =>
      source.withFetchRetry(() => {
        const hasTable = source.queryStrings(`SELECT 1 FROM sqlite_schema WHERE name = '${table}'`).length > 0;
        return hasTable ? source.queryStrings(`SELECT ${query}`).flat() : [];
      }),
    );
  }

  /** Returns a note that recommends `dqlite-node check`, if the database has values that depend on SQLite's version. @internal */
  checkNotes(database: string): Promise<string[]> {
    return this.#withSource(database, false, source => source.withFetchRetry(() => restoreCheckNotes(source)));
  }

  /** Reports what `undo` would change, what would still differ, and whether it would fail. Takes no write lock. */
  async preview(database: string, options: UndoOptions = {}): Promise<UndoPreview> {
    const target = this.#undoTargetFor(database);
    return this.#withSource(database, false, source => previewUndo(source, target, options));
  }

  /** Returns the `differences` of `preview`, without their digests. */
  async compare(database: string, options: UndoOptions = {}): Promise<readonly TableDifference[]> {
    return (await this.preview(database, { ...options, omitsDigests: true })).differences;
  }

  /**
   * Returns the number of log entries that have changed a database since the restore point. Undoing the whole database
   * reverts all of them. Writes from several clients can share an entry.
   */
  async changesSince(database: string): Promise<number> {
    let count = 0;
    for await (const _change of this.#archive.changesAfter(this.#restored.point, database)) count++;
    return count;
  }

  /**
   * Restores tables or a whole database in the running cluster, in one transaction (docs/operations/undo.md). Newer
   * rows are deleted unless `missing` is set. Resolves with notes on what still differs. If the result would be
   * inconsistent, it changes nothing and rejects with DqliteError CONFIGURATION.
   */
  async undo(database: string, options: UndoOptions = {}): Promise<readonly string[]> {
    const target = this.#undoTargetFor(database);
    // Undoing a whole database uploads it, so fetch all its pages first.
    return this.#withSource(database, options.tables === undefined, source => {
      const run = (): Promise<string[]> => undo(source, target, options);
      // The indexes of an abandoned history cannot be compared with those of the grants.
      return typeof this.at === 'number' ? withRestoredGrants(target, this.at, run) : run();
    });
  }

  /** Copies a database to a new name in the running cluster. */
  async fork(database: string, name: string): Promise<void> {
    const target = { ...requireRunningCluster(this.#access), database: name };
    return this.#withSource(database, true, source => fork(source, `${database} ${this.at.valueOf()}`, target));
  }

  /** Writes a database to a SQLite file. Overwrites an existing file only with `force`. */
  save(
    database: string,
    file: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<void> {
    return writeDatabase(nodejsHost(), this.#restored.pages, database, file, { force, onProgress: this.onProgress });
  }

  /**
   * Writes each database to its own SQLite file in a directory. A suffix is added if a name is not a valid file name or
   * collides with another. Without `force`, nothing is written if any of the files exists.
   */
  saveAll(
    directory: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<readonly SavedDatabase[]> {
    return writeDatabases(nodejsHost(), this.#restored.pages, directory, { force, onProgress: this.onProgress });
  }

  /** Writes a data directory with all databases. A node started on it at `address` bootstraps a new cluster. */
  async saveDirectory(directory: string, address: string): Promise<void> {
    parseAddress(address);
    await writeDirectory(nodejsHost(), this.#restored, directory, { id: RESTORED_NODE_ID, address }, this.onProgress);
  }

  /** Frees the threads, memory and temporary files. First close any clients returned by `connect`. */
  close(): Promise<void> {
    this.#restored.pages.close();
    this.#cachedSource?.source.close();
    return this.#server.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #undoTargetFor(database: string): UndoTarget {
    const { point, pages } = this.#restored;
    const target = undoTarget(this.#access, { archive: this.#archive, point, spool: pages.spool }, database);
    return { ...target, restorePoint: { at: restorePointText(this.at), clients: () => this.#clientsOf(database) } };
  }

  /** Returns the clients that had a grant on a database at the restore point. */
  #clientsOf(database: string): Promise<string[]> {
    return this.#selectSettings('grants', `client FROM grants WHERE database IN ('', ${quoteText(database)})`);
  }

  /** Runs `use` on a restored database. Its pages stay cached, because an undo usually follows its preview. */
  async #withSource<T>(database: string, fetchesAll: boolean, use: (source: SourceDatabase) => Promise<T>): Promise<T> {
    const { pages } = this.#restored;
    const key = requireDatabaseKey(pages, database);
    if (this.#cachedSource?.source.databaseKey !== key) {
      if (this.#cachedSource?.users === 0) this.#cachedSource.source.close();
      this.#cachedSource = { source: new RestoredSource(pages, key), users: 0 };
    }
    const current = this.#cachedSource;
    current.users++;
    try {
      if (fetchesAll) await current.source.fetchAllPages(this.onProgress);
      const source = await current.source.open();
      return await use(source).finally(() => source.close());
    } finally {
      if (--current.users === 0 && current !== this.#cachedSource) current.source.close();
    }
  }
}

/** Returns the missing entries at which `listChanges` ends, if the archive has earlier ones. @internal */
export async function gapBeforeChanges(options: PastOptions): ReturnType<Archive['gapBefore']> {
  const { archive } = await locateCurrentArchive(options);
  return archive.gapBefore(restoreTargetOf(options));
}
