/** Several nodes on simulated machines, which form a cluster. */

import { Cluster } from '../../src/client/admin/cluster.ts';
import { LeaderFinder } from '../../src/client/transport/leader.ts';
import { AssertionError } from '../../src/base/lib/assert.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { Logger } from '../../src/base/host/types.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { Node, type NodeOptions, type RoleOptions } from '../../src/node/index.ts';
import {
  simulatedHost,
  type Disk,
  type SimulatedFiles,
  type SimulatedHost,
  type SimulatedObjectStore,
} from '../../src/base/simulation/index.ts';
import { checkReplica, Violation } from './history.ts';
import { DIRECTORY } from './node-world.ts';
import type { PageThresholds } from './paging.ts';
import { SimulatedClient } from './simulated-client.ts';
import { SHORT_TIMEOUTS, World } from './world.ts';

// Nodes load these lazily. That takes real time, during which the simulation would advance.
await Promise.all([
  import('../../src/client/cluster/index.ts'),
  import('../../src/node/local-node.ts'),
  import('../../src/recovery/index.ts'),
]);

export interface ClusterWorldOptions {
  readonly seed: number;
  readonly nodes: number;
  readonly snapshotThreshold: number;
  readonly snapshotTrailing: number;
  readonly logCacheBytes: number;
  readonly leases?: boolean | undefined;
  /** The nodes use the default timeouts instead of short ones. */
  readonly hasDefaultTimes?: boolean | undefined;
  /** Default: `SHORT_TIMEOUTS`. */
  readonly lockTimeouts?: Partial<typeof SHORT_TIMEOUTS> | undefined;
  /**
   * How the leader manages roles. If set, nodes start as in the quick start: always with the list of all nodes, and without
   * ids. By default, they start with ids, are added manually, and keep their roles.
   */
  readonly roles?: RoleOptions | undefined;
  /** Transactions with more page bytes than this are split into parts (default: the node's default). */
  readonly divideBytes?: number | undefined;
  readonly thresholds?: PageThresholds | undefined;
  /** All reads run on runners. Returns whether a runner hangs from now on. */
  readonly runnerHangs?: (() => boolean) | undefined;
  readonly sabotage?: ((files: SimulatedFiles) => void) | undefined;
  /** The archive of the cluster. By default it has none. */
  readonly objects?: SimulatedObjectStore | undefined;
  /** Called at each node start. */
  readonly autoRestore?: (() => boolean) | undefined;
  /** With `roles`, the join list is truncated to this many nodes (default: all). */
  readonly listed?: number | undefined;
  readonly fileLatencyMs: (random: SeededRandom) => number;
  readonly latencyMs: (from: string, to: string) => number;
}

/** The configured one-way latency. The election timeout is 15 times as long. */
const LATENCY_MS = 20;
const CONNECT_MS = 1000;
const MIN_VOTERS = 3;
/** How long a healthy, connected cluster may be without a leader. */
const ELECTION_MS = 30_000;
/** Initially unused addresses for nodes that move. Such nodes soon get an address that another node had before. */
const SPARE_ADDRESSES = ['x1.example:9001', 'x2.example:9001', 'x3.example:9001'];
/** Log messages that our nodes must never cause in each other. */
const NEVER = ['a peer broke the protocol', 'a peer sent an invalid message: its connection was closed'];
/** No fault of a simulation explains this. */
const BROKEN_SQLITE = 'the SQL engine failed and is being restarted';

export class Member {
  /** Changes when the node has lost its disk, or has moved. */
  id: bigint;
  address: string;
  readonly machine: string;
  readonly #world: ClusterWorld;
  readonly #options: ClusterWorldOptions;
  host: SimulatedHost;
  node: Node | undefined = undefined;
  #starting: Promise<unknown> | undefined = undefined;
  /** Whether it starts with `join`, which it does once it has lost its disk. */
  #joins = false;
  /** Whether disk errors were injected since the process started. */
  hasFaults = false;
  /** The fatal error of the process. */
  failure: unknown;
  readonly #endListeners: (() => void)[] = [];

  constructor(world: ClusterWorld, options: ClusterWorldOptions, number: number) {
    this.#world = world;
    this.#options = options;
    this.id = BigInt(number);
    this.machine = `n${number}`;
    this.address = `${this.machine}.example:9001`;
    this.host = this.#newHost();
    options.sabotage?.(this.host.files);
  }

