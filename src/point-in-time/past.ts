/** All databases of a cluster as of a restore point. Their pages are read from the archive on demand. */

import {
  listClusters as clustersOf,
  openPlace,
  type AbandonedHistory,
  type Archive,
  type ArchivedCluster,
  type Change,
  type Moment,
  type PlaceOptions,
  type Span,
} from '../archive/index.ts';
import { Client, type ConnectOptions } from '../client/index.ts';
import { clusterStatus, type ClusterStatus } from '../cluster/index.ts';
import {
  archiveSecrets,
  fileText,
  hostOfClient,
  nodeHost,
  parseAddress,
  parseRestorePoint,
  temporaryDirectory,
  timeText,
  type Host,
  type Protection,
} from '../host/index.ts';
import { DqliteError } from '../lib/errors.ts';
import { momentText } from '../lib/past-question.ts';
import { writeIdentity } from '../node/directory/restored-identity.ts';
import {
  databaseNames,
  fork,
  keyOf,
  openArchive,
  originOf,
  previewUndo,
  restore,
  RestoredSource,
  undo,
  writeDatabase,
  writeDatabases,
  writeDirectory,
  type Restored,
  type SavedDatabase,
  type SourceDatabase,
  type TableDifference,
  type UndoOptions,
  type UndoPreview,
} from '../admin/index.ts';
import { PastServer } from './past-server.ts';

/** An archive location and its credentials. */
export interface PastPlace extends Omit<PlaceOptions, 'to'> {
  /** Required if no server is running, or if this process reaches the archive under a different path or URL. */
  readonly to?: string | undefined;
}

export interface PastOptions extends Protection {
  /**
   * The cluster's servers, as in `connect`. Without them, `archive` is required, and `undo` and `fork` are unavailable.
   */
  readonly servers?: readonly string[] | undefined;
  /** The restore point: a time, a log index, or any string that `--at` accepts. Default: the newest archived entry. */
  readonly at?: Date | number | string | undefined;
  /** The archive location. Default: the one that the servers report, with S3 credentials from the environment. */
  readonly archive?: string | PastPlace | undefined;
  /** A prefix of the cluster id. Required if the location holds archives of several clusters. */
  readonly cluster?: string | undefined;
  /** Called while the restore point is opened, with the last entry read, the target entry, and the fraction done (0 to 1). */
  readonly onProgress?: ((entry: number, last: number, share: number) => void) | undefined;
  /** Where a node keeps temporary files, and how much memory may replace them. @internal */
  readonly scratch?: { readonly directory: string; readonly maxSpoolBytes: number } | undefined;
}

/** The options of `connect` that `Past` does not supply itself. */
export type PastClientOptions = Omit<ConnectOptions, 'servers' | 'database' | 'dial' | keyof Protection>;

/** Entries are normally archived within a second. After this long, the archive is reported as lagging. */
const ARCHIVED_MS = 5000;
const POLL_MS = 200;
const RESTORED_ID = 1n;
/** Fetching this much of a database costs less than finding out which pages an undo needs. */
const SMALL_DATABASE_BYTES = 32 * 1024 * 1024;

interface Access {
  readonly host: Host;
  readonly servers: readonly string[];
}

/**
 * Opens a restore point without affecting the cluster. Pages are read from the archive when they are needed, so the
 * databases can be of any size. Rejects with DqliteError CONFIGURATION if the archive does not cover that point.
 */
export async function openPast(options: PastOptions): Promise<Past> {
  await checkArchived(options);
  const { onProgress, scratch = { directory: temporaryDirectory() } } = options;
  const at = momentOf(options);
  const { access, archive } = await archiveOf({ ...options, at });
  const host = nodeHost();
  const restored = await restore(host, archive, at, { ...scratch, onProgress });
  try {
    const { pages, point } = restored;
    const name = at instanceof Date && !(await archive.isNumbered(point)) ? at : point.lastIndex;
    const server = new PastServer(host, pages, { index: point.lastIndex, at: momentText(name) }, scratch.directory);
    return new Past(restored, name, server, access, archive);
  } catch (error) {
    restored.pages.close();
    throw error;
  }
}

/** Lists the clusters archived in a location, most recently written first. No secret is required. */
export async function listClusters(archive: string | PlaceOptions): Promise<ArchivedCluster[]> {
  return clustersOf(await openPlace(nodeHost(), typeof archive === 'string' ? { to: archive } : archive));
}

