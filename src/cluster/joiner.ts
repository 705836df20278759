/**
 * Makes a node a member of a cluster, with requests that every dqlite server understands. Each attempt asks the leader
 * for the members, and then for one change at most. So it does not matter how far an earlier attempt came.
 *
 * If the node's directory is empty, its address may still belong to the member that it was before. That member must be
 * removed first (design rules, "Empty directories"). But an address, or a mistyped id, can also belong to a healthy
 * member. So the joiner connects to that member's address and sends a random number in the CLIENT request, which every
 * dqlite server accepts and ignores. Only if this node receives the number does the address lead to this process.
 */

import {
  allServersAt,
  askReport,
  clusterOf,
  LeaderAccess,
  sleep,
  type ClientHost,
  type ServerConnection,
} from '../client/internal.ts';
import type { Cluster, Server } from '../client/index.ts';
import type { Logger } from '../host/types.ts';
import { DqliteError } from '../lib/errors.ts';
import { Bootstrap, type BootstrapArchive } from './bootstrap.ts';
import { describe, dial } from './dial.ts';
import { readReport } from './report.ts';
import { roleChangeFor, type RoleChange } from './roles.ts';

/** The node that joins, as the joiner sees it. */
export interface JoiningNode {
  readonly id: bigint;
  readonly address: string;
  /** Whether the node belongs to no cluster yet. Until then it answers no member. */
  readonly isNew: boolean;
  /** The member that this node was before it moved to another address; undefined if it has not moved. */
  readonly former: { readonly id: bigint; readonly address: string } | undefined;
  /** The identity of the node's cluster, if it is known. */
  readonly clusterId: string | undefined;
  /** Whether the node is a voter and knows a leader. Then it still belongs to the cluster. */
  readonly isLed: boolean;
  /**
   * Must be called when the node's ADD is committed. From then on the node answers members, even after a restart. With
   * `clusterId` it does not follow the leader of another cluster, even if its address belonged to a member of that
   * cluster.
   */
  admitted(clusterId: string | undefined): Promise<void>;
  /** Makes the node the first member of a new cluster. */
  found(): Promise<void>;
}

export interface JoinerOptions {
  readonly host: ClientHost;
  readonly logger: Logger;
  /** Servers that may belong to the cluster. The node itself may be among them. */
  readonly servers: readonly string[];
  readonly node: JoiningNode;
  readonly archive?: BootstrapArchive | undefined;
}

/**
 * The pause between two attempts is random, from `PAUSE_MS` to `MAX_PAUSE_MS`. So nodes that start at the same moment
 * do not disturb each other again.
 */
const PAUSE_MS = 100;
const MAX_PAUSE_MS = 500;
/** Time limit for the answer to a change. The next attempt sees in the list of members whether the change was made. */
const CHANGE_MS = 10_000;
/**
 * Time limit for the list of members. It is longer than the search for a leader, so that the error has the answer of
 * each server.
 */
const MEMBERS_MS = 20_000;
/** How often a member that knows no leader asks whether it is still a member. */
const WATCH_MS = 10_000;
/** Time between two log messages that say why the node still waits. */
const REPORT_MS = 10_000;

export class Joiner {
  readonly #options: JoinerOptions;
  readonly #leader: LeaderAccess;
  readonly #cluster: Cluster;
  readonly #bootstrap: Bootstrap;
  /**
   * The random numbers that were sent to find out whether an address leads to this process, and whether this node has
   * received them.
   */
  readonly #sent = new Map<bigint, boolean>();
  /** Whether an ADD may have been committed. */
  #isAdding = false;
  /** The member whose removal was logged last. */
  #removing: bigint | undefined = undefined;
  #startMs = 0;
  #obstacle: string | undefined = undefined;
  #reportMs = -Infinity;
  /** An error after which another attempt would be useless. */
  #refusal: DqliteError | undefined = undefined;

