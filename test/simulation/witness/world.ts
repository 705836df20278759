/** Machines with a witness, and clients that write to and read from every machine that claims to lead. */

import { forceConfiguration, inspectRecoverable } from '../../../src/recovery/index.ts';
import { LeaderAccess } from '../../../src/client/internal.ts';
import { isOutOfResources, type Clock } from '../../../src/base/host/types.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { ID_FILE, IdFile } from '../../../src/core/replica/id-file.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { voters, type RaftServer } from '../../../src/core/raft/index.ts';
import {
  nextRecovery,
  Replica,
  retireWitness,
  writeRecovery,
  type WitnessState,
} from '../../../src/core/replica/index.ts';
import { BINDING_KEY, SETTING_KEY } from '../../../src/core/replica/witness/notes.ts';
import { simulatedHost, randomStreamFor, type Disk, type SimulatedHost } from '../../../src/base/simulation/index.ts';
import { History, INSERT, SUMMARY, Violation } from '../history.ts';
import { DIRECTORY } from '../node-world.ts';
import { SimulatedClient } from '../simulated-client.ts';
import { verifyHistory, World } from '../world.ts';
import { FaultyStore } from './store.ts';

// Nodes load these lazily. That takes real time, during which the simulation would advance.
await Promise.all([import('../../../src/client/cluster/index.ts'), import('../../../src/node/local-node.ts')]);

export const LOCATION = '/witness';
const ARCHIVE = '/archive';
const DATABASE = 'pair.db';
/** Longer than the longest pause before a promotion. */
const SETTLE_MS = 420_000;
const CALL_MS = 700;

export interface WitnessWorldOptions {
  readonly seed: number;
  /** The number of voters. By default there are two, and a third machine can join. */
  readonly size?: number;
  readonly engine?: NodeOptions['engine'];
  readonly leases?: boolean;
  readonly snapshotThreshold?: number | undefined;
  /** Whether the nodes have the `witness` option. Default true. */
  readonly hasOption?: boolean;
  readonly hasArchive?: boolean;
}

/** The machine of each process that is starting, by its clock. */
const starting = new WeakMap<Clock, (replica: Replica) => void>();
const { start } = Replica.prototype;
Replica.prototype.start = function (this: Replica): void {
  starting.get(this.clock)?.(this);
  start.call(this);
};

export class Machine {
  readonly name: string;
  readonly address: string;
  readonly #world: WitnessWorld;
  host: SimulatedHost;
  node: Node | undefined = undefined;
  replica: Replica | undefined = undefined;
  isRunning = false;
  /** Whether the next process behaves like a version without witness support. */
  isOldVersion = false;
  /** Whether the next process has the `witness` option. */
  hasOption: boolean;
  /** Whether the next process has the `join` option. Without it, a member of a larger cluster needs an `id`. */
  joins = true;
  /** The `id` option of the next process. */
  id: bigint | undefined = undefined;
  /** Whether a recovery or restore has left this directory out, so that its node may stop. */
  isExcluded = false;
  /** The lines that such a version keeps, but does not understand. */
  #hidden: Record<string, string | undefined> | undefined = undefined;

  constructor(world: WitnessWorld, name: string) {
    this.#world = world;
    this.name = name;
    this.hasOption = world.options.hasOption ?? true;
    this.address = `${name}.example:9001`;
    this.host = this.#newHost(undefined);
  }

  get state(): WitnessState | undefined {
    return this.replica?.witness.state;
  }

