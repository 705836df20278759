/// <reference lib="esnext.disposable" preserve="true" />
/**
 * The client: `connect({ servers, database })`. Works with every dqlite server. Loads neither WebAssembly nor raft.
 *
 *     await using db = await connect({ servers: ['127.0.0.1:9001'], database: 'app.db' });
 *     const users = await db.sql<{ id: number; name: string }>`SELECT id, name FROM user WHERE id > ${10}`;
 */

import '../base/host/missing-globals.ts';
import { applicationEnv, createClientHost, createLazyClientHost, nodejsHost } from '../base/host/index.ts';
import type { Dial, Protection } from '../base/host/index.ts';
import { Cluster } from './admin/cluster.ts';
import { Client } from './client.ts';
import { Databases, type ConnectManyOptions } from './databases/databases.ts';
import { checkServers, resolveSettings, throwUsageError } from './options.ts';
import type { ClientHost } from './host.ts';
import { instanceEpochOf } from './transport/fencing.ts';
import { LeaderFinder } from './transport/leader.ts';
import type { ConnectOptions } from './types.ts';

export type { ByteStream, CertificateFiles, Dial, KeyPair, Protection } from '../base/host/index.ts';
export type { LockOptions } from './coordination/index.ts';
export type { MigrateOptions, StrictMigrations } from './migrations/migrate.ts';
export type { MigrationState, MigrationStatus } from './migrations/plan.ts';
export type { MigrationStatusOptions } from './migrations/migrate.ts';
export type { KeyFor, OnceOptions, OnceResult } from './coordination/index.ts';
export { DqliteError, type ErrorCode } from '../base/lib/errors.ts';
export type {
  DatabaseStatistics,
  Explanation,
  IndexAdvice,
  PlanStep,
  StatementStatistics,
  StatementTotals,
  StatisticsFilter,
  StatisticsOrder,
  StatisticsReport,
} from '../base/lib/statement-statistics.ts';
export { Client } from './client.ts';
export {
  Cluster,
  type DatabaseFile,
  type DatabaseSummary,
  type BootstrapOptions,
  type MemberOptions,
  type ServerDescription,
  type StatisticsOptions,
} from './admin/cluster.ts';
export type { EraseOptions, Erasure, UnreachedMember } from './admin/erasure.ts';
export type { DatabaseChanges } from '../protocol/feed-position.ts';
export {
  Databases,
  type ConnectManyOptions,
  type DatabaseChangesOptions,
  type DeleteOptions,
  type MigrateManyOptions,
} from './databases/databases.ts';
export { DatabasesError, type DatabaseFailure, type DatabaseProgress, type EachOptions } from './databases/each.ts';
export type { ConnectEvent, FailoverEvent, QueryEvent, RetryEvent, TransactionEvent } from './tracing/events.ts';
export type { QueryTag } from './query/executor.ts';
export { Fragment, sql, type SqlBuilder, type SqlHelpers, type TemplateValue } from './parsing/fragment.ts';
export { Subscription, type ListenOptions, type Notification } from './live/subscription.ts';
export type { PoolState } from './pool/pool.ts';
export { Query } from './query/query.ts';
export { real, type Real } from './real.ts';
export type { ClusterPermissions, Grant, Permission } from './admin/permissions.ts';
export type { Quota } from './admin/quotas.ts';
export { Statement } from './query/statement.ts';
export type { Trace } from './tracing/trace.ts';
export type { Returned, UnlessGeneric, WithRows } from './transactions/returned-queries.ts';
export { Reserved, Transaction } from './transactions/transaction.ts';
export type {
  BatchStatement,
  Blobs,
  CallOptions,
  ChangeEvent,
  ChangesOptions,
  LiveOptions,
  Column,
  ConnectOptions,
  DateParameters,
  ExecResult,
  NamedParameters,
  Parameter,
  PoolOptions,
  QueryOptions,
  QueryResult,
  Row,
  Integers,
  RowChange,
  RowOptions,
  TransactionOptions,
  Value,
} from './types.ts';

/**
 * Connects to the leader and opens a database, which the first write creates. Close the client when you are done,
 * because its connections keep the process alive.
 *
 * Rejects with DqliteError: USAGE for invalid options, SQLITE if the server cannot open the database, or NO_LEADER if
 * no leader is found within `acquireTimeoutMs`. A NO_LEADER message lists each server's response.
 */