  /** Throws DqliteError USAGE if `servers` is not a list of addresses. */
  constructor(options: JoinerOptions) {
    this.#options = options;
    const { host, logger, servers, node, archive } = options;
    this.#leader = new LeaderAccess(host, servers, false, node.clusterId);
    this.#cluster = this.#leader.cluster;
    this.#bootstrap = new Bootstrap({
      ...{ host, logger, servers, archive, address: node.address },
      membership: () => {
        if (!node.isNew) return 'it is already a member of a cluster';
        // A node that moves to another address is new, but has data.
        if (node.former !== undefined) return 'it has the data of a cluster';
        return this.#isAdding ? 'it is being added to a cluster' : undefined;
      },
      isSelf: connection => this.#isSelf(connection),
      found: () => node.found(),
    });
  }

  /**
   * Resolves when the node is a member and has its role. Repeats failed attempts without limit. Rejects with
   * DqliteError if the node's id belongs to another server, or if the signal aborts.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { host, logger, servers, node } = this.#options;
    if (node.isNew) logger.info({ id: String(node.id), servers: servers.join(',') }, 'asking to become a member');
    this.#startMs = host.clock.monotonicMs();
    for (;;) {
      try {
        const role = await this.#step(signal);
        this.#obstacle = undefined;
        if (role !== undefined) {
          logger.info({ id: String(node.id), role }, 'this node belongs to the cluster');
          void this.#findStrangers(signal);
          this.#watch(signal);
          return;
        }
      } catch (error) {
        if (!(error instanceof DqliteError) || error === this.#refusal || signal.aborted) {
          await this.#bootstrap.stop();
          throw error;
        }
        const isLeaderless = error.code === 'NO_LEADER' && node.isNew;
        if (isLeaderless) void this.#bootstrap.restoreIfDue();
        this.#report((isLeaderless ? this.#bootstrap.obstacle : undefined) ?? error);
        await sleep(host.clock, PAUSE_MS + (host.random.uint32() % (MAX_PAUSE_MS - PAUSE_MS)));
      }
    }
  }

  /** Why the last attempt failed; undefined if it succeeded. */
  get obstacle(): string | undefined {
    return this.#obstacle;
  }

  /** Must be called when a client has sent CLIENT with this number. */
  greeted(number: bigint): void {
    if (this.#sent.has(number)) this.#sent.set(number, true);
  }

  /** See `Bootstrap.requested`. */
  found(question: number): Promise<void> {
    return this.#bootstrap.requested(question);
  }

  /** Brings the node one change further. Resolves with its role when there is nothing left to do. */
  async #step(signal: AbortSignal): Promise<string | undefined> {
    const { node } = this.#options;
    const options = { signal, timeoutMs: CHANGE_MS };
    const members = await this.#cluster.servers({ signal, timeoutMs: MEMBERS_MS });
    const self = members.find(({ id, address }) => id === node.id && address === node.address);
    const former = members.find(({ id, address }) => id === node.former?.id && address === node.former.address);
    if (former !== undefined) {
      await this.#replace(former, signal);
      return undefined;
    }
    const rival = members.find(({ id, address }) => id === node.id || address === node.address);
    if (rival !== undefined && (node.isNew || self === undefined)) {
      await this.#remove(rival, signal);
      return undefined;
    }
    if (self === undefined) {
      if (this.#bootstrap.isActive) throw new DqliteError('SQLITE', 'this node is bootstrapping a cluster');
      this.#isAdding = true;
      await this.#cluster.add({ id: node.id, address: node.address }, options);
      if (node.isNew) await node.admitted(this.#leader.clusterId);
      return undefined;
    }
    const next = await this.#nextChange(members);
    if (next?.role === undefined) return self.role;
    await this.#cluster.assign(next.id, next.role, options);
    return undefined;
  }

  /** Returns the next role change that is needed before this node has its own role; undefined if there is none. */
  async #nextChange(members: readonly Server[]): Promise<RoleChange | undefined> {
    const { id: self } = this.#options.node;
    if (members.find(({ id }) => id === self)?.role === 'voter') return undefined;
    const described = members.map(member => describe(this.#options.host, member));
    return roleChangeFor(self, await Promise.all(described));
  }

  /** Removes the member that this node was at its former address, unless the leader still hears from it. */
  async #replace({ id, address }: Server, signal: AbortSignal): Promise<void> {
    const { host, logger, node } = this.#options;
    if (!(await dial(host, node.address, connection => this.#isSelf(connection)))) {
      throw new DqliteError('CONFIGURATION', `${node.address} reaches a different server, not this node`);
    }
    const leader = await this.#cluster.leader({ signal, timeoutMs: MEMBERS_MS });
    const report = await dial(host, leader.address, askReport);
    const members = report === undefined ? [] : readReport(report).members;
    const following = members.find(member => member.id === id)?.following;
    if (following !== undefined && following.state !== 'gone') {
      throw new DqliteError(
        'CONFIGURATION',
        `the leader still gets responses from this node's former address, ${address}`,
        {
          hint: 'if another server is running there, this directory is a copy: start this node with an empty directory',
        },
      );
    }
    if (this.#removing !== id)
      logger.info({ id: String(id), address }, 'removing the member that this node was at its former address');
    this.#removing = id;
    await this.#cluster.remove(id, { signal, timeoutMs: CHANGE_MS });
  }

  /** Removes the member that has this node's address or id, if it is what this node was before it lost its data. */
  async #remove(rival: Server, signal: AbortSignal): Promise<void> {
    const { host, logger, node } = this.#options;
    const { id, address } = rival;
    const isSelf = await dial(host, address, connection => this.#isSelf(connection));
    if (!isSelf && address !== node.address) {
      this.#refusal = new DqliteError(
        'CONFIGURATION',
        `id ${id} belongs to the member at ${address}, which is another server`,
        {
          hint: 'start this node without an id, or with an id that no member uses',
        },
      );
      throw this.#refusal;
    }
    if (!isSelf) throw new DqliteError('CONFIGURATION', `${address} reaches a different server, not this node`);
    if (this.#removing !== id) {
      logger.warn({ id: String(id), address }, 'removing the member that this node was before it lost its data');
    }
    this.#removing = id;
    await this.#cluster.remove(id, { signal, timeoutMs: CHANGE_MS });
  }

  /** Whether a connection leads to this very process. */
  async #isSelf(connection: ServerConnection): Promise<boolean> {
    const { random } = this.#options.host;
    const number = (BigInt(random.uint32()) << 32n) | BigInt(random.uint32());
    this.#sent.set(number, false);
    try {
      await connection.call({ kind: 'client', id: number, features: undefined });
      return this.#sent.get(number) === true;
    } finally {
      this.#sent.delete(number);
    }
  }

  /**
   * Waits until this node is removed from its cluster, and logs it. The leader does not tell a removed member, so the
   * node asks.
   */
  #watch(signal: AbortSignal): void {
    const timer = this.#options.host.clock.setTimer(WATCH_MS, () => {
      signal.removeEventListener('abort', cancel);
      void this.#isRemoved(signal).then(isRemoved => {
        if (signal.aborted) return;
        if (!isRemoved) return this.#watch(signal);
        this.#options.logger.warn(
          { id: String(this.#options.node.id) },
          'this node was removed from its cluster: stop it for good. When it is started with --join, it becomes a member again',
        );
      });
    });
    const cancel = (): void => timer.cancel();
    signal.addEventListener('abort', cancel, { once: true });
  }

  async #isRemoved(signal: AbortSignal): Promise<boolean> {
    const { node } = this.#options;
    if (node.isLed) return false;
    try {
      const members = await this.#cluster.servers({ signal, timeoutMs: MEMBERS_MS });
      return !members.some(({ id, address }) => id === node.id && address === node.address);
    } catch {
      return false; // no server leads
    }
  }

  /**
   * Logs an error if servers of the list belong to another cluster. One of the two clusters was founded by mistake: by
   * a node that was started without `--join` on an empty directory.
   */
  async #findStrangers(signal: AbortSignal): Promise<void> {
    const { host, logger, node, servers } = this.#options;
    const strangers: string[] = [];
    const ask = async (server: string): Promise<void> => {
      try {
        const cluster = await dial(host, server, clusterOf);
        if (cluster !== undefined && node.clusterId !== undefined && cluster !== node.clusterId) strangers.push(server);
      } catch {
        // The server is down or refuses this node. Other log messages say so.
      }
    };
    await Promise.all((await allServersAt(host, servers)).map(ask));
    if (strangers.length === 0 || signal.aborted) return;
    logger.error(
      { servers: strangers.join(','), cluster: node.clusterId },
      'these servers of --join belong to another cluster: one of the two was founded by mistake. Stop its nodes, export what ' +
        'clients have written to it, move its directories away, and start its nodes with --join',
    );
  }

  #report(error: DqliteError): void {
    const { host, logger, node } = this.#options;
    const nowMs = host.clock.monotonicMs();
    this.#obstacle = error.message;
    if (nowMs - this.#reportMs < REPORT_MS) return;
    const isEarly = nowMs - this.#startMs < REPORT_MS;
    // At first the leader may refuse a change, because another node joins, or because it has just given this node a role
    // itself.
    if (error.code === 'SQLITE' && isEarly) return;
    this.#reportMs = nowMs;
    const message = node.isNew
      ? 'this node waits to become a member of its cluster'
      : 'this node does not reach the leader of its cluster';
    // Nodes that start together have no leader for a few seconds.
    logger[error.code === 'NO_LEADER' && isEarly ? 'info' : 'warn'](
      { error: error.message, hint: error.hint },
      message,
    );
  }
}