/**
 * Returns the available restore points: the cluster id, and the contiguous ranges of log entries with their times.
 * `abandoned` is set if the cluster was ever reverted to an older copy of its data.
 */
export async function listMoments(
  options: PastOptions,
): Promise<{ cluster: string; spans: readonly Span[]; abandoned?: readonly AbandonedHistory[] }> {
  const { archive } = await archiveOf(options);
  const { spans, abandoned } = await archive.spans();
  return { cluster: archive.cluster, spans, ...(abandoned.length > 0 && { abandoned }) };
}

/**
 * Yields the log entries that changed a database, newest first, starting from `at`. To restore the state before a
 * change, use its `entry` minus 1.
 */
export async function* listChanges(options: PastOptions, database: string): AsyncGenerator<Change> {
  const at = momentOf(options);
  // Without a restore point, wait until the latest change has been archived.
  const { archive } = await archiveOf({ ...options, at: at ?? new Date(nodeHost().clock.wallMs()) });
  yield* archive.changesUpTo(at, database);
}

async function archiveOf(options: PastOptions): Promise<{ access: Access | undefined; archive: Archive }> {
  const { servers, archive, secret, secretFile, tls } = options;
  const access = servers && { host: hostOfClient(nodeHost(), { secret, secretFile, tls }), servers };
  const status = access && (await statusWith(momentOf(options), access));
  const given = typeof archive === 'string' ? { to: archive } : archive;
  const to = given?.to ?? status?.archive?.place;
  if (to === undefined) {
    throw new DqliteError('CONFIGURATION', 'the cluster has no archive, so point-in-time recovery is not available', {
      hint: 'start its nodes with --archive, or specify an archive location',
    });
  }
  const text = secretFile === undefined ? secret : fileText(secretFile);
  const opened = await openArchive({
    host: nodeHost(),
    place: { ...given, to },
    cluster: options.cluster ?? status?.cluster ?? status?.archive?.cluster,
    restoredFrom: options.cluster === undefined ? status?.archive?.restoredFrom : undefined,
    secrets: text === undefined ? [] : archiveSecrets(text, secretFile ?? 'the secret'),
  });
  return { access, archive: opened };
}

function momentOf({ at }: PastOptions): Moment {
  if (typeof at === 'string') return parseRestorePoint(at, 'at', nodeHost().clock.wallMs());
  const value = at instanceof Date ? at.getTime() : at;
  if (value === undefined || (Number.isSafeInteger(value) && value >= 0)) return at;
  throw new DqliteError('USAGE', `"at" must be a Date or a log entry number, not ${String(at)}`);
}

/**
 * Rejects a time that a lagging archive has not reached. It would resolve to the last archived entry, and an undo would
 * then discard all later writes.
 */
async function checkArchived(options: PastOptions): Promise<void> {
  const [at, { servers, secret, secretFile, tls }] = [momentOf(options), options];
  if (!(at instanceof Date) || servers === undefined) return;
  const host = hostOfClient(nodeHost(), { secret, secretFile, tls });
  const { entry, lagMs = 0 } = (await statusWith(at, { host, servers })).archive ?? {};
  const end = new Date(host.clock.wallMs() - lagMs);
  if (entry === undefined || lagMs < ARCHIVED_MS || end >= at) return;
  throw new DqliteError(
    'CONFIGURATION',
    `${timeText(at)} is not in the archive yet: the archive ends at ${timeText(end)}`,
    {
      hint: `"dqlite-node status" shows why the archive is behind. The latest restore point is entry ${entry}`,
    },
  );
}

