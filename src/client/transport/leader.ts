/**
 * Finds the leader (wire spec section 7.2). It asks the last known leader first, then all servers in parallel, and
 * follows their redirects. A leader is recognized by its behavior rather than its address, because behind a published
 * port or a tunnel, clients dial a different address from the one in the cluster configuration.
 */

import { sleep, waitAtMost } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { currentEntryPoint } from '../../base/lib/setting-names.ts';
import { SQLITE_BUSY, SQLITE_NOTFOUND } from '../../base/lib/sqlite-codes.ts';
import type { Server, ServerRole } from '../../protocol/report.ts';
import { EXTENSION_ID, feature, ParameterTuple } from '../../protocol/wire/index.ts';
import type { ClientHost } from '../host.ts';
import { eventChannels } from '../tracing/events.ts';
import { WireConnection } from './connection.ts';
import { EventLoopMonitor } from './event-loop.ts';

/** How long to wait for the last known leader before also asking the other servers. */
export const LAST_LEADER_HEAD_START_MS = 250;

/** The maximum number of member addresses that the client remembers. */
const MAX_KNOWN_MEMBERS = 100;

/** Delays between attempts. A planned leadership transfer takes tens of milliseconds, so the first ones are short. */
const BACKOFF = { firstMs: 5, maxMs: 100 };
const POLL_BACKOFF = { firstMs: 10, maxMs: 250, growth: 1.5 };
/** The maximum number of redirects, in case a server keeps reporting new addresses. An election needs only one. */
const MAX_REDIRECTS = 10;
/** The search stops adding addresses from member lists once it has this many. */
const MAX_SERVERS = 50;

/** A server's response. `leader` is empty if it knows of no leader. `connection` is set if it is the leader. */
export interface LeaderReply {
  readonly leader: string;
  /** Whether the server has not joined a cluster yet. */
  readonly isNew?: boolean;
  readonly isDiskFull?: boolean;
  /** The other servers to ask, if this one names no leader. */
  readonly members?: readonly string[] | undefined;
  readonly clusterId?: string | undefined;
  readonly connection?: WireConnection;
}

/** The latest response from each address, or undefined while the first is pending. */
type LeaderReplies = ReadonlyMap<string, LeaderReply | Error | undefined>;

export interface LeaderWaitOptions {
  /** How long to look for a leader. */
  readonly acquireTimeoutMs: number;
  /** Whether to give up immediately if no server responds. */
  readonly failsIfAllUnreachable?: boolean;
}

/** Finds the server that a pool connects to. */
export interface ServerFinder {
  /** The server's address, if known. */
  readonly leader: string | undefined;
  /** Returns a connection to the server. Rejects with DqliteError. */
  connect(): Promise<WireConnection>;
  /** Like `connect`, but asks all servers for the leader even if it is already known. */
  search(): Promise<WireConnection>;
  isLeader(connection: WireConnection): boolean;
  /** Whether the server is still usable, given the leader that it reports. */
  isStillLeader(connection: WireConnection, leader: string): boolean;
  /** Returns the time of the last failed attempt to connect to a server, or -Infinity. */
  lastUnreachableMs(address: string): number;
  /** Forgets the connection's server as the leader. Call this when it has lost leadership or is down. */
  forget(connection: WireConnection): void;
  /** Asks the leader for the cluster's members, unless the last such request was less than `maxAgeMs` ago. */
  refreshMembers(connection: WireConnection, maxAgeMs: number): void;
}

interface Leader {
  /** The address that was dialed. */
  readonly address: string;
  readonly memberAddress: string;
}

/** The cause of the error for a server that does not belong to the client's cluster. */
class ForeignCluster extends Error {
  readonly clusterId: string;

  constructor(clusterId: string) {
    super(`the server reports cluster ${clusterId}`);
    this.clusterId = clusterId;
  }
}

/** A server at its connection limit may still lead. Forgetting it would make the pool close its working connections. */
const failureKindOf = (error: unknown): 'atLimit' | 'failed' =>
  error instanceof DqliteError && error.sqliteCode === SQLITE_BUSY ? 'atLimit' : 'failed';

/** Whether a connection attempt has failed at a node's connection limit. */
export const isAtConnectionLimit = (error: unknown): boolean =>
  error instanceof DqliteError && [error, error.cause].map(failureKindOf).includes('atLimit');

