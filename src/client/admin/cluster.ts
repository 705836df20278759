/** Inspects and changes cluster membership (wire spec sections 3.1, 3.9 to 3.16). Each call opens a new connection. */

import { hasMachineName, sleep } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { withBigintToJson } from '../../base/lib/json.ts';
import { SQLITE_BUSY, SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { statisticsFilterError } from '../../base/lib/statement-statistics.ts';
import type { StatisticsFilter, StatisticsReport } from '../../base/lib/statement-statistics.ts';
import { witnessLocationError } from '../../base/lib/witness-location.ts';
import type { ArchiveVerification, Server, ServerRole } from '../../protocol/report.ts';
import { clientRole, type WireRequest } from '../../protocol/wire/index.ts';
import { resolvePromptly, resolveServers, type ClientHost } from '../host.ts';
import { Cancellation, raceCancellation } from '../transport/cancellation.ts';
import { expectKind, isDqliteNode, WireConnection, type WireReply, type ReplyOf } from '../transport/connection.ts';
import { ROLES, type LeaderFinder, type LeaderWaitOptions } from '../transport/leader.ts';
import type { CallOptions } from '../types.ts';
import { DumpReader } from './dump.ts';
import { eraseDatabase, type EraseOptions, type Erasure, type ErasureTransport } from './erasure.ts';
import { requestReport } from './requests.ts';
import { parseFrozenDatabases, parsePermissions, parseJsonReply } from './permissions.ts';
import type { ClusterPermissions, Grant } from './permissions.ts';
import { parseQuotas, type Quota } from './quotas.ts';

export interface ClusterSettings extends LeaderWaitOptions {
  readonly connectTimeoutMs: number;
}

export interface BootstrapOptions extends CallOptions {
  /** Called with the reason before each retry. Its `sqliteName` is SQLITE_BUSY while a node restores the archive. */
  readonly onWait?: ((reason: DqliteError) => void) | undefined;
}

export interface MemberOptions extends CallOptions {
  /** The member to ask. The default is the leader. */
  readonly address?: string | undefined;
}

export interface StatisticsOptions extends StatisticsFilter, MemberOptions {}

/** A server's failure domain and weight, which are used to assign roles. */
export interface ServerDescription {
  readonly failureDomain: bigint;
  readonly weight: bigint;
}

/** The name and size of a database. */
export interface DatabaseSummary {
  readonly name: string;
  /** The size, including free pages that VACUUM would remove. */
  readonly bytes: number;
  /** The database's quota, if it has one, and the size that counts against it. */
  readonly quota?: { readonly bytes: number; readonly usedBytes: number };
}

/** One of a database's files: the main file, or the write-ahead log, which may be empty. */
export interface DatabaseFile {
  readonly name: string;
  readonly content: Uint8Array;
}

/** The minimum delay between bootstrap attempts. Jitter is added so that two callers do not collide again. */
const BOOTSTRAP_RETRY_MS = 200;
/** `verifyArchive` polls for up to 5 s while the verifying follower catches up. */
const CATCH_UP_POLL_MS = 100;
const MAX_CATCH_UP_POLLS = 50;

export class Cluster {
  readonly #host: ClientHost;
  readonly #finder: LeaderFinder;
  readonly #settings: ClusterSettings;

  /** @internal */
  constructor(host: ClientHost, finder: LeaderFinder, settings: ClusterSettings) {
    this.#host = host;
    this.#finder = finder;
    this.#settings = settings;
  }

  /** Returns the leader's id and address. Rejects with DqliteError NO_LEADER. */
  async leader(options?: CallOptions): Promise<{ readonly id: bigint; readonly address: string }> {
    const { id, address } = await this.#request(undefined, { kind: 'leader' }, 'server', options);
    return withBigintToJson({ id, address });
  }

  /**
   * Bootstraps a cluster from nodes that were started with the same `join` list. The first server becomes the first
   * member, and the others join it. Resolves with false if the cluster already exists, so every instance can call this
   * at startup, as long as all list the servers in the same order. Retries for up to `acquireTimeoutMs` until all nodes
   * respond, then rejects with a DqliteError that names an unreachable node.
   *
   * Rejects with CONFIGURATION if the archive holds data from any other cluster. With `archive.autoRestore`, it
   * instead waits for the restore without a timeout and resolves with false.
   */
  async bootstrap(options?: BootstrapOptions): Promise<boolean> {
    const { clock, random } = this.#host;
    // Applications call this at every start, so a silent name must not delay it if the cluster exists.
    if (this.#finder.servers.some(server => this.#host.serversAt(server) !== undefined)) {
      const known = await resolvePromptly(this.#host, this.#finder.servers);
      if (await isAnyTrue(known.map(server => this.#belongsToCluster(server, options)))) return false;
    }
    const servers = await resolveServers(this.#host, this.#finder.servers, { mustBeCurrent: true });
    const isFromDns = servers.some(server => !this.#finder.servers.includes(server));
    let endMs = clock.monotonicMs() + this.#settings.acquireTimeoutMs;
    for (;;) {
      if (await isAnyTrue(servers.map(server => this.#belongsToCluster(server, options)))) return false;
      // Reject addresses from DNS: two nodes that each resolved only their own address would bootstrap two separate clusters.
      if (isFromDns)
        throw new DqliteError(
          'USAGE',
          'bootstrap() requires the addresses of all nodes, and DNS may not list all of them yet',
          { hint: 'bootstrap the cluster manually: dqlite-node bootstrap -s host:port' },
        );
      try {
        await this.#withConnection(
          servers[0],
          connection => connection.call({ kind: 'found', isQuestion: 0 }),
          options,
        );
        return true;
      } catch (error) {
        if (!(error instanceof DqliteError) || !['SQLITE', 'CONNECTION'].includes(error.code)) throw error;
        if (error.sqliteCode === SQLITE_CANTOPEN) {
          const [message, hint] = error.message.split('\n');
          throw new DqliteError('CONFIGURATION', message!, { cause: error, hint });
        }
        // Extend the deadline during a restore. If the caller gave up and restarted its process, the restore would start over.
        if (error.sqliteCode === SQLITE_BUSY) endMs = clock.monotonicMs() + this.#settings.acquireTimeoutMs;
        else if (clock.monotonicMs() >= endMs) {
          // The request may have waited for another caller's attempt, which succeeded.
          if (error.code === 'SQLITE' && (await this.#belongsToCluster(servers[0]!, options))) return false;
          throw withBindHint(error);
        }
        options?.onWait?.(withBindHint(error));
        await sleep(clock, BOOTSTRAP_RETRY_MS + (random.uint32() % BOOTSTRAP_RETRY_MS), true);
      }
    }
  }

  /** Whether a server belongs to a cluster. False if it does not respond. */
  async #belongsToCluster(server: string, options: CallOptions | undefined): Promise<boolean> {
    try {
      const send = (connection: WireConnection): Promise<WireReply> =>
        connection.callWithTimeout(this.#host.clock, this.#settings.connectTimeoutMs, { kind: 'cluster', format: 1 });
      const reply = await this.#withConnection(server, send, options);
      return reply.kind === 'servers' && reply.servers.length > 0;
    } catch (error) {
      if (error instanceof DqliteError && ['SQLITE', 'CONNECTION'].includes(error.code)) return false;
      throw error;
    }
  }

  /** Returns all members and their roles, as reported by the leader. `JSON.stringify` writes the ids as strings. */
  async servers(options?: CallOptions): Promise<Server[]> {
    const reply = await this.#request(undefined, { kind: 'cluster', format: 1 }, 'servers', options);
    return reply.servers.map(({ id, address, role }) =>
      withBigintToJson({ id, address, role: ROLES[role] ?? 'spare' }),
    );
  }

  /** Adds a member, as a spare by default. If the requested role cannot be assigned, it remains a spare. */
  async add(
    { id, address, role = 'spare' }: { readonly id: bigint; readonly address: string; readonly role?: ServerRole },
    options?: CallOptions,
  ): Promise<void> {
    await this.#request(undefined, { kind: 'add', id, address }, 'empty', options);
    if (role === 'spare') return;
    try {
      await this.assign(id, role, options);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      const { code, message, hint, sqliteCode } = error;
      throw new DqliteError(code, `${address} was added as a spare, but is not a ${role} yet: ${message}`, {
        hint,
        cause: error,
        sqliteCode,
      });
    }
  }

  /** Changes a member's role. A new voter must catch up first, which can take a long time. */
  async assign(id: bigint, role: ServerRole, options?: CallOptions): Promise<void> {
    if (!ROLES.includes(role))
      throw new DqliteError('USAGE', `role must be one of ${ROLES.join(', ')}, not ${role as string}`);
    await this.#request(undefined, { kind: 'assign', id, role: clientRole[role] }, 'empty', options);
  }

  async remove(id: bigint, options?: CallOptions): Promise<void> {
    await this.#request(undefined, { kind: 'remove', id }, 'empty', options);
  }

  /** Transfers leadership to a voter. Without `id` the leader chooses one. */
  async transfer(id: bigint = 0n, options?: CallOptions): Promise<void> {
    await this.#request(undefined, { kind: 'transfer', id }, 'empty', options);
    this.#finder.forgetLeader();
  }

  /**
   * Sets or moves the witness of two voters (docs/guides/two-machines.md): `s3://bucket/path`, or the absolute path of a shared
   * directory. Undefined removes the witness. Rejects unless all voters and standbys see the same store, and the store supports
   * exclusive creation of objects.
   */
  async setWitness(location: string | undefined, options?: CallOptions): Promise<void> {
    const invalid = location === undefined ? undefined : witnessLocationError(location);
    if (invalid !== undefined) throw new DqliteError('USAGE', invalid);
    await this.#requestJson({ kind: 'witness', location: location ?? '' }, 'does not support a witness', options);
  }

  /** Returns a server's failure domain and weight. Defaults to the leader. */
  async describe(address?: string, options?: CallOptions): Promise<ServerDescription> {
    const { failureDomain, weight } = await this.#request(
      address,
      { kind: 'describe', format: 0 },
      'metadata',
      options,
    );
    return withBigintToJson({ failureDomain, weight });
  }

  /** Sets a server's weight until its next restart. */
  async weight(weight: bigint, address?: string, options?: CallOptions): Promise<void> {
    await this.#withConnection(address, connection => connection.call({ kind: 'weight', weight }), options);
  }

  /** Lists the databases that this client may read, sorted by name. */
  async databases(options?: CallOptions): Promise<DatabaseSummary[]> {
    const json = await this.#requestJson({ kind: 'databases' }, 'cannot list its databases', options);
    return parseJsonReply(json, 'databases', (all: DatabaseSummary[]) =>
      all.toSorted((a, b) => (a.name < b.name ? -1 : 1)),
    );
  }

  /** Returns totals per normalized statement, in the databases this client may read. Each node counts what it has run since it started. */
  async statementStatistics(options: StatisticsOptions = {}): Promise<StatisticsReport> {
    const { database, match, id, sort, limit, explain } = options;
    const filter = { database, match, id, sort, limit, explain };
    const error = statisticsFilterError(filter);
    if (error !== undefined) throw new DqliteError('USAGE', error);
    return JSON.parse(await this.#requestStatistics(filter, options)) as StatisticsReport;
  }

  /** Sets a node's statement statistics to zero, for all databases. Requires `admin`. */
  async resetStatementStatistics(options: MemberOptions = {}): Promise<void> {
    await this.#requestStatistics({ reset: true }, options);
  }

  #requestStatistics(body: object, options: MemberOptions): Promise<string> {
    const request = { kind: 'statistics', json: JSON.stringify(body) } as const;
    return this.#requestJson(request, 'has no statement statistics', options, options.address);
  }

  /** Returns the SQLite files of a database. They come from the leader unless `address` is given. */
  async dump(database: string, address?: string, options?: CallOptions): Promise<DatabaseFile[]> {
    return this.#withConnection(address, connection => readDumpFiles(connection, database), options);
  }

  /**
   * Verifies the archive against a server's databases, which can take minutes. By default a follower does this, to keep
   * the load off the leader. The follower first catches up with the latest commit.
   */
  async verifyArchive(address?: string, options?: CallOptions): Promise<ArchiveVerification> {
    const verifier = address ?? (await this.#followerOrLeader(options));
    // Wait for the follower to catch up, because it learns of the latest commit only with the leader's next message.
    const latest = address === undefined ? await this.#appliedIndex(undefined, options) : 0;
    for (let polls = 0; polls < MAX_CATCH_UP_POLLS && latest > 0; polls++) {
      if ((await this.#appliedIndex(verifier, options)) >= latest) break;
      await sleep(this.#host.clock, CATCH_UP_POLL_MS, true);
    }
    const result = await this.#verifyArchiveOn(verifier, options);
    // The request may have joined a running verification of an earlier entry. If so, verify again.
    return result.entry < latest && result.defect === undefined ? this.#verifyArchiveOn(verifier, options) : result;
  }

  async #verifyArchiveOn(address: string, options: CallOptions | undefined): Promise<ArchiveVerification> {
    const { json } = await this.#request(address, { kind: 'prove' }, 'report', options);
    return JSON.parse(json) as ArchiveVerification;
  }

  /** Returns a server's last applied log index, or 0 for C dqlite. */
  async #appliedIndex(address: string | undefined, options: CallOptions | undefined): Promise<number> {
    const json = await this.#withConnection(address, requestReport, options);
    return json === undefined ? 0 : (JSON.parse(json) as { metrics: { appliedIndex: number } }).metrics.appliedIndex;
  }

  async #followerOrLeader(options: CallOptions | undefined): Promise<string> {
    const [leader, servers] = [await this.leader(options), await this.servers(options)];
    const follower = servers.find(({ id, role }) => role !== 'spare' && id !== leader.id);
    return follower?.address ?? leader.address;
  }

  /** Returns the permissions of all clients. This method, `grant`, `revoke` and `enforcePermissions` require `admin`. */
  permissions(options?: CallOptions): Promise<ClusterPermissions> {
    return this.#requestPermissions(undefined, options);
  }

  /**
   * Grants a permission, replacing the client's previous one for the same scope (one database, or all). A new grant to a key or
   * token limits that client to its grants, even if permissions are off.
   */
  async grant({ client, name, database, right }: Grant, options?: CallOptions): Promise<ClusterPermissions> {
    if (database === '')
      throw new DqliteError('USAGE', 'the database name is empty: omit it to grant the permission on all databases');
    return this.#requestPermissions({ kind: 'grant', client, name, database, right }, options);
  }

  /** Revokes a client's permission for a database, or all of them if none is given. Rolls back the open transactions that need it. */
  async revoke(
    { client, database }: { readonly client: string; readonly database?: string | undefined },
    options?: CallOptions,
  ): Promise<ClusterPermissions> {
    return this.#requestPermissions({ kind: 'revoke', client, database }, options);
  }

  /** Restores the grants of a deleted database after an undo to `entry`. Resolves with whether none stays suspended. @internal */
  async restoreGrants(database: string, entry: number): Promise<boolean> {
    const change = { kind: 'restoreGrants', database, entry };
    const json = await this.#requestSettings(change, 'does not support permissions', undefined);
    return parseJsonReply(json, 'grants', ({ isComplete }: { isComplete: boolean }) => isComplete);
  }

  /** Turns permission checks on or off for all clients. Nodes and holders of the cluster secret always have full access. */
  enforcePermissions(isOn: boolean, options?: CallOptions): Promise<ClusterPermissions> {
    return this.#requestPermissions({ kind: 'enforce', isOn }, options);
  }

  /**
   * Makes a database reject all writes with SQLITE_READONLY_FROZEN, and rolls back its open write transactions. When
   * this resolves, the database has every write that was or will be acknowledged. Call it again if it rejects. This
   * method, `unfreeze`, `deleteFrozen` and `frozen` require `admin`.
   */
  async freeze(database: string, options?: CallOptions): Promise<void> {
    await this.#requestFreezeChange({ kind: 'freeze', frozen: database }, options);
  }

  /** Makes a database accept writes again. Does nothing if it is not frozen. */
  async unfreeze(database: string, options?: CallOptions): Promise<void> {
    await this.#requestFreezeChange({ kind: 'unfreeze', frozen: database }, options);
  }

  /** Deletes a frozen database. Its name stays frozen, so no client can create it again. */
  async deleteFrozen(database: string, options?: CallOptions): Promise<void> {
    await this.#requestFreezeChange({ kind: 'deleteFrozen', frozen: database }, options);
  }

  /** Returns the names of the frozen databases, including deleted ones, sorted. */
  frozen(options?: CallOptions): Promise<string[]> {
    return this.#requestFreezeChange(undefined, options);
  }

  /**
   * Limits the size of each database that matches `pattern`, including later ones. Writes that need more space fail with
   * SQLITE_FULL. If several patterns match, the most specific applies. This method, `removeQuota` and `quotas` require `admin`.
   */
  async setQuota(pattern: string, bytes: number, options?: CallOptions): Promise<void> {
    await this.#requestQuotas({ kind: 'setQuota', pattern, bytes }, options);
  }

  /** Removes the quota that was set with exactly this pattern, if any. */
  async removeQuota(pattern: string, options?: CallOptions): Promise<void> {
    await this.#requestQuotas({ kind: 'removeQuota', pattern }, options);
  }

  /** Returns the quotas, sorted by pattern. `databases` returns the usage. */
  quotas(options?: CallOptions): Promise<Quota[]> {
    return this.#requestQuotas(undefined, options);
  }

  /**
   * Deletes a database, revokes the grants on its name, and closes its history to all but administrators. Resolves when the members
   * that it reaches have removed the data from their files (docs/guides/tenants.md). It also erases a database that is already
   * deleted. Requires `admin`.
   */
  erase(database: string, options: EraseOptions = {}): Promise<Erasure> {
    const transport: ErasureTransport = {
      clock: this.#host.clock,
      requestChange: (change, call) => this.#requestJson({ kind: 'rights', change }, 'cannot erase databases', call),
      requestReport: (address, call) => this.#withConnection(address, requestReport, call),
      databases: call => this.databases(call),
      servers: call => this.servers(call),
    };
    return eraseDatabase(transport, database, options);
  }

  async #requestFreezeChange(change: object | undefined, options: CallOptions | undefined): Promise<string[]> {
    return parseFrozenDatabases(await this.#requestSettings(change, 'cannot freeze databases', options));
  }

  async #requestQuotas(change: object | undefined, options: CallOptions | undefined): Promise<Quota[]> {
    return parseQuotas(await this.#requestSettings(change, 'does not support quotas', options));
  }

  async #requestPermissions(change: object | undefined, options: CallOptions | undefined): Promise<ClusterPermissions> {
    return parsePermissions(await this.#requestSettings(change, 'does not support permissions', options));
  }

  /** Sends RIGHTS, which applies `change`, if any, and returns the permissions, frozen databases and quotas. */
  #requestSettings(
    change: object | undefined,
    unsupportedText: string,
    options: CallOptions | undefined,
  ): Promise<string> {
    const text = change === undefined ? '' : JSON.stringify(change);
    return this.#requestJson({ kind: 'rights', change: text }, unsupportedText, options);
  }

  /** Sends a request that only dqlite-node supports. `unsupportedText` completes the error message for other servers. */
  #requestJson(
    request: WireRequest,
    unsupportedText: string,
    options: CallOptions | undefined,
    address?: string,
  ): Promise<string> {
    const send = async (connection: WireConnection): Promise<string> => {
      if (await isDqliteNode(connection)) return expectKind('report', await connection.call(request)).json;
      throw new DqliteError('UNSUPPORTED', `${address ?? 'the leader'} ${unsupportedText}: it runs C dqlite`, {
        hint: 'upgrade all members to dqlite-node',
      });
    };
    return this.#withConnection(address, send, options);
  }

  /** Sends one request and checks the kind of its response. */
  async #request<Kind extends WireReply['kind']>(
    address: string | undefined,
    request: WireRequest,
    kind: Kind,
    options: CallOptions | undefined,
  ): Promise<ReplyOf<Kind>> {
    return expectKind(kind, await this.#withConnection(address, connection => connection.call(request), options));
  }

  /**
   * Runs `work` on a new connection to `address` (default: the leader). Waits up to `acquireTimeoutMs` for a leader.
   * Rejects as soon as the call is canceled or times out, even during the search for a leader.
   */
  async #withConnection<T>(
    address: string | undefined,
    work: (connection: WireConnection) => Promise<T>,
    { signal, timeoutMs = 0 }: CallOptions = {},
  ): Promise<T> {
    const { clock, net } = this.#host;
    const cancellation = Cancellation.of(clock, signal, timeoutMs);
    const isCancelled = (): boolean => cancellation?.error !== undefined;
    const attempt = async (): Promise<T> => {
      const connection =
        address === undefined
          ? await this.#finder.connect()
          : await WireConnection.open(net, address, this.#settings.connectTimeoutMs);
      // Canceling the call closes the connection, immediately if the call is already canceled.
      if (cancellation !== undefined) cancellation.handler = error => connection.close(error);
      try {
        return await work(connection);
      } finally {
        connection.close();
      }
    };
    try {
      const running =
        address === undefined ? this.#finder.retryUntilLeader(this.#settings, attempt, isCancelled) : attempt();
      return await raceCancellation(running, cancellation);
    } finally {
      cancellation?.end();
    }
  }
}

/** Resolves with true as soon as one result is true, or with false if none is. */
function isAnyTrue(results: readonly Promise<boolean>[]): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const each = results.map(reply => reply.then(isTrue => isTrue && resolve(true)));
    Promise.all(each).then(() => resolve(false), reject);
  });
}

/** Reads the files into memory without extra copies. */
async function readDumpFiles(connection: WireConnection, database: string): Promise<DatabaseFile[]> {
  const dump = await DumpReader.begin(connection, database);
  const files: DatabaseFile[] = [];
  for (let file = await dump.nextFile(); file !== undefined; file = await dump.nextFile()) {
    const content = new Uint8Array(file.size);
    for (let offset = 0; offset < content.length;) {
      const bytes = await dump.read(content.length - offset);
      content.set(bytes, offset);
      offset += bytes.length;
    }
    files.push({ name: file.name, content });
  }
  return files;
}

const LIST_TIMEOUT_MS = 2000;
const MAX_LISTED_NAMES = 10;

/**
 * Checks that a database exists, because a server would create a misspelled one on the first write. Returns an error that lists
 * the cluster's databases, or undefined if the database exists or the list is unavailable.
 */
export async function checkDatabaseExists(cluster: Cluster, database: string): Promise<DqliteError | undefined> {
  let names: readonly string[];
  try {
    names = (await cluster.databases({ timeoutMs: LIST_TIMEOUT_MS })).map(({ name }) => name);
  } catch {
    // C dqlite cannot list its databases.
    return undefined;
  }
  if (names.includes(database)) return undefined;
  const more = names.length > MAX_LISTED_NAMES ? `, and ${names.length - MAX_LISTED_NAMES} more` : '';
  return new DqliteError('CONFIGURATION', `the cluster has no database "${database}"`, {
    hint:
      names.length === 0
        ? 'no database has been created yet'
        : `its databases are ${names.slice(0, MAX_LISTED_NAMES).join(', ')}${more}`,
  });
}

/** Explains a refused connection to a host name. It parses the message, because a node relays its own refusals as text. */
function withBindHint(error: DqliteError): DqliteError {
  const { code, message, sqliteCode, committed, cause } = error;
  const address = /cannot connect to (\S+): .*ECONNREFUSED/.exec(message)?.[1];
  if (error.hint !== undefined || address === undefined || !hasMachineName(address)) return error;
  const hint =
    `if ${address} is running, its own machine may resolve that name to a loopback address, as Debian and Ubuntu do: ` +
    'start that node with --bind (the bind option) set to 0.0.0.0:PORT to listen on all interfaces, or correct its /etc/hosts';
  return new DqliteError(code, message, { sqliteCode, committed, cause, hint });
}