  async start(): Promise<void> {
    if (this.isRunning) return;
    this.isRunning = true;
    const [world, { host, isOldVersion }] = [this.#world, this];
    const { leases, snapshotThreshold, engine, size = 2 } = world.options;
    host.objectsAt = async location =>
      location === ARCHIVE
        ? world.store.at(ARCHIVE).openAs(ARCHIVE, host.clock)
        : world.store.open(location as string, this.name, host.clock);
    starting.set(host.clock, replica => {
      this.replica = replica;
      if (isOldVersion) replica.witness.answer = () => Promise.resolve('unsupported');
    });
    await this.#hideWitness(isOldVersion);
    const node = await Node.start({
      ...{ address: this.address, directory: DIRECTORY, host, insecure: true, leases, snapshotThreshold },
      id: this.id,
      snapshotTrailing: snapshotThreshold,
      engine,
      roles: size > 3 ? { voters: size } : undefined,
      join: this.joins ? world.members.map(({ address }) => address) : undefined,
      witness: this.hasOption && !isOldVersion ? LOCATION : undefined,
      archive: world.options.hasArchive === true ? { to: ARCHIVE } : undefined,
      logger: world.logger(this.name, fields => world.noted(this.name, fields)),
      onFailure: error => {
        if (world.isExpectedFailure(this, error) || this.#isExclusion(error))
          world.scheduler.schedule(0, () => this.host === host && this.end('kill'));
        else world.violated(new Violation(`${this.name} gave up: ${String(error)}`, { cause: error }));
      },
    }).catch((error: unknown) => {
      if (!this.#isExclusion(error)) throw error;
      if (this.host === host) this.end('kill');
      return undefined;
    });
    if (this.host === host) this.node = node;
  }

  #isExclusion(error: unknown): boolean {
    return this.isExcluded && error instanceof DqliteError && error.message.startsWith('this node is excluded');
  }

  end(how: 'kill' | 'crash'): void {
    this.#world.trace(`${this.name}: ${how}`);
    [this.node, this.replica, this.isRunning] = [undefined, undefined, false];
    const { host } = this;
    const crashed = how === 'crash' ? host.crash() : undefined;
    // A machine that has crashed stays silent until its next process starts.
    this.host = crashed?.restart() ?? host.kill();
    if (crashed !== undefined) this.#world.network.powerOff(this.name);
    this.host.files.heal();
  }

  async close(): Promise<void> {
    const { node, host } = this;
    if (node === undefined) return;
    this.node = undefined;
    await this.#world.answered(node.close(), `the clean end of ${this.name}`);
    if (this.host === host) this.end('kill');
  }

  /** Returns the disk as a killed process would leave it. */
  copy(): Disk {
    const { disk } = this.host.files.snapshot();
    disk.locks.clear();
    return disk;
  }

  /** Replaces the disk by a copy, or by an empty one. */
  replaceDisk(disk: Disk | undefined): void {
    this.end('kill');
    this.host.kill();
    this.#hidden = undefined;
    this.isExcluded = false;
    this.host = this.#newHost(disk);
  }

  /** Makes this stopped node and `others` the only members, as `dqlite-node recover` does. Resolves with the warnings. */
  async recover(others: readonly RaftServer[] = []): Promise<string[]> {
    const { host } = this;
    await this.#hideWitness(false);
    const file = await IdFile.open(host.files, DIRECTORY);
    const self = file.self!;
    const { configuration: from } = await inspectRecoverable(host, DIRECTORY);
    const to = { servers: [{ ...self, role: 'voter' as const }, ...others] };
    const index = await forceConfiguration(host, DIRECTORY, to);
    await writeRecovery(file, self, nextRecovery(file, { from, to, index }, host.clock.wallMs()));
    const open = async (location: string) => this.#world.store.open(location, this.name, host.clock);
    return retireWitness(file, self, index, open, host.clock);
  }

  async #hideWitness(isHidden: boolean): Promise<void> {
    const { files, machine, network } = this.host;
    network.net(machine);
    if (isHidden === (this.#hidden !== undefined)) return;
    await files.makeDirectory(DIRECTORY);
    if (!(await files.list(DIRECTORY)).includes(ID_FILE)) return;
    const file = await IdFile.open(files, DIRECTORY);
    const lines = { [SETTING_KEY]: file.note(SETTING_KEY), [BINDING_KEY]: file.note(BINDING_KEY) };
    await file.write(file.self!, this.#hidden ?? { [SETTING_KEY]: undefined, [BINDING_KEY]: undefined });
    this.#hidden = isHidden ? lines : undefined;
  }

  #newHost(disk: Disk | undefined): SimulatedHost {
    const { scheduler, network, random } = this.#world;
    const slowestMs = random.pick([0.5, 0.5, 20]);
    const fileLatencyMs = (source: SeededRandom): number => 0.05 + source.float() * slowestMs;
    return simulatedHost({ seed: random.uint32(), scheduler, network, machine: this.name, disk, fileLatencyMs });
  }
}

export class WitnessWorld extends World {
  readonly options: WitnessWorldOptions;
  readonly random: SeededRandom;
  readonly store: FaultyStore;
  /** The extra one-way latency between a machine and the other machines. */
  readonly linkDelaysMs: Map<string, number>;
  readonly machines: readonly Machine[];
  /** The machines that belong to the cluster. */
  members: readonly Machine[];
  readonly history: History = new History(DATABASE);
  /** The longest pause between two calls of a client. */
  paceMs = 300;
  /** When the last acknowledged write was sent. */
  writtenMs = 0;
  readonly #violation: Promise<never>;
  #violate: (error: Error) => void = () => {};
  readonly #leaders = new Map<number, string>();
  #hasClients = false;

  constructor(options: WitnessWorldOptions, trace: (line: string) => void = () => {}) {
    const latency = randomStreamFor(options.seed, 'latency');
    const delays = new Map<string, number>();
    const delayOf = (...ends: string[]): number =>
      ends.includes('clients') ? 0 : Math.max(...ends.map(name => delays.get(name) ?? 0));
    super(options.seed, trace, (from, to) => 0.2 + latency.float() * 5 + delayOf(from, to));
    this.linkDelaysMs = delays;
    this.options = options;
    this.random = randomStreamFor(options.seed, 'witness');
    this.store = new FaultyStore(randomStreamFor(options.seed, 'store'), this.clientHost.clock);
    this.machines = Array.from({ length: options.size ?? 3 }, (_, index) => new Machine(this, `n${index + 1}`));
    this.members = this.machines.slice(0, options.size ?? 2);
    this.#violation = new Promise((_resolve, reject) => (this.#violate = reject));
    this.#violation.catch(() => {});
  }

  /** Bootstraps a cluster of the members, and runs `script`. Rejects with the first violation. */
  run(script: () => Promise<void>): Promise<void> {
    const live = async (): Promise<void> => {
      await Promise.all(this.members.map(machine => machine.start()));
      const addresses = this.members.map(({ address }) => address);
      await this.answered(new LeaderAccess(this.clientHost, addresses).cluster.bootstrap(), 'the bootstrap');
      await script();
    };
    const end = (): void => {
      this.#hasClients = false;
      for (const machine of this.machines) machine.end('kill');
    };
    return this.scheduler.run(Promise.race([live(), this.#violation]).finally(end));
  }

  /** A node stops if its disk is full while it truncates or replaces its log. */
  isExpectedFailure(_machine: Machine, error: unknown): boolean {
    return isOutOfResources(error);
  }

  violated(error: unknown): void {
    this.#violate(error as Error);
  }

  /** Checks from the log records that no term has two leaders. */
  noted(name: string, { role, term }: { role?: string; term?: number }): void {
    if (role !== 'leader' || term === undefined) return;
    const other = this.#leaders.get(term) ?? name;
    if (other !== name) this.violated(new Violation(`${name} and ${other} both lead term ${term}`));
    this.#leaders.set(term, name);
  }

  /** A node whose disk was replaced may have lost its terms. */
  forgetLeaders(): void {
    this.#leaders.clear();
  }

  get leader(): Machine | undefined {
    return this.members.find(({ replica }) => replica?.engine.isLeading === true);
  }

  /** Whether all members are running and agree on their configuration, and the cluster can survive the loss of any one. */
  get isProtected(): boolean {
    const index = this.leader?.replica!.raft.committedConfigurationIndex;
    return this.members.every(
      ({ node, replica, state }) =>
        node !== undefined &&
        replica!.raft.configurationIndex === index &&
        voters(replica!.raft.configuration).length === this.members.length &&
        state?.protection === (this.members.length === 2 ? 'protected' : 'majority'),
    );
  }

  /** Resolves with whether the condition has become true in time. */
  async reaches(isSo: () => boolean, limitMs: number): Promise<boolean> {
    const endMs = this.scheduler.nowMs + limitMs;
    while (!isSo() && this.scheduler.nowMs < endMs) await this.sleep(50);
    return isSo();
  }

  async until(isSo: () => boolean, what: string, limitMs: number = SETTLE_MS): Promise<void> {
    if (await this.reaches(isSo, limitMs)) return;
    const states = this.members.map(({ name, state }) => `${name} ${JSON.stringify(state)}`);
    throw new Violation(`not within ${limitMs} ms: ${what}; ${states.join('; ')}`);
  }

  protected(): Promise<void> {
    return this.until(() => this.isProtected, 'the cluster is protected');
  }

  /** Resolves when a write that is sent from now on has been acknowledged. */
  writes(limitMs: number): Promise<void> {
    const { nowMs } = this.scheduler;
    return this.until(() => this.writtenMs > nowMs, 'writes resume', limitMs);
  }

  override async connect(database: string): Promise<SimulatedClient> {
    await this.until(() => this.leader !== undefined, 'there is a leader');
    return SimulatedClient.open(this.clientHost.net, this.leader!.address, database);
  }

  /** Checks all rows against the history. */
  async verify(): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await verifyHistory(this, this.history);
      } catch (error) {
        // A late claim can still move the leadership.
        if (!(error instanceof DqliteError) || attempt === 3) throw error;
        await this.sleep(5000);
      }
    }
  }

  async startClients(): Promise<void> {
    await this.verify();
    this.#hasClients = true;
    const { history, random, scheduler } = this;
    const write = async (client: SimulatedClient): Promise<void> => {
      const [transaction, sentMs] = [history.begin(random, 20), scheduler.nowMs];
      history.acknowledge(transaction, await client.execPrepared(INSERT, ...history.values(transaction)));
      this.writtenMs = Math.max(this.writtenMs, sentMs);
    };
    const read = async (client: SimulatedClient): Promise<void> => {
      const floor = history.newest;
      history.sawSummary(await client.query(SUMMARY), floor);
    };
    for (const machine of this.machines) {
      for (const call of [write, read])
        this.#keepCalling(machine, call).catch((error: unknown) => this.violated(error));
    }
  }

  stopClients(): void {
    this.#hasClients = false;
  }

  /** A call that takes too long keeps its connection, because its late response must be correct too. */
  async #keepCalling(machine: Machine, call: (client: SimulatedClient) => Promise<void>): Promise<void> {
    let idle: SimulatedClient | undefined;
    const attempt = async (): Promise<void> => {
      let client = idle;
      idle = undefined;
      try {
        client ??= await SimulatedClient.open(this.clientHost.net, machine.address, DATABASE);
        await call(client);
        if (idle === undefined) [idle, client] = [client, undefined];
      } catch (error) {
        if (!(error instanceof DqliteError)) this.violated(error);
      }
      client?.close();
    };
    while (this.#hasClients) {
      if (machine.replica?.engine.isLeading === true) await Promise.race([attempt(), this.sleep(CALL_MS)]);
      await this.sleep(this.random.float() * this.paceMs);
    }
  }
}
