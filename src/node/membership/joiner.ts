/**
 * Joins a node to a cluster, using only requests that every dqlite server supports. Each attempt fetches the members
 * and makes at most one change, so it does not matter how far an earlier attempt got.
 *
 * A node with an empty directory may still have an old entry in the member list, which must be removed first (design
 * rules, "Empty directories"). But the address, or a mistyped id, could also belong to a healthy member. To tell the
 * cases apart, the joiner connects to that member and sends a random number in a CLIENT request, which every dqlite
 * server ignores. The address belongs to this process only if this node receives the number.
 */

import type { Logger } from '../../base/host/types.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { NodeReport, Recovery } from '../../protocol/report.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { resolveServers, sleep, type ClientHost } from '../../client/host.ts';
import type { Server, ServerRole } from '../../client/index.ts';
import type { WireConnection } from '../../client/transport/connection.ts';
import { LeaderAccess } from '../../client/admin/leader-access.ts';
import { fetchClusterId } from '../../client/transport/leader.ts';
import { Bootstrap, type BootstrapArchive } from './bootstrap.ts';
import { describeMember, withConnection, fetchReport } from '../../client/cluster/dial.ts';
import { checkSameHistory, showsExclusion, type NodeHistory } from './recovery-check.ts';
import { roleChangeForJoiner, type RoleChange } from '../../client/cluster/roles.ts';

/** The parts of the node that the joiner needs. */
export interface JoiningNode {
  readonly id: bigint;
  readonly address: string;
  /** Whether the node has not joined a cluster yet. A new node ignores messages from members. */
  readonly isNew: boolean;
  /** The node's previous membership, if it has moved to a new address. */
  readonly formerMembership: { readonly id: bigint; readonly address: string } | undefined;
  /** The node's cluster id, if known. */
  readonly clusterId: string | undefined;
  /** Whether an operator assigns the roles, so that another spare may have been demoted on purpose. */
  readonly hasManualRoles: boolean;
  /** False if roles are managed manually, and the node has finished joining. Its role is then the operator's choice. */
  readonly mayRequestRole: boolean;
  /** Durably records that the node is about to add itself, so that it requests its first role even after a restart. */
  beginJoining(): Promise<void>;
  /** Removes that record. Never rejects. */
  finishJoining(): Promise<void>;
  readonly history: NodeHistory;
  /** Durably records the latest recovery of the cluster that the node joins. */
  adoptRecovery(recovery: Recovery): Promise<void>;
  /** Stops the node, and bars its directory from starting again. Never rejects. */
  exclude(): Promise<void>;
  /**
   * Call this when the node's ADD is committed. The node then responds to members, even after a restart. If `clusterId` is
   * set, the node never follows the leader of another cluster, even one that lists its address.
   */
  onAdmitted(clusterId: string | undefined): Promise<void>;
  /** Makes the node the first member of a new cluster. */
  bootstrap(): Promise<void>;
}

export interface JoinerOptions {
  readonly host: ClientHost;
  readonly logger: Logger;
  /** Servers that may belong to the cluster. The node itself may be among them. */
  readonly servers: readonly string[];
  readonly node: JoiningNode;
  readonly archive?: BootstrapArchive | undefined;
}

/** The bounds of the delay between attempts. It is random, so that nodes that start together do not keep colliding. */
const MIN_RETRY_DELAY_MS = 100;
const MAX_RETRY_DELAY_MS = 500;
/** The timeout for a membership change. The next attempt checks the member list to see whether it took effect. */
const CHANGE_TIMEOUT_MS = 10_000;
/** The timeout for fetching the members. It outlasts the leader search, so that the search's detailed error is reported. */
const MEMBERS_TIMEOUT_MS = 20_000;
/** How often a member without a leader checks whether it was demoted, removed or excluded. */
const MEMBERSHIP_CHECK_MS = 10_000;
/** The interval between log messages that explain why the node is still waiting. */
const REPORT_INTERVAL_MS = 10_000;

export class Joiner {
  readonly #options: JoinerOptions;
  readonly #leaderAccess: LeaderAccess;
  readonly #bootstrap: Bootstrap;
  /** Maps each random number sent by `#isSelf` to whether this node has received it. */
  readonly #nonces = new Map<bigint, boolean>();
  /** The listed servers that have answered `#askForExclusion`. */
  readonly #askedServers = new Set<string>();
  /** Whether this node has sent an ADD for itself, which may have been committed even if the request failed. */
  #mayBeAdded = false;
  #lastRemovedId: bigint | undefined = undefined;
  #startMs = 0;
  /** When the leader first rejected a change. */
  #firstRejectionMs: number | undefined = undefined;
  #lastFailure: string | undefined = undefined;
  /** Whether this node is new and has not found a leader, so that it may still have to bootstrap the cluster. */
  #isLeaderless = true;
  #lastReportMs = -Infinity;
  /** A fatal error, which ends the retries. */
  #fatalError: DqliteError | undefined = undefined;
  #role: ServerRole | undefined = undefined;

