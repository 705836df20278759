/** All databases of a cluster as of a restore point, loaded from its archive into memory. */

import {
  listClusters as clustersOf,
  openPlace,
  type AbandonedHistory,
  type Archive,
  type ArchivedCluster,
  type Change,
  type Moment,
  type PlaceOptions,
  type RestorePoint,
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
  timeText,
  type Host,
  type Protection,
} from '../host/index.ts';
import { DqliteError } from '../lib/errors.ts';
import { writeIdentity } from '../node/directory/restored-identity.ts';
import {
  databaseNames,
  fork,
  openArchive,
  originOf,
  previewUndo,
  restore,
  sourceOf,
  undo,
  writeDatabase,
  writeDatabases,
  writeDirectory,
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
  /** Called with the last entry restored, the target entry, and the fraction of bytes read (0 to 1). */
  readonly onProgress?: ((entry: number, last: number, share: number) => void) | undefined;
}

/** The options of `connect` that `Past` does not supply itself. */
export type PastClientOptions = Omit<ConnectOptions, 'servers' | 'database' | 'dial' | keyof Protection>;

/** Entries are normally archived within a second. After this long, the archive is reported as lagging. */
const ARCHIVED_MS = 5000;
const POLL_MS = 200;
const RESTORED_ID = 1n;

interface Access {
  readonly host: Host;
  readonly servers: readonly string[];
}

/**
 * Loads all databases as of a restore point into this process's memory, without affecting the cluster. Rejects with
 * DqliteError CONFIGURATION if the archive does not cover that point.
 */
export async function openPast(options: PastOptions): Promise<Past> {
  await checkArchived(options);
  const { onProgress = () => {} } = options;
  const at = momentOf(options);
  const { access, archive } = await archiveOf({ ...options, at });
  const host = nodeHost();
  const restored = await restore(host, archive, at, onProgress);
  const { index, point } = restored;
  const name = at instanceof Date && !(await archive.isNumbered(point)) ? at : index;
  return new Past(await PastServer.start(host, restored, name), access, archive, point);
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
  throw new DqliteError('CONFIGURATION', `${timeText(at)} is not in the archive yet: it ends at ${timeText(end)}`, {
    hint: `"dqlite-node status" shows why the archive is behind. The latest restore point is entry ${entry}`,
  });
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

/** All databases of a cluster as of a restore point. They stay in memory until you call `close`. */
export class Past implements AsyncDisposable {
  /** The index of the last log entry included. */
  readonly entry: number;
  /** The id of the cluster that committed that entry. It is an earlier cluster if there has been a restore since. */
  readonly cluster: string;
  /** The `at` value that reopens this state: `entry`, or the time if that index has since been reused. */
  readonly at: number | Date;
  readonly #server: PastServer;
  readonly #access: Access | undefined;
  readonly #archive: Archive;
  readonly #point: RestorePoint;

  /** Use `openPast`. @internal */
  constructor(server: PastServer, access: Access | undefined, archive: Archive, point: RestorePoint) {
    this.entry = server.index;
    this.cluster = point.timeline.cluster;
    this.at = server.at;
    this.#server = server;
    this.#access = access;
    this.#archive = archive;
    this.#point = point;
  }

  /** The names of the databases that existed at the restore point. */
  get databases(): readonly string[] {
    return databaseNames(this.#server.engine);
  }

  /** Returns a client for historical queries. Writes fail with SQLITE_READONLY. Throws DqliteError CONFIGURATION. */
  connect(database: string, options: PastClientOptions = {}): Client {
    const { host, servers } = this.access(database);
    return Client.create({ ...options, servers, database }, host);
  }

  /** Returns the host and addresses for connecting to a restored database. @internal */
  access(database: string): Access {
    this.#server.check(database);
    const { host, servers } = this.#server;
    return { host, servers };
  }

  /** Reports what `undo` would change, what would still differ, and whether it would fail. Takes no write lock. */
  async preview(database: string, options: UndoOptions = {}): Promise<UndoPreview> {
    const target = { ...this.#present, database };
    return this.#withSource(database, source => previewUndo(source, target, options));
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
    for await (const _change of this.#archive.changesAfter(this.#point, database)) count++;
    return count;
  }

  /**
   * Restores tables or a whole database in the running cluster, in one transaction (docs/operations/undo.md). Newer
   * rows are deleted unless `missing` is set. Resolves with notes on what still differs. If the result would be
   * inconsistent, it changes nothing and rejects with DqliteError CONFIGURATION.
   */
  async undo(database: string, options: UndoOptions = {}): Promise<readonly string[]> {
    const target = { ...this.#present, database };
    return this.#withSource(database, source => undo(source, target, options));
  }

  /** Copies a database to a new name in the running cluster. */
  async fork(database: string, name: string): Promise<void> {
    const target = { ...this.#present, database: name };
    return this.#withSource(database, source => fork(source, `${database} ${this.at.valueOf()}`, target));
  }

  /** Writes a database to a SQLite file. Overwrites an existing file only with `force`. */
  save(
    database: string,
    file: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<void> {
    return writeDatabase(nodeHost(), this.#server.engine, database, file, force);
  }

  /**
   * Writes each database to its own SQLite file in a directory. A suffix is added if a name is not a valid file name or
   * collides with another. Without `force`, nothing is written if any of the files exists.
   */
  saveAll(
    directory: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<readonly SavedDatabase[]> {
    return writeDatabases(nodeHost(), this.#server.engine, directory, force);
  }

  /** Writes a data directory with all databases. A node started on it at `address` bootstraps a new cluster. */
  async saveDirectory(directory: string, address: string): Promise<void> {
    parseAddress(address);
    const host = nodeHost();
    const self = { id: RESTORED_ID, address };
    await writeDirectory(host, this.#server, { directory, self }, () =>
      writeIdentity(host, directory, self, originOf(this.#point)),
    );
  }

  /** Frees the memory. First close any clients returned by `connect`. */
  close(): Promise<void> {
    return this.#server.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  get #present(): Access {
    if (this.#access !== undefined) return this.#access;
    throw new DqliteError('USAGE', 'this operation requires a running cluster: specify its servers');
  }

  async #withSource<T>(database: string, use: (source: SourceDatabase) => Promise<T>): Promise<T> {
    const source = await sourceOf(this.#server.engine, database);
    try {
      return await use(source);
    } finally {
      source.close();
    }
  }
}