/** Returns the cluster status once the restore point has been archived, or after a timeout. */
async function statusWith(moment: Moment, { host, servers }: Access): Promise<ClusterStatus> {
  const { clock } = host;
  const endMs = clock.monotonicMs() + ARCHIVED_MS;
  for (;;) {
    const status = await clusterStatus(host, servers);
    const { archive } = status;
    const isReached = (entry: number, lagMs: number): boolean =>
      moment === undefined ||
      (typeof moment === 'number' ? entry >= moment : clock.wallMs() - lagMs >= moment.getTime());
    // A new archive has no entry yet.
    const isThere = archive === undefined || (archive.entry !== undefined && isReached(archive.entry, archive.lagMs));
    if (isThere || clock.monotonicMs() >= endMs) return status;
    await new Promise<void>(resolve => clock.setTimer(POLL_MS, resolve, true));
  }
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
  readonly #restored: Restored;
  readonly #server: PastServer;
  readonly #access: Access | undefined;
  readonly #archive: Archive;
  /** The database of the last undo, preview or fork, and the options of its previews. */
  #last: { readonly source: RestoredSource; readonly previews: Set<string>; users: number } | undefined = undefined;

  /** Use `openPast`. @internal */
  constructor(restored: Restored, at: number | Date, server: PastServer, access: Access | undefined, archive: Archive) {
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
  access(database: string): Access {
    // Connecting would create a database that does not exist.
    keyOf(this.#restored.pages, database);
    const { host, servers } = this.#server;
    return { host, servers };
  }

  /** Reports what `undo` would change, what would still differ, and whether it would fail. Takes no write lock. */
  async preview(database: string, options: UndoOptions = {}): Promise<UndoPreview> {
    const target = { ...this.#present, database };
    return this.#withSource(database, async (restored, previews) => {
      if (options.tables === undefined) await restored.fill(this.onProgress);
      const preview = await withOpened(restored, source => previewUndo(source, target, options));
      previews.add(JSON.stringify(options.tables));
      return preview;
    });
  }

  /** Returns the `differences` of `preview`. */
  async compare(database: string, options: UndoOptions = {}): Promise<readonly TableDifference[]> {
    return (await this.preview(database, options)).differences;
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
    const target = { ...this.#present, database };
    return this.#withSource(database, async (restored, previews) => {
      // Fetch the pages first, so that writers do not wait for the archive while the undo holds the lock.
      if (options.tables === undefined || (await restored.size()) <= SMALL_DATABASE_BYTES)
        await restored.fill(this.onProgress);
      // If the preview fails, the undo reports the same error with its outcome.
      else if (!previews.has(JSON.stringify(options.tables)))
        await withOpened(restored, source => previewUndo(source, target, options)).catch(() => {});
      return withOpened(restored, source => undo(source, target, options));
    });
  }

  /** Copies a database to a new name in the running cluster. */
  async fork(database: string, name: string): Promise<void> {
    const target = { ...this.#present, database: name };
    return this.#withSource(database, async restored => {
      await restored.fill(this.onProgress);
      await withOpened(restored, source => fork(source, `${database} ${this.at.valueOf()}`, target));
    });
  }

  /** Writes a database to a SQLite file. Overwrites an existing file only with `force`. */
  save(
    database: string,
    file: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<void> {
    return writeDatabase(nodeHost(), this.#restored.pages, database, file, { force, onProgress: this.onProgress });
  }

  /**
   * Writes each database to its own SQLite file in a directory. A suffix is added if a name is not a valid file name or
   * collides with another. Without `force`, nothing is written if any of the files exists.
   */
  saveAll(
    directory: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<readonly SavedDatabase[]> {
    return writeDatabases(nodeHost(), this.#restored.pages, directory, { force, onProgress: this.onProgress });
  }

  /** Writes a data directory with all databases. A node started on it at `address` bootstraps a new cluster. */
  async saveDirectory(directory: string, address: string): Promise<void> {
    parseAddress(address);
    const host = nodeHost();
    const self = { id: RESTORED_ID, address };
    await writeDirectory(host, this.#restored, { directory, self, onProgress: this.onProgress }, () =>
      writeIdentity(host, directory, self, originOf(this.#restored.point)),
    );
  }

  /** Frees the threads, memory and temporary files. First close any clients returned by `connect`. */
  close(): Promise<void> {
    this.#restored.pages.close();
    this.#last?.source.close();
    return this.#server.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  get #present(): Access {
    if (this.#access !== undefined) return this.#access;
    throw new DqliteError('USAGE', 'this operation requires a running cluster: specify its servers');
  }

  /** Keeps the fetched pages of the last database, because an undo usually follows its preview. */
  async #withSource<T>(
    database: string,
    use: (source: RestoredSource, previews: Set<string>) => Promise<T>,
  ): Promise<T> {
    const { pages } = this.#restored;
    const key = keyOf(pages, database);
    if (this.#last?.source.key !== key) {
      if (this.#last?.users === 0) this.#last.source.close();
      this.#last = { source: new RestoredSource(pages, key), previews: new Set(), users: 0 };
    }
    const current = this.#last;
    current.users++;
    try {
      return await use(current.source, current.previews);
    } finally {
      if (--current.users === 0 && current !== this.#last) current.source.close();
    }
  }
}

async function withOpened<T>(restored: RestoredSource, use: (source: SourceDatabase) => Promise<T>): Promise<T> {
  const source = await restored.open();
  try {
    return await use(source);
  } finally {
    source.close();
  }
}