  /** Throws DqliteError USAGE if `servers` is not a list of addresses. */
  constructor(options: JoinerOptions) {
    this.#options = options;
    const { host, logger, servers, node, archive } = options;
    this.#leaderAccess = new LeaderAccess(host, servers, false, node.clusterId);
    this.#bootstrap = new Bootstrap({
      ...{ host, logger, servers, archive, address: node.address },
      ineligibleReason: () => {
        if (!node.isNew) return 'it is already a member of a cluster';
        // A node that has moved to another address counts as new, but already has data.
        if (node.formerMembership !== undefined) return 'it already has data from a cluster';
        return this.#mayBeAdded ? 'it is being added to a cluster' : undefined;
      },
      isSelf: connection => this.#isSelf(connection),
      bootstrap: () => node.bootstrap(),
    });
  }

  /**
   * Retries until the node is a member and has its role. Rejects with DqliteError on an id conflict, or if `signal` aborts.
   * Then calls `checkMembership` periodically.
   */
  async run(signal: AbortSignal, checkMembership: () => void): Promise<void> {
    const { host, logger, servers, node } = this.#options;
    if (node.isNew) logger.info({ id: String(node.id), servers: servers.join(',') }, 'asking to become a member');
    this.#startMs = host.clock.monotonicMs();
    void this.#askForExclusion(signal);
    for (;;) {
      try {
        const role = await this.#advanceJoin(signal);
        [this.#lastFailure, this.#isLeaderless] = [undefined, false];
        if (role !== undefined) {
          this.#role = role;
          logger.info({ id: String(node.id), role }, 'this node belongs to the cluster');
          void this.#reportForeignServers(signal);
          if (role === 'spare') checkMembership();
          this.#watchMembership(signal, checkMembership);
          return;
        }
      } catch (error) {
        if (!(error instanceof DqliteError) || error === this.#fatalError || signal.aborted) {
          await this.#bootstrap.stop();
          throw error;
        }
        this.#isLeaderless = error.code === 'NO_LEADER' && node.isNew;
        if (this.#isLeaderless) void this.#bootstrap.restoreIfDue();
        // This error only means that the leader has just assigned the same role.
        if (!hasReason(error, 'invalidRole')) this.#reportFailure(this.#bootstrapFailure ?? error);
        await sleep(
          host.clock,
          MIN_RETRY_DELAY_MS + (host.random.uint32() % (MAX_RETRY_DELAY_MS - MIN_RETRY_DELAY_MS)),
          true,
        );
      }
    }
  }

  /** Whether the node is a member, and requests no further role. */
  get isDone(): boolean {
    return this.#role !== undefined;
  }

  /** The role with which the join has ended; undefined until then. */
  get role(): ServerRole | undefined {
    return this.#role;
  }

  /** Why the last attempt failed; undefined if it succeeded. */
  get failureReason(): string | undefined {
    // Prefer the bootstrap error. The join error can be stale, because each join attempt searches for a leader for 10 s.
    return this.#bootstrapFailure?.message ?? this.#lastFailure;
  }

  get #bootstrapFailure(): DqliteError | undefined {
    return this.#isLeaderless ? this.#bootstrap.lastFailure : undefined;
  }

  /** Call this with the id of each incoming CLIENT request, so that `#isSelf` can recognize its own. */
  onClientNonce(nonce: bigint): void {
    if (this.#nonces.has(nonce)) this.#nonces.set(nonce, true);
  }

  /** Handles a FOUND request. See `Bootstrap.handleRequest`. */
  handleBootstrapRequest(question: number): Promise<void> {
    return this.#bootstrap.handleRequest(question);
  }

  /** Makes the next membership change. Resolves with the node's role when no change is left. */
  async #advanceJoin(signal: AbortSignal): Promise<ServerRole | undefined> {
    const { node } = this.#options;
    const options = { signal, timeoutMs: CHANGE_TIMEOUT_MS };
    const members = await this.#leaderAccess.cluster.servers({ signal, timeoutMs: MEMBERS_TIMEOUT_MS });
    const self = members.find(({ id, address }) => id === node.id && address === node.address);
    const former = members.find(
      ({ id, address }) => id === node.formerMembership?.id && address === node.formerMembership.address,
    );
    if (self === undefined || node.isNew) await this.#checkHistory(former !== undefined, signal);
    if (former !== undefined) {
      await this.#removeFormerMembership(former, signal);
      return undefined;
    }
    const conflicting = members.find(({ id, address }) => id === node.id || isSameAddress(address, node.address));
    if (conflicting !== undefined && (node.isNew || self === undefined)) {
      await this.#removeStaleMember(conflicting, signal);
      return undefined;
    }
    if (self === undefined) {
      if (this.#bootstrap.isActive) throw new DqliteError('SQLITE', 'this node is bootstrapping a cluster');
      this.#mayBeAdded = true;
      await node.beginJoining();
      await this.#leaderAccess.cluster.add({ id: node.id, address: node.address }, options);
      if (node.isNew) await node.onAdmitted(this.#leaderAccess.clusterId);
      return undefined;
    }
    const next = node.mayRequestRole ? await this.#nextRoleChange(members) : undefined;
    if (next?.role === undefined) {
      await node.finishJoining();
      return self.role;
    }
    await this.#leaderAccess.cluster.assign(next.id, next.role, options);
    return undefined;
  }

  /** Rejects with DqliteError if this node's data is from before a recovery of the cluster that it is about to join. */
  async #checkHistory(isListed: boolean, signal: AbortSignal): Promise<void> {
    const { node } = this.#options;
    const report = await this.#fetchLeaderReport(signal);
    if (showsExclusion(node.history, report)) await node.exclude();
    if (!isListed) checkSameHistory(node.history, report);
    const recovery = report?.recovery;
    if (recovery !== undefined && recovery.version > (node.history.recovery?.version ?? 0))
      await node.adoptRecovery(recovery);
  }

  /** Asks each listed server until it answers, because an excluded node may find a leader among the excluded nodes, or lead itself. */
  async #askForExclusion(signal: AbortSignal): Promise<void> {
    const { host, node, servers } = this.#options;
    if (!node.history.hasData) return;
    const askAddress = async (address: string): Promise<void> => {
      const report = await fetchReport(host, address);
      if (!signal.aborted && showsExclusion(node.history, report)) await node.exclude();
    };
    const ask = async (server: string): Promise<void> => {
      await Promise.all((await resolveServers(host, [server])).map(askAddress));
      this.#askedServers.add(server);
    };
    await Promise.allSettled(
      servers.filter(server => server !== node.address && !this.#askedServers.has(server)).map(ask),
    );
  }

  async #fetchLeaderReport(signal: AbortSignal): Promise<NodeReport | undefined> {
    const leader = await this.#leaderAccess.cluster.leader({ signal, timeoutMs: MEMBERS_TIMEOUT_MS });
    return fetchReport(this.#options.host, leader.address);
  }

  /** Returns the next change needed to give this node its role, or undefined if there is none. */
  async #nextRoleChange(members: readonly Server[]): Promise<RoleChange | undefined> {
    const { id: self, hasManualRoles } = this.#options.node;
    const voters = members.filter(({ role }) => role === 'voter');
    // With manual roles, nobody else would promote a standby that finished its join while this node was still a spare.
    if (voters.some(({ id }) => id === self) && !(hasManualRoles && voters.length === 2)) return undefined;
    // A spare that is joining too requests a role itself.
    const eligible = members.filter(({ id, role }) => !hasManualRoles || id === self || role !== 'spare');
    const described = eligible.map(member => describeMember(this.#options.host, member));
    return roleChangeForJoiner(self, await Promise.all(described));
  }

  /** Removes this node's membership at its former address, unless the leader still hears from that address. */
  async #removeFormerMembership({ id, address }: Server, signal: AbortSignal): Promise<void> {
    const { host, logger, node } = this.#options;
    if (!(await withConnection(host, node.address, connection => this.#isSelf(connection)))) {
      throw new DqliteError('CONFIGURATION', `another server is responding at this node's address, ${node.address}`);
    }
    const members = (await this.#fetchLeaderReport(signal))?.members ?? [];
    const following = members.find(member => member.id === id)?.following;
    if (following !== undefined && following.state !== 'gone') {
      throw new DqliteError(
        'CONFIGURATION',
        `the leader still receives responses from this node's former address, ${address}`,
        {
          hint: 'if another server is running there, this directory is a copy: start this node with an empty directory',
        },
      );
    }
    if (this.#lastRemovedId !== id)
      logger.info({ id: String(id), address }, 'removing the member that this node was at its former address');
    this.#lastRemovedId = id;
    await this.#leaderAccess.cluster.remove(id, { signal, timeoutMs: CHANGE_TIMEOUT_MS });
  }

  /** Removes the member with this node's address or id, if it is this node's old entry from before it lost its data. */
  async #removeStaleMember(conflicting: Server, signal: AbortSignal): Promise<void> {
    const { host, logger, node } = this.#options;
    const { id, address } = conflicting;
    const isSelf = await withConnection(host, address, connection => this.#isSelf(connection));
    if (!isSelf && !isSameAddress(address, node.address)) {
      this.#fatalError = new DqliteError(
        'CONFIGURATION',
        `id ${id} belongs to the member at ${address}, which is another server`,
        { hint: 'start this node without an id, or with an id that no member uses' },
      );
      throw this.#fatalError;
    }
    if (!isSelf)
      throw new DqliteError('CONFIGURATION', `another server is responding at this node's address, ${address}`);
    if (this.#lastRemovedId !== id) {
      logger.warn({ id: String(id), address }, 'removing the member that this node was before it lost its data');
    }
    this.#lastRemovedId = id;
    await this.#leaderAccess.cluster.remove(id, { signal, timeoutMs: CHANGE_TIMEOUT_MS });
  }

  /** Whether a connection reaches this process. */
  async #isSelf(connection: WireConnection): Promise<boolean> {
    const { random } = this.#options.host;
    const nonce = (BigInt(random.uint32()) << 32n) | BigInt(random.uint32());
    this.#nonces.set(nonce, false);
    try {
      await connection.call({ kind: 'client', id: nonce, features: undefined });
      return this.#nonces.get(nonce) === true;
    } finally {
      this.#nonces.delete(nonce);
    }
  }

  #watchMembership(signal: AbortSignal, checkMembership: () => void): void {
    if (signal.aborted) return;
    const timer = this.#options.host.clock.setTimer(MEMBERSHIP_CHECK_MS, () => {
      signal.removeEventListener('abort', cancel);
      void this.#askForExclusion(signal);
      checkMembership();
      this.#watchMembership(signal, checkMembership);
    });
    const cancel = (): void => timer.cancel();
    signal.addEventListener('abort', cancel, { once: true });
  }

  /** Logs an error if listed servers belong to another cluster, which happens when an empty node is started without `--join`. */
  async #reportForeignServers(signal: AbortSignal): Promise<void> {
    const { host, logger, node, servers } = this.#options;
    const foreign: string[] = [];
    const ask = async (server: string): Promise<void> => {
      // Ignore errors: a server that is down or rejects this node is logged elsewhere.
      const cluster = await withConnection(host, server, fetchClusterId).catch(() => undefined);
      if (cluster !== undefined && node.clusterId !== undefined && cluster !== node.clusterId) foreign.push(server);
    };
    await Promise.all((await resolveServers(host, servers)).map(ask));
    if (foreign.length === 0 || signal.aborted) return;
    logger.error(
      { servers: foreign.join(','), cluster: node.clusterId },
      `these servers of ${setting('join')} belong to another cluster: one of the two clusters was bootstrapped by mistake. ` +
        `Stop the nodes of the unwanted cluster, export any data written to it, move their directories aside, and start them with ${setting('join')}`,
    );
  }

  #reportFailure(error: DqliteError): void {
    const { host, logger, node } = this.#options;
    const nowMs = host.clock.monotonicMs();
    this.#lastFailure = error.message;
    if (nowMs - this.#lastReportMs < REPORT_INTERVAL_MS) return;
    // Do not log the first rejections: another node may be joining, or the leader may have just assigned this node a role.
    // Measure from the first rejection, so that the time spent waiting for a leader does not count.
    if (error.code === 'SQLITE' && nowMs - (this.#firstRejectionMs ??= nowMs) < REPORT_INTERVAL_MS) return;
    const isEarly = nowMs - this.#startMs < REPORT_INTERVAL_MS;
    this.#lastReportMs = nowMs;
    const message =
      node.isNew || error.code === 'SQLITE'
        ? 'this node waits to become a member of its cluster'
        : 'this node does not reach the leader of its cluster';
    // Nodes that start together have no leader for a few seconds.
    logger[error.code === 'NO_LEADER' && isEarly ? 'info' : 'warn'](
      { error: error.message, hint: error.hint },
      message,
    );
  }
}