/** A function reads the addresses on first use, and throws DqliteError while they are not configured. */
export type ServerList = readonly string[] | (() => readonly string[]);

export class LeaderFinder implements ServerFinder {
  readonly #servers: ServerList;
  readonly #host: ClientHost;
  readonly #timeoutMs: number;
  /** The addresses of the members, as the leader returned them. */
  #knownMembers: readonly string[] = [];
  #membersRequestedMs = -Infinity;
  #leader: Leader | undefined = undefined;
  /** The id of the cluster that the client has been using. Leaders of other clusters are rejected. */
  clusterId: string | undefined;
  /** The leader that was found last, even after `forget`. */
  #previousLeader: Leader | undefined = undefined;
  #runningSearch: Promise<WireConnection> | undefined = undefined;
  /** Whether any server responded to the last search. If so, an election may be in progress, so a retry may succeed. */
  #hasAnyResponded = false;
  /** The time of the last failed connection attempt for each address. */
  readonly #lastUnreachableMs = new Map<string, number>();

  /** With `clusterId`, only that cluster's leader is accepted. */
  constructor(host: ClientHost, servers: ServerList, timeoutMs: number, clusterId?: string) {
    this.clusterId = clusterId ?? host.clusterId;
    this.#host = host;
    this.#servers = servers;
    this.#timeoutMs = timeoutMs;
  }

  /** The configured addresses. */
  get servers(): readonly string[] {
    return typeof this.#servers === 'function' ? this.#servers() : this.#servers;
  }

  /** The address at which the leader was reached, if one is known. */
  get leader(): string | undefined {
    return this.#leader?.address;
  }

  /** The addresses of the members that the client has learned of. */
  get members(): readonly string[] {
    return this.#leader === undefined ? this.#knownMembers : [...this.#knownMembers, this.#leader.address];
  }

  /** Returns whether this is the last known leader. */
  isLeader({ memberAddress }: Leader): boolean {
    return this.#leader?.memberAddress === memberAddress;
  }

  /** Returns whether the server still reports itself as the leader. */
  isStillLeader({ memberAddress }: Leader, leader: string): boolean {
    return leader === memberAddress;
  }

  forget(server: Leader): void {
    if (this.isLeader(server)) this.#leader = undefined;
  }

  /** Forgets the known leader, whichever it is. Call this after a leadership transfer. */
  forgetLeader(): void {
    this.#leader = undefined;
  }