  #newHost(seed = this.#options.seed, disk?: Disk): SimulatedHost {
    const { fileLatencyMs, objects } = this.#options;
    const { scheduler, network } = this.#world;
    return simulatedHost({
      seed,
      scheduler,
      network,
      machine: this.machine,
      fileLatencyMs,
      disk,
      ...(objects && { objects }),
    });
  }

  get isRunning(): boolean {
    return this.node !== undefined || this.#starting !== undefined;
  }

  /** Starts a process. Rejects with its error, unless it is terminated first. */
  async start(): Promise<void> {
    const { host } = this;
    this.hasFaults = false;
    this.failure = undefined;
    const { snapshotThreshold, snapshotTrailing, logCacheBytes, leases, roles = false, runnerHangs } = this.#options;
    if (runnerHangs !== undefined) host.threads.shouldHang = runnerHangs;
    const { divideBytes, thresholds } = this.#options;
    const onRunners =
      runnerHangs === undefined ? {} : { maxFastMs: 0, maxFastWriteMs: 0, maxStatementMs: 300, tempSpillBytes: 0 };
    const starting = Node.start({
      ...(await this.#identity(host)),
      address: this.address,
      directory: DIRECTORY,
      host,
      insecure: true,
      latencyMs: this.#options.hasDefaultTimes === true ? undefined : LATENCY_MS,
      snapshotThreshold,
      snapshotTrailing,
      logCacheBytes,
      leases,
      roles,
      archive: this.#options.objects && { to: 'archive', autoRestore: this.#options.autoRestore?.() },
      logger: this.#logger(),
      engine: { ...(this.#options.lockTimeouts ?? SHORT_TIMEOUTS), ...onRunners, ...thresholds, divideBytes },
      onFailure: error => {
        this.failure = error;
        // A failing disk does not excuse a programming error.
        const isBug = [TypeError, RangeError, AssertionError].some(kind => error instanceof kind);
        if (this.hasFaults && !isBug) this.#world.trace(`${this.machine} gave up`);
        else this.#world.crashed(this.machine, error);
      },
    });
    this.#starting = starting;
    try {
      const node = await starting;
      // The process may have been terminated meanwhile.
      if (this.host === host) {
        this.node = node;
        this.id = node.id;
      }
      this.#world.trace(`${this.machine} runs`);
    } finally {
      if (this.host === host) this.#starting = undefined;
    }
  }

  async #identity(host: SimulatedHost): Promise<Pick<NodeOptions, 'id' | 'join' | 'new'>> {
    const { addresses: join } = this.#world;
    if (this.#options.roles !== undefined) return { join: join.slice(0, this.#options.listed) };
    return { id: this.id, ...(this.#joins ? { join } : { new: this.id !== 1n && !(await isUsed(host)) }) };
  }

  /** Calls back when the running node ends, or begins to stop. */
  whenEnded(listener: () => void): void {
    this.#endListeners.push(listener);
  }

  #forgetNode(): void {
    this.node = undefined;
    for (const listener of this.#endListeners.splice(0)) listener();
  }

  /** Kills the process or cuts the machine's power. Another process can then be started. */
  end(how: 'kill' | 'crash'): void {
    this.#world.trace(`${this.machine}: ${how}`);
    this.#forgetNode();
    this.#starting = undefined;
    this.host = how === 'kill' ? this.host.kill() : this.host.crash().restart();
    this.host.files.heal();
    this.#options.sabotage?.(this.host.files);
  }

  /** Copies the disk as a killed process would leave it. The result kills the process, and puts the copy in place. */
  backUp(): () => void {
    const { disk } = this.host.files.snapshot();
    disk.locks.clear();
    return () => {
      this.end('kill');
      this.host.kill();
      // Another seed keeps the node from repeating its random terms.
      this.host = this.#newHost(this.#options.seed + 1, disk);
    };
  }

  /** The machine is replaced by one with an empty disk. Without a new `seed`, it repeats its random numbers. */
  wipe(seed?: number): void {
    this.end('kill');
    this.host.kill();
    this.host = this.#newHost(seed);
    this.#options.sabotage?.(this.host.files);
    this.#joins = true;
  }

  async close(): Promise<void> {
    const { node } = this;
    if (node === undefined) return;
    this.#forgetNode();
    await this.#world.answered(node.close(), `the clean end of ${this.machine}`);
    this.end('kill');
  }

  #logger(): Logger {
    const logger = this.#world.logger(this.machine);
    const warn: Logger['warn'] = (fields, message) => {
      logger.warn(fields, message);
      if (!NEVER.includes(message)) return;
      const { peer, reason, error } = fields as Record<string, unknown>;
      this.#world.violated(new Violation(`${this.machine}: ${message}: ${String(peer)} ${String(reason ?? error)}`));
    };
    const error: Logger['error'] = (fields, message) => {
      logger.error(fields, message);
      if (message === BROKEN_SQLITE) this.#world.violated(new Violation(`${this.machine}: ${JSON.stringify(fields)}`));
    };
    return { ...logger, warn, error };
  }
}

async function isUsed({ files }: SimulatedHost): Promise<boolean> {
  await files.makeDirectory(DIRECTORY);
  return (await files.list(DIRECTORY)).includes('dqlite-node-id');
}

export class ClusterWorld extends World {
  readonly members: readonly Member[];
  /** Addresses that no node has, longest unused first. */
  readonly #free: string[];
  readonly #hasRoles: boolean;
  /** All addresses that nodes can have during the run. */
  readonly servers: readonly string[];
  readonly cluster: Cluster;
  /** Searches for the leader without retrying. */
  readonly #impatient: Cluster;
  /** Rejects on a violation. */
  readonly violation: Promise<never>;
  #violate: (error: Error) => void = () => {};

  constructor(options: ClusterWorldOptions, trace: (line: string) => void) {
    super(options.seed, trace, options.latencyMs);
    this.members = Array.from({ length: options.nodes }, (_, index) => new Member(this, options, index + 1));
    this.violation = new Promise((_resolve, reject) => (this.#violate = reject));
    this.violation.catch(() => {});
    this.#hasRoles = options.roles !== undefined;
    this.#free = this.#hasRoles ? [...SPARE_ADDRESSES] : [];
    this.servers = [...this.addresses, ...this.#free];
    const finder = new LeaderFinder(this.clientHost, this.servers, CONNECT_MS);
    const settings = { connectTimeoutMs: CONNECT_MS, acquireTimeoutMs: ELECTION_MS };
    this.cluster = new Cluster(this.clientHost, finder, settings);
    this.#impatient = new Cluster(this.clientHost, finder, { connectTimeoutMs: CONNECT_MS, acquireTimeoutMs: 0 });
  }

  get addresses(): readonly string[] {
    return this.members.map(({ address }) => address);
  }

  violated(violation: Error): void {
    this.#violate(violation);
  }

  /** Starts all nodes. The first bootstraps the cluster. The others become voters, unless the leader manages roles. */
  async found(): Promise<void> {
    if (this.#hasRoles) {
      await this.answered(Promise.all(this.members.map(member => member.start())), 'the start of all nodes');
      await this.answered(this.cluster.bootstrap(), 'the cluster is founded');
      return;
    }
    const [first, ...others] = this.members;
    await this.answered(first!.start(), 'the start of the first node');
    for (const member of others) {
      await this.answered(member.start(), `the start of ${member.machine}`);
      const { id, address } = member;
      await this.answered(this.cluster.add({ id, address, role: 'voter' }), `${member.machine} becomes a voter`);
    }
  }

  /** Assigns the least recently used address to a stopped node. */
  move(member: Member): void {
    this.#free.push(member.address);
    member.address = this.#free.shift()!;
    this.trace(`${member.machine} has the address ${member.address}`);
  }

  /**
   * Whether the cluster can tolerate the loss of any one disk, according to the leader and the members' logs: all nodes are
   * voters, or at least three if the leader manages roles.
   */
  async isWhole(): Promise<boolean> {
    const needed = this.#hasRoles ? MIN_VOTERS : this.members.length;
    // A node that is catching up may be a voter in an outdated configuration with fewer voters.
    const hasEnoughVoters = (node: Node): boolean =>
      node.configuration.servers.filter(({ role }) => role === 'voter').length >= needed;
    const voters = (): readonly bigint[] =>
      this.members.filter(({ node }) => node?.role === 'voter' && hasEnoughVoters(node)).map(({ node }) => node!.id);
    if (voters().length < needed) return false;
    try {
      const servers = await this.#impatient.servers({ timeoutMs: CONNECT_MS });
      const listed = servers.filter(({ role }) => role === 'voter').map(({ id }) => id);
      const known = voters();
      return listed.length >= needed && listed.every(id => known.includes(id));
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return false;
    }
  }

  /** Returns the node that is the leader and knows it. */
  leader(): Member | undefined {
    return this.members.find(({ node }) => node?.isLeader === true);
  }

  /** Waits for a leader, and connects to it. */
  override async connect(database: string): Promise<SimulatedClient> {
    return this.answered(this.#connect(database), 'a leader serves', ELECTION_MS);
  }

  async #connect(database: string): Promise<SimulatedClient> {
    for (;;) {
      for (const address of this.addresses) {
        try {
          return await SimulatedClient.open(this.clientHost.net, address, database);
        } catch (error) {
          if (!(error instanceof DqliteError)) throw error;
        }
      }
      await this.sleep(50);
    }
  }

  /** Runs `integrity_check` on the replica of each member that responds. Resolves with their number. Rejects with `Violation`. */
  async checkIntegrity(database: string): Promise<number> {
    const checked = await Promise.all(
      this.addresses.map(address => checkReplica(this.clientHost.net, address, database)),
    );
    return checked.filter(Boolean).length;
  }

  /** Returns one node's main file of a database, or undefined if the node has none or is unreachable. */
  async dump(member: Member, database: string): Promise<Uint8Array | undefined> {
    try {
      const files = await this.cluster.dump(database, member.address);
      return Buffer.concat(files.map(({ content }) => content));
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return undefined;
    }
  }
}