export async function connect(options: ConnectOptions): Promise<Client> {
  const client = await Client.connect(options, withFencing(createClientHost(nodejsHost(), options), options));
  releaseHotReloadedClient(options, client);
  return client;
}

/**
 * Returns a client that connects on first use, so a module can export it. Until then it reads no file, opens no socket and
 * keeps no process alive. A call that fails to connect does not affect later ones.
 *
 * Throws DqliteError USAGE for invalid options. Calls reject with CONFIGURATION while the secret or the certificates are unusable.
 *
 *     export const db = createClient({ servers: ['127.0.0.1:9001'], database: 'app.db' });
 */
export function createClient(options: ConnectOptions): Client {
  if (typeof options !== 'object' || options === null)
    throwUsageError('createClient() requires an options object', 'pass { servers, database }');
  const { servers } = resolveSettings(options, true);
  const host = withFencing(createLazyClientHost(nodejsHost(), options), options);
  const client = Client.create({ ...options, servers }, host);
  releaseHotReloadedClient(options, client);
  return client;
}

/**
 * Returns a client for many databases, which share one socket per node. Close it when you are done. Rejects with
 * DqliteError USAGE or NO_LEADER, like `connect`.
 *
 *     await using tenants = await connectMany({ servers: ['127.0.0.1:9001'], create: false });
 *     const users = await tenants.get('tenant-1').sql`SELECT * FROM user`;
 */
export async function connectMany(options: ConnectManyOptions): Promise<Databases> {
  if (typeof options !== 'object' || options === null)
    throwUsageError('connectMany() requires an options object', 'pass { servers }');
  const databases = new Databases(options, withFencing(createClientHost(nodejsHost(), options), options), true);
  await databases.cluster.leader();
  releaseHotReloadedClient({ ...options, database: '' }, databases);
  return databases;
}

/** Returns the cluster administration API without opening a database. It keeps no connection open. */
export function administer({
  servers,
  connectTimeoutMs = 5000,
  acquireTimeoutMs = 10_000,
  ...protection
}: Protection & {
  readonly servers: readonly string[];
  /** Same as `dial` in `connect`. */
  readonly dial?: Dial | undefined;
  /** Timeout for connecting to one server. */
  readonly connectTimeoutMs?: number;
  /** How long to look for a leader. */
  readonly acquireTimeoutMs?: number;
}): Cluster {
  const addresses = checkServers(servers, protection.dial === undefined);
  const host = createClientHost(nodejsHost(), protection);
  const finder = new LeaderFinder(host, addresses, connectTimeoutMs);
  return new Cluster(host, finder, { connectTimeoutMs, acquireTimeoutMs });
}
export type { ArchiveVerification, Server, ServerRole } from '../protocol/report.ts';

/** Ties an application's client to its instance under `dqlite-node run`. */
function withFencing(host: ClientHost, options: Pick<ConnectOptions, 'servers'>): ClientHost {
  // The client validates the list before it connects. Copy it, because the application may change its options.
  const servers: readonly string[] = Array.isArray(options?.servers) ? [...options.servers] : [];
  return { ...host, defaultEpoch: clusterId => instanceEpochOf(applicationEnv(), servers, clusterId) };
}

interface ReplaceableClient {
  stopKeepingIdle(): void;
}

/** The key of the latest clients on `globalThis`. Module state would be lost, because a bundler reloads this package too. */
const LATEST_CLIENTS_KEY = Symbol.for('dqlite-node.latestClients');

/**
 * A development server evaluates a module again after each edit, and never closes the client that the old version
 * opened. So in development, a new client for a database makes the previous one release its idle connections. That
 * client still works, because two modules may also have connected on purpose.
 */
function releaseHotReloadedClient({ servers, database }: ConnectOptions, client: ReplaceableClient): void {
  if (process.env['NODE_ENV'] !== 'development') return;
  // Use weak references, so that closed clients can be garbage-collected.
  const latest = ((globalThis as { [LATEST_CLIENTS_KEY]?: Map<string, WeakRef<ReplaceableClient>> })[
    LATEST_CLIENTS_KEY
  ] ??= new Map());
  const key = JSON.stringify([servers, database]);
  latest.get(key)?.deref()?.stopKeepingIdle();
  latest.set(key, new WeakRef(client));
}