  /**
   * Refreshes the member list, so that the client can find a server even if all configured ones are down. Does nothing
   * if the list is less than `maxAgeMs` old. The caller can keep using the connection in the meantime.
   */
  refreshMembers(connection: WireConnection, maxAgeMs = 0): void {
    const nowMs = this.#host.clock.monotonicMs();
    if (nowMs - this.#membersRequestedMs < maxAgeMs || !this.isLeader(connection)) return;
    this.#membersRequestedMs = nowMs;
    connection.call({ kind: 'cluster', format: 1 }).then(
      reply => {
        if (reply.kind !== 'servers') return;
        this.#knownMembers = reply.servers.slice(0, MAX_KNOWN_MEMBERS).map(server => server.address);
      },
      () => (this.#membersRequestedMs = -Infinity),
    );
  }

  /** Returns a connection to the leader. Rejects with DqliteError NO_LEADER, which lists each server's response. */
  async connect(): Promise<WireConnection> {
    const leader = this.#leader;
    let pending: Promise<LeaderReply> | undefined;
    if (leader !== undefined) {
      const request = this.#askForLeader(leader.address);
      // Ignore errors: the search that follows asks this server again and reports its response.
      const reply = await waitAtMost(this.#host.clock, LAST_LEADER_HEAD_START_MS, request, false).catch(failureKindOf);
      if (reply === undefined) pending = request;
      else if (typeof reply === 'object' && reply.connection !== undefined) {
        // Adopt the cluster id if none is known yet: a C dqlite cluster gets one only when all its servers are upgraded.
        this.clusterId ??= reply.connection.clusterId;
        return reply.connection;
      }
      if (reply !== 'atLimit') this.forget(leader);
    }
    if (this.#runningSearch !== undefined) {
      // Wait for the running search. Its connection belongs to the caller that started it, so open another one here. If
      // that fails, for example at the server's connection limit, the search below reports the error as NO_LEADER.
      discardResponse(pending);
      pending = undefined;
      const searched = await this.#runningSearch;
      const reply = await this.#askForLeader(searched.address).catch(failureKindOf);
      if (typeof reply === 'object' && reply.connection !== undefined) return reply.connection;
      if (reply !== 'atLimit') this.forget(searched);
    }
    try {
      return await this.search(address => {
        // Reuse the pending request to the last known leader instead of asking it again.
        const request = address === leader?.address ? pending : undefined;
        if (request === undefined) return this.#askForLeader(address);
        pending = undefined;
        return request;
      });
    } finally {
      discardResponse(pending); // the search did not need this answer
    }
  }

  /** Retries `attempt` for up to `acquireTimeoutMs` while there is no leader. Rejects with the last error. */
  async retryUntilLeader<T>(
    { acquireTimeoutMs, failsIfAllUnreachable = false }: LeaderWaitOptions,
    attempt: () => Promise<T>,
    isCancelled?: () => boolean,
  ): Promise<T> {
    const { clock } = this.#host;
    const endMs = clock.monotonicMs() + acquireTimeoutMs;
    const eventLoop = new EventLoopMonitor(clock).watch();
    try {
      for (let retries = 0; ; retries++) {
        try {
          return await attempt();
        } catch (error) {
          if (!(error instanceof DqliteError) || error.clusterChanged === true) throw error;
          const isRetryable =
            error.code === 'NOT_LEADER' ||
            (error.code === 'NO_LEADER' && (this.#hasAnyResponded || !failsIfAllUnreachable));
          if (!isRetryable || clock.monotonicMs() > endMs || isCancelled?.() === true)
            throw error.code === 'NO_LEADER' ? eventLoop.explain(error) : error;
          await sleep(clock, backoffDelayMs(BACKOFF, retries), true);
        }
      }
    } finally {
      eventLoop.end();
    }
  }

  /** Asks all servers for the leader, and resolves with a connection to it. Rejects like `connect`. */
  async search(ask = (address: string): Promise<LeaderReply> => this.#askForLeader(address)): Promise<WireConnection> {
    this.#host.loadCredentials?.();
    this.#hasAnyResponded = false;
    const { clock, serversAt } = this.#host;
    const search = searchLeader(clock, this.servers, ask, serversAt, this.#knownMembers);
    this.#runningSearch = search;
    try {
      const connection = await search;
      // Check again, because a concurrent search may have set `clusterId` to another cluster's id.
      this.checkCluster(connection);
      this.#setLeader(connection);
      return connection;
    } finally {
      if (this.#runningSearch === search) this.#runningSearch = undefined;
    }
  }

  /** Asks all servers, and rejects with DqliteError NO_LEADER only if another cluster has replaced the client's. */
  async checkClusterUnchanged(): Promise<void> {
    try {
      (await this.search()).close();
    } catch (error) {
      if (!(error instanceof DqliteError) || error.clusterChanged === true) throw error;
    }
  }

  lastUnreachableMs(address: string): number {
    return this.#lastUnreachableMs.get(address) ?? -Infinity;
  }

  async #dial(address: string): Promise<WireConnection> {
    try {
      return await WireConnection.open(this.#host.net, address, this.#timeoutMs);
    } catch (error) {
      this.#lastUnreachableMs.set(address, this.#host.clock.monotonicMs());
      throw error;
    }
  }

  /** Connects to a server and asks for the leader. The connection stays open only if this server is the leader. */
  async #askForLeader(address: string): Promise<LeaderReply> {
    const connection = await this.#dial(address);
    const timer = connection.closeAfter(this.#host.clock, this.#timeoutMs);
    try {
      const [reportedLeader, clusterId] = await Promise.all([
        requestLeaderAddress(connection),
        fetchClusterId(connection),
      ]);
      connection.clusterId = clusterId;
      this.checkCluster(connection);
      let leader = reportedLeader;
      this.#hasAnyResponded = true;
      let isLeader = leader === address;
      if (!isLeader && leader !== '' && (await probeLeadership(connection))) {
        // Ask again: if this server was only just elected, its first response named the previous leader.
        leader = await requestLeaderAddress(connection);
        isLeader = leader !== '';
      }
      if (isLeader) {
        connection.memberAddress = leader;
        return { leader, clusterId, connection };
      }
      // If the server names no leader, ask for its members: standbys and spares never name one, as in C dqlite.
      const members = leader === '' ? await tryRequestMembers(connection) : undefined;
      connection.close();
      const { isDiskFull } = connection;
      return {
        leader,
        clusterId,
        isDiskFull,
        isNew: members?.length === 0,
        members: members && membersToAsk(connection, members),
      };
    } catch (error) {
      connection.close();
      throw error;
    } finally {
      timer.cancel();
    }
  }

  /** Closes the connection and throws DqliteError CONFIGURATION if the server belongs to a different cluster. */
  checkCluster(connection: WireConnection): void {
    const error = this.#foreignClusterError(connection);
    if (error === undefined) return;
    connection.close();
    throw error;
  }

  /**
   * Binds the client to the cluster of a server that serves it. Returns an error if the client belongs to a different cluster.
   * A server that has only responded must not decide this, because it may be a stray one.
   */
  adoptCluster(connection: WireConnection): DqliteError | undefined {
    this.clusterId ??= connection.clusterId;
    return this.#foreignClusterError(connection);
  }

  #foreignClusterError({ clusterId }: WireConnection): DqliteError | undefined {
    if (clusterId === undefined || this.clusterId === undefined || clusterId === this.clusterId) return undefined;
    return new DqliteError(
      'CONFIGURATION',
      `belongs to cluster ${clusterId}, but this client has been using cluster ${this.clusterId}`,
      {
        cause: new ForeignCluster(clusterId),
        hint: 'make sure that all listed servers belong to the same cluster. If the cluster was replaced on purpose, restart the client',
      },
    );
  }

  #setLeader(connection: WireConnection): void {
    const { address, memberAddress } = connection;
    this.clusterId ??= connection.clusterId;
    const previous = this.#previousLeader;
    this.#leader = this.#previousLeader = { address, memberAddress };
    if (previous !== undefined && previous.memberAddress !== memberAddress && eventChannels.failover.hasSubscribers) {
      eventChannels.failover.publish({ from: previous.address, to: address });
    }
    this.refreshMembers(connection);
  }
}

/**
 * Asks all servers in parallel and follows their redirects and member lists until it finds the leader. The search
 * fails once every server has responded or proved unreachable. Until then it keeps polling the responsive servers, so
 * that a hung server cannot hide a newly elected leader.
 * Rejects with DqliteError NO_LEADER, which lists each server's last response.
 */
export function searchLeader(
  clock: Clock,
  servers: readonly string[],
  ask: (address: string) => Promise<LeaderReply>,
  serversAt: ClientHost['serversAt'] = () => undefined,
  knownMembers: readonly string[] = [],
): Promise<WireConnection> {
  return new Promise((resolve, reject) => {
    const replies = new Map<string, LeaderReply | Error | undefined>();
    const pending = new Set<string>();
    /** The addresses behind each of `servers`. */
    const configured = new Map<string, readonly string[]>(servers.map(server => [server, [server]]));
    let redirects = 0;
    let isDone = false;

    /** Polls one server. If the address came from a member list, `listedBy` is that cluster's id, which the server must match. */
    const poll = async (address: string, listedBy?: string): Promise<void> => {
      replies.set(address, undefined);
      pending.add(address);
      for (let attempt = 0; !isDone; attempt++) {
        const reply = await ask(address)
          .then(reply => checkClusterId(reply, listedBy))
          .catch((error: unknown) => (error instanceof Error ? error : new Error(String(error))));
        replies.set(address, reply);
        if (!(reply instanceof Error)) {
          const { leader, connection, clusterId, members = [] } = reply;
          if (connection !== undefined) {
            if (isDone) return connection.close();
            isDone = true;
            return resolve(connection);
          }
          if (leader !== '' && !replies.has(leader) && ++redirects <= MAX_REDIRECTS) void poll(leader);
          for (const member of members)
            if (!isDone && !replies.has(member) && replies.size < MAX_SERVERS) void poll(member, clusterId);
        }
        pending.delete(address);
        if (pending.size === 0 && !isDone) {
          isDone = true;
          reject(clusterChangedError(replies, new Set([...configured.values()].flat())) ?? noLeaderError(replies));
        }
        if (!isDone) await sleep(clock, backoffDelayMs(POLL_BACKOFF, attempt), true);
      }
    };

    /** Polls every address of a DNS name. The search cannot fail while the name is being resolved. */
    const pollAll = async (name: string, resolving: Promise<readonly string[]>): Promise<void> => {
      pending.add(name);
      const addresses = await resolving;
      if (configured.has(name)) configured.set(name, distinctServers(name, addresses));
      for (const address of addresses) if (!replies.has(address)) void poll(address);
      if (!replies.has(name)) pending.delete(name);
    };

    for (const address of new Set([...servers, ...knownMembers])) {
      const resolving = serversAt(address);
      if (resolving === undefined) void poll(address);
      else void pollAll(address, resolving);
    }
  });
}

/** A name with several IP addresses reaches one of them, whose server must not count twice. */
function distinctServers(name: string, addresses: readonly string[]): readonly string[] {
  return addresses.length > 1 ? addresses.filter(address => address !== name) : addresses;
}

function checkClusterId(reply: LeaderReply, expected: string | undefined): LeaderReply {
  const { clusterId, connection } = reply;
  if (expected === undefined || clusterId === undefined || clusterId === expected) return reply;
  connection?.close();
  throw new DqliteError('CONFIGURATION', `belongs to cluster ${clusterId}, but is listed as a member of ${expected}`);
}

/**
 * Returns an error if no member of the client's cluster has responded, and one other cluster has most of the configured addresses.
 * A stray server during an outage is not enough: the application would restart, and then write to that server's cluster.
 */
function clusterChangedError(replies: LeaderReplies, configured: ReadonlySet<string>): DqliteError | undefined {
  if ([...replies.values()].some(reply => !(reply instanceof Error) && reply?.isNew !== true)) return undefined;
  const foreignIds = [...configured].flatMap(address => {
    const reply = replies.get(address);
    return reply instanceof Error && reply.cause instanceof ForeignCluster ? reply.cause.clusterId : [];
  });
  const hasMajority = (id: string): boolean => 2 * foreignIds.filter(other => other === id).length > configured.size;
  if (!foreignIds.some(hasMajority)) return undefined;
  const message = `the cluster was restored or replaced, so this application must restart: ${describeReplies(replies)}`;
  return new DqliteError('NO_LEADER', message, {
    hint: 'restart the client and its application, which may hold ids and cached rows that the new cluster does not have',
    committed: false,
    clusterChanged: true,
  });
}

function noLeaderError(replies: LeaderReplies): DqliteError {
  const list = describeReplies(replies);
  const cause = [...replies.values()].find(reply => failureKindOf(reply) === 'atLimit');
  const atLimit = cause && {
    cause,
    hint: "raise the node's connection limit, or set a lower maxConnections in its clients",
  };
  for (const [address, reply] of replies) {
    if (reply === undefined || reply instanceof Error || !(replies.get(reply.leader) instanceof Error)) continue;
    const { leader } = reply;
    return new DqliteError('NO_LEADER', `the leader, ${leader}, cannot be reached: ${list}`, {
      hint:
        `${address} reports ${leader} as the leader's address. If the leader is running, add a reachable address for it ` +
        'to the server list, such as a published port or a tunnel',
      committed: false,
      ...(replies.get(leader) === cause && atLimit),
    });
  }
  return new DqliteError('NO_LEADER', `no leader found: ${list}`, {
    hint: noLeaderHint(replies),
    committed: false,
    ...atLimit,
  });
}

function noLeaderHint(replies: LeaderReplies): string {
  const reached = [...replies].filter(([, reply]) => reply !== undefined && !(reply instanceof Error));
  // Use the first hint from a server's error. Skip the hints of connection errors if other servers responded.
  const withHint = [...replies.values()].find(
    reply =>
      reply instanceof DqliteError && reply.hint !== undefined && (reply.code !== 'CONNECTION' || reached.length === 0),
  );
  if (withHint !== undefined) return (withHint as DqliteError).hint!;
  const isNew = reached.length > 0 && reached.every(([, reply]) => (reply as LeaderReply).isNew === true);
  const full = reached.filter(([, reply]) => (reply as LeaderReply).isDiskFull === true).map(([address]) => address);
  if (!isNew && full.length > 0)
    return `free some disk space on ${full.join(', ')}, and check that a majority of the servers are running`;
  if (!isNew) return 'check that a majority of the servers are running';
  if (currentEntryPoint() === 'embed' || currentEntryPoint() === 'driver')
    return 'start the application on every machine in the join list: the cluster is then bootstrapped automatically';
  return `a new cluster must be bootstrapped: start all of its nodes, then run dqlite-node bootstrap -s ${reached[0]![0]}`;
}

function describeReplies(replies: LeaderReplies): string {
  return [...replies].map(([address, reply]) => describeReply(address, reply)).join('; ');
}

function describeReply(address: string, reply: LeaderReply | Error | undefined): string {
  if (reply === undefined) return `${address} did not respond`;
  if (reply instanceof Error) return `${address}: ${messageOf(reply)}`;
  if (reply.isNew === true) return `${address} does not belong to a cluster yet`;
  if (reply.leader === '' && reply.isDiskFull === true) return `${address} reports no leader and a full disk`;
  return reply.leader === '' ? `${address} reports no leader` : `${address} redirects to ${reply.leader}`;
}

/** Returns the server's cluster id, if it reports one, and records whether the server can multiplex. */
export async function fetchClusterId(connection: WireConnection): Promise<string | undefined> {
  const reply = await connection.call({
    kind: 'client',
    id: EXTENSION_ID,
    features: feature.clusterId | feature.extensions | feature.diskFull,
  });
  if (reply.kind !== 'welcome') return undefined;
  connection.canMultiplex = ((reply.features ?? 0) & feature.extensions) !== 0;
  connection.isDiskFull = ((reply.features ?? 0) & feature.diskFull) !== 0;
  return reply.cluster;
}

/** Returns the leader's address in the cluster, or an empty string if the server knows of no leader. */
export async function requestLeaderAddress(connection: WireConnection): Promise<string> {
  const reply = await connection.call({ kind: 'leader' });
  return reply.kind === 'server' ? reply.address : '';
}

export const ROLES: readonly ServerRole[] = ['voter', 'standby', 'spare'];

export async function requestMembers(connection: WireConnection): Promise<Server[] | undefined> {
  const reply = await connection.call({ kind: 'cluster', format: 1 });
  if (reply.kind !== 'servers') return undefined;
  return reply.servers.map(({ id, address, role }) => ({ id, address, role: ROLES[role] ?? 'spare' }));
}

/**
 * Returns the members to ask next, voters first. Returns none for a voter without a cluster id: the members could not be
 * told from another cluster's servers at the same addresses, and the voter will name the leader once there is one.
 */
function membersToAsk({ address: dialed, clusterId }: WireConnection, members: readonly Server[]): string[] {
  const self = members.find(({ address }) => isSameAddress(address, dialed));
  if (clusterId === undefined && (self ? [self] : members).every(({ role }) => role === 'voter')) return [];
  return members.toSorted((a, b) => ROLES.indexOf(a.role) - ROLES.indexOf(b.role)).map(({ address }) => address);
}

/** Returns a server's member list, which is empty while it waits to join a cluster. Undefined if it rejects the request. */
async function tryRequestMembers(connection: WireConnection): Promise<Server[] | undefined> {
  try {
    return await requestMembers(connection);
  } catch (error) {
    if (error instanceof DqliteError && error.sqliteCode !== undefined) return undefined;
    throw error;
  }
}

/** Tests for leadership by sending a statement without an open database. Only a non-leader responds with "not leader". */
export async function probeLeadership(connection: WireConnection): Promise<boolean> {
  const statement = { kind: 'execSql', database: 0, sql: encodeUtf8(''), parameters: ParameterTuple.of([]) } as const;
  try {
    await connection.call(statement);
    return true;
  } catch (error) {
    if (!(error instanceof DqliteError) || error.sqliteCode === undefined) throw error;
    return error.sqliteCode === SQLITE_NOTFOUND;
  }
}

/** Closes the connection of a response that is no longer needed. */
function discardResponse(request: Promise<LeaderReply> | undefined): void {
  request?.then(
    ({ connection }) => connection?.close(),
    () => {},
  );
}
