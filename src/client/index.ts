/// <reference lib="esnext.disposable" preserve="true" />
/**
 * The client: `connect({ servers, database })`. Works with every dqlite server. Loads neither WebAssembly nor raft.
 *
 *     await using db = await connect({ servers: ['127.0.0.1:9001'], database: 'app.db' });
 *     const users = await db.sql<{ id: number; name: string }>`SELECT id, name FROM user WHERE id > ${10}`;
 */

import { hostOfClient, nodeHost, type Dial, type Protection } from '../host/index.ts';
import { Client } from './client.ts';
import { Cluster } from './admin/cluster.ts';
import { clientChannels } from './tracing/events.ts';
import { LeaderFinder } from './transport/leader.ts';
import { checkServers } from './options.ts';
import type { ConnectOptions } from './types.ts';

export type { ByteStream, CertificateFiles, Dial, KeyPair, Protection } from '../host/index.ts';
export type {
  LockOptions,
  MigrateOptions,
  MigrationState,
  MigrationStatus,
  MigrationStatusOptions,
  OnceOptions,
  OnceResult,
} from '../coordination/index.ts';
export { DqliteError, type ErrorCode } from '../lib/errors.ts';
export { Client } from './client.ts';
export {
  Cluster,
  type ArchiveProof,
  type DatabaseFile,
  type DatabaseSummary,
  type FoundOptions,
  type ServerDescription,
} from './admin/cluster.ts';
export type { ConnectEvent, FailoverEvent, QueryEvent, RetryEvent, TransactionEvent } from './tracing/events.ts';
export type { QueryTag } from './query/executor.ts';
export { Fragment, sql, type SqlBuilder, type SqlHelpers, type TemplateValue } from './values/fragment.ts';
export type { PoolState } from './pool/pool.ts';
export { Query } from './query/query.ts';
export { real, type Real } from './values/real.ts';
export { Reserved } from './pool/reserved.ts';
export type { ClusterRights, Grant, Right } from './admin/rights.ts';
export { Statement } from './query/statement.ts';
export type { Trace } from './tracing/trace.ts';
export { Transaction } from './transactions/transaction.ts';
export type {
  BatchStatement,
  Blobs,
  CallOptions,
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
  RowOptions,
  Server,
  ServerRole,
  TransactionOptions,
  Value,
} from './types.ts';

/**
 * Finds the leader and opens a database there. The first write creates it. Close the client when it is not needed any
 * more: its connections keep the process running.
 *
 * Rejects with DqliteError USAGE for wrong options, NO_LEADER (the message lists every server's answer) if no leader is
 * found within `acquireTimeoutMs`, SQLITE if the server does not open the database.
 */
export async function connect(options: ConnectOptions): Promise<Client> {
  return Client.connect(options, hostOfClient(nodeHost(), options));
}

/** Shows and changes the members of a cluster, without opening a database. Keeps no connection open. */
export function administer({
  servers,
  connectTimeoutMs = 5000,
  acquireTimeoutMs = 10_000,
  ...protection
}: Protection & {
  readonly servers: readonly string[];
  /** As for `connect`. */
  readonly dial?: Dial | undefined;
  /** Time limit for connecting to one server. */
  readonly connectTimeoutMs?: number;
  /** How long to look for a leader. */
  readonly acquireTimeoutMs?: number;
}): Cluster {
  const addresses = checkServers(servers, protection.dial === undefined);
  const host = hostOfClient(nodeHost(), protection);
  const finder = new LeaderFinder(host, addresses, connectTimeoutMs, clientChannels());
  return new Cluster(host, finder, { connectTimeoutMs, acquireTimeoutMs });
}
