/** The public API of a client for many databases. */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_READONLY_FROZEN } from '../../base/lib/sqlite-codes.ts';
import { databaseWatchError, type DatabaseChanges } from '../../protocol/feed-position.ts';
import { type WireRequest } from '../../protocol/wire/index.ts';
import { Cluster, type DatabaseSummary } from '../admin/cluster.ts';
import type { EraseOptions, Erasure } from '../admin/erasure.ts';
import { abortableGenerator } from '../changes/feed.ts';
import { NodeStream, type StreamContext } from '../changes/node-stream.ts';
import { parseResume } from '../changes/resume.ts';
import { Client, type SharedResources } from '../client.ts';
import type { ClientHost } from '../host.ts';
import { readMigrationDirectory } from '../migrations/directory.ts';
import { type MigrateOptions, emitMigrationWarning } from '../migrations/migrate.ts';
import {
  checkOverrides,
  isDatabaseName,
  throwUsageError,
  resolveSettings,
  type ClientOptionValues,
} from '../options.ts';
import { ConnectionLimit } from '../pool/connection-limit.ts';
import { ParsedSqlCache } from '../parsing/parsed-sql.ts';
import { expectKind } from '../transport/connection.ts';
import { LeaderFinder } from '../transport/leader.ts';
import type { CallOptions, ConnectOptions } from '../types.ts';
import { eachDatabase, listMatching, type EachOptions } from './each.ts';
import { PerNodeSockets } from '../pool/node-sockets.ts';

/** The options of `connect`, which apply to each database, and a limit for all of them. */
export interface ConnectManyOptions extends Omit<ConnectOptions, 'database' | 'minConnections'> {
  /**
   * The maximum number of connections to all databases together. A new connection replaces the least recently used idle
   * one, and calls wait if all are busy. Default 128.
   */
  readonly maxTotalConnections?: number | undefined;
}

export interface MigrateManyOptions extends EachOptions<string[]>, Omit<MigrateOptions, 'applying' | 'warning'> {
  /** Called before each migration that this instance applies. */
  readonly applying?: ((name: string, database: string) => void) | undefined;
  /** As in `MigrateOptions`, but called only for the first database that causes each message. */
  readonly warning?: ((message: string, database: string) => void) | undefined;
}

export interface DeleteOptions extends EraseOptions {
  /** Whether to remove the data from the members' files too, as `Cluster.erase` does. */
  readonly erase?: boolean | undefined;
}

const DEFAULT_TOTAL_CONNECTIONS = 128;
const MAX_TOTAL_CONNECTIONS = 10_000;

export class Databases implements AsyncDisposable {
  /** Cluster administration: membership, leadership and permissions. */
  readonly cluster: Cluster;
  readonly #settings: ClientOptionValues;
  readonly #host: ClientHost;
  readonly #shared: SharedResources;
  readonly #streamContext: StreamContext;
  readonly #onClosed: (() => void) | undefined;
  /** The clients, held weakly. Connections, streams and timers keep a client alive, so only unused clients are collected. */
  readonly #clients = new Map<string, WeakRef<Client>>();
  readonly #finalizer = new FinalizationRegistry<string>(key => {
    if (this.#clients.get(key)?.deref() === undefined) this.#clients.delete(key);
  });
  #isClosing = false;

  /** Connects on first use. Calls `closed` after `close`. Throws DqliteError USAGE. @internal */
  constructor(options: ConnectManyOptions, host: ClientHost, isDirect = false, closed?: () => void) {
    const { maxTotalConnections: max = DEFAULT_TOTAL_CONNECTIONS, ...others } = options;
    if (!Number.isInteger(max) || max < 1 || max > MAX_TOTAL_CONNECTIONS)
      throwUsageError(`maxTotalConnections must be an integer from 1 to ${MAX_TOTAL_CONNECTIONS}, not ${String(max)}`);
    for (const name of ['database', 'minConnections', 'reads', 'maxStalenessMs'])
      if (name in options)
        throwUsageError(`connectMany() does not accept the option "${name}"`, 'use connect() for that');
    const settings = resolveSettings({ ...others, database: '*' }, isDirect);
    const finder = new LeaderFinder(host, settings.servers, settings.connectTimeoutMs);
    const sockets = settings.multiplex ? new PerNodeSockets(finder, host, settings.connectTimeoutMs) : undefined;
    const [limit, lockConnectionLimit] = [new ConnectionLimit(max), new ConnectionLimit(max)];
    this.#settings = { ...settings, reads: 'leader', maxStalenessMs: Infinity };
    this.#host = host;
    this.#onClosed = closed;
    this.#shared = { finder, sockets, limit, lockConnectionLimit, sqlCache: new ParsedSqlCache() };
    this.#streamContext = { host, finder, settings, sockets, streams: new Set() };
    this.cluster = new Cluster(host, finder, settings);
  }

  /**
   * Returns the client of a database, without contacting the cluster. Call it whenever you need one: the client needs no
   * `close`, and uses no resources while it is idle. `create` overrides the option of `connectMany`.
   *
   *     const users = await tenants.get(`tenant-${id}`).sql`SELECT * FROM user`;
   */
  get(database: string, options: { readonly create?: boolean | undefined } = {}): Client {
    this.#checkOpen();
    checkOverrides('get()', options, this.#settings, ['create']);
    const { create = this.#settings.create } = options;
    if (!isDatabaseName(database)) throwUsageError('get() requires a database name, such as "tenant-1"');
    if (typeof create !== 'boolean') throwUsageError(`create must be true or false, not ${String(create)}`);
    const key = `${Number(create)}${database}`;
    let client = this.#clients.get(key)?.deref();
    if (client === undefined) {
      client = Client.createShared({ ...this.#settings, database, create }, this.#host, this.#shared);
      this.#clients.set(key, new WeakRef(client));
      this.#finalizer.register(client, key);
    }
    return client;
  }

  /** Lists the databases that match a pattern and that this client may read, sorted by name. */
  async list(match: string = '*', options?: CallOptions): Promise<DatabaseSummary[]> {
    this.#checkOpen();
    checkOverrides('list()', options, this.#settings);
    return listMatching(this.cluster, match, options);
  }

  /**
   * Reports which matching databases have changed, including those created later. It misses no change, also across
   * failovers, and merges the changes that the application has not read yet. The loop ends when the client is closed.
   *
   *     for await (const { changed } of tenants.changes({ match: 'tenant-*' })) console.log(changed);
   */
  changes(options: DatabaseChangesOptions): AsyncGenerator<DatabaseChanges, void> {
    return databaseChanges(this.#streamContext, { ...options }, () => this.#checkOpen());
  }

  /**
   * Runs a function on each matching database, and resolves with the results by name. It continues after a failure, and
   * then rejects with a DatabasesError that lists all failures. It skips a database that is deleted meanwhile.
   *
   *     const counts = await tenants.each({ match: 'tenant-*' }, db => db.sql`SELECT count(*) FROM user`);
   */
  async each<T>(options: EachOptions<T>, work: (db: Client, name: string) => PromiseLike<T>): Promise<Map<string, T>> {
    checkOverrides('each()', options, this.#settings, []);
    return this.#forEachDatabase(options, async (db, name) => work(db, name));
  }

  async #forEachDatabase<T>(
    options: EachOptions<T>,
    work: (db: Client, name: string, signal: AbortSignal) => Promise<T>,
  ): Promise<Map<string, T>> {
    this.#checkOpen();
    const { match, signal } = { ...options };
    const names = (await listMatching(this.cluster, match, { signal })).map(({ name }) => name);
    return eachDatabase(names, options, (name, signal) => work(this.get(name, { create: false }), name, signal));
  }

  /**
   * Applies the pending migrations to each matching database, like `each` with `Client.migrate`. Resolves with the names
   * of the migrations that this call applied, by database. To resume after a failure or an abort, call it again.
   *
   *     await tenants.migrate('migrations', { match: 'tenant-*' });
   */
  async migrate(folder: string, options: MigrateManyOptions): Promise<Map<string, string[]>> {
    const directory = await readMigrationDirectory(folder);
    const emit = (message: string, database: string): void => emitMigrationWarning(`${database}: ${message}`);
    const {
      applying,
      warning = emit,
      match: _match,
      concurrency: _concurrency,
      onProgress: _onProgress,
      ...others
    } = { ...options };
    const warned = new Set<string>();
    return this.#forEachDatabase(options, (db, database, signal) =>
      db.migrateFrom(directory, {
        ...others,
        signal,
        // The leader runs one online build at a time.
        online: options.online ?? false,
        applying: name => applying?.(name, database),
        warning: message => {
          if (!warned.has(message)) warning(message, database);
          warned.add(message);
        },
      }),
    );
  }

  /**
   * Deletes a database, and ends its grants. Without `erase`, its data stays in the members' files until they are compacted, and
   * the call rejects with SQLITE_CANTOPEN if the database does not exist.
   *
   *     const { unreached, archives } = await tenants.delete('tenant-42', { erase: true });
   */
  delete(database: string, options: DeleteOptions & { readonly erase: true }): Promise<Erasure>;
  delete(database: string, options?: DeleteOptions): Promise<Erasure | undefined>;
  async delete(
    database: string,
    { erase = false, signal, timeoutMs, onWait, ...unknown }: DeleteOptions = {},
  ): Promise<Erasure | undefined> {
    this.#checkOpen();
    if (!isDatabaseName(database)) throwUsageError('delete() requires a database name, such as "tenant-1"');
    if (typeof erase !== 'boolean') throwUsageError(`erase must be true or false, not ${String(erase)}`);
    for (const name of Object.keys(unknown)) throwUsageError(`delete() does not accept the option "${name}"`);
    if (erase) return this.cluster.erase(database, { signal, timeoutMs, onWait });
    // Older versions of C dqlite silently ignore the pragma. They also reject `create: false`.
    const db = this.get(database, { create: false });
    try {
      await db.transaction(tx => tx.exec('PRAGMA delete_database'), { mode: 'immediate', signal, timeoutMs });
    } catch (error) {
      if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_READONLY_FROZEN) throw error;
      await this.cluster.deleteFrozen(database, { signal, timeoutMs });
    }
    return undefined;
  }

  /** Closes the idle connections of all databases. See `releaseHotReloadedClient` in `index.ts`. @internal */
  stopKeepingIdle(): void {
    for (const client of this.#clients.values()) client.deref()?.stopKeepingIdle();
  }

  #checkOpen(): void {
    if (this.#isClosing) throw new DqliteError('CLOSED', 'the client was closed');
  }

  /** Closes the clients of all databases, as `Client.close` does for one. */
  async close(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    this.#isClosing = true;
    for (const stream of this.#streamContext.streams) stream.close();
    await Promise.all(Array.from(this.#clients.values(), async client => client.deref()?.end(options)));
    this.#onClosed?.();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

export interface DatabaseChangesOptions {
  /** A pattern of database names, in which `*` matches any number of characters and `?` matches one. */
  readonly match: string;
  /** The position of an earlier event, or a read token. Without it, the first event lists all matching databases. */
  readonly after?: string | undefined;
  /** Whether to wait for the end of an outage, instead of throwing DqliteError NO_LEADER. Default: false. */
  readonly resume?: boolean | undefined;
  /** Ends the loop with DqliteError ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

/** Streams the names of changed databases, and resumes after a reconnect. Throws DqliteError USAGE for invalid options. */
function databaseChanges(
  context: StreamContext,
  { signal, resume, ...options }: DatabaseChangesOptions,
  checkOpen: () => void,
): AsyncGenerator<DatabaseChanges, void> {
  const problem = databaseWatchError(options);
  if (problem !== undefined) throw new DqliteError('USAGE', `changes(): ${problem}`);
  const streamOptions = {
    featureName: 'subscriptions to many databases',
    signal,
    resume: parseResume('changes()', resume),
  };
  const watchOptions = { ...options };
  const request = (): WireRequest => ({
    kind: 'watch',
    name: new Uint8Array(),
    notBefore: 0,
    json: JSON.stringify(watchOptions),
  });
  return abortableGenerator(async function* (ending) {
    checkOpen();
    const stream = new NodeStream(context, { ...streamOptions, request });
    ending.signal.addEventListener('abort', stream.close);
    try {
      for (let reply = await stream.next(); reply !== undefined; reply = await stream.next()) {
        const event = JSON.parse(expectKind('event', reply).json) as DatabaseChanges;
        watchOptions.after = event.position;
        if (event.reset || event.changed.length + event.deleted.length > 0) yield event;
      }
    } finally {
      stream.close();
    }
  });
}
