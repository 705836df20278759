/** The machines of one deployment, in a network of their own. Copies and clones use the same addresses and settings. */

import { Client } from '../../../src/client/client.ts';
import { LeaderAccess } from '../../../src/client/internal.ts';
import { clusterStatus, type ClusterStatus } from '../../../src/client/cluster/index.ts';
import { createClientHost, type Host } from '../../../src/base/host/index.ts';
import { FileError, type Clock, type ObjectStore } from '../../../src/base/host/types.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import {
  simulatedHost,
  SimulatedNetwork,
  SimulatedObjectStore,
  randomStreamFor,
  type Disk,
  type SimulatedHost,
} from '../../../src/base/simulation/index.ts';
import { DIRECTORY } from '../node-world.ts';
import type { World } from '../world.ts';

// Nodes load these when they need them. That takes real time, in which the simulation would continue.
await Promise.all([import('../../../src/node/local-node.ts'), import('../../../src/recovery/index.ts')]);

export const DATABASE = 'x.db';
export const TABLE = 'CREATE TABLE t (n INTEGER PRIMARY KEY, filling)';

const isStorageError = (error: unknown): boolean =>
  error instanceof FileError || (error instanceof DqliteError && ['IO', 'DAMAGED'].includes(error.code));

/** An object store that can hang, and deny each kind of request. */
export class Store extends SimulatedObjectStore {
  denied: readonly (keyof ObjectStore)[] = [];
  /** The machines whose credentials allow no writes. */
  readOnlyFor: readonly Machine[] = [];
  /** While it is set, requests wait for it. */
  hang: Promise<void> | undefined = undefined;

  override openAs(caller: string, clock: Clock): ObjectStore {
    const objects = super.openAs(caller, clock);
    const admit = async (kind: keyof ObjectStore): Promise<void> => {
      await this.hang;
      // All machines use the same location, so only its clock identifies a process.
      const isRevoked = kind === 'write' && this.readOnlyFor.some(({ host }) => host.clock === clock);
      if (!isRevoked && !this.denied.includes(kind)) return;
      await new Promise<void>(resolve => clock.setTimer(10, resolve));
      throw new DqliteError('IO', `${caller}: access denied`);
    };
    return {
      ...objects,
      list: (...args) => admit('list').then(() => objects.list(...args)),
      read: (...args) => admit('read').then(() => objects.read(...args)),
      write: (...args) => admit('write').then(() => objects.write(...args)),
      create: (...args) => admit('write').then(() => objects.create(...args)),
      remove: (...args) => admit('remove').then(() => objects.remove(...args)),
    };
  }

  /** Returns an independent store with the same objects, and without faults. */
  copy(seed: number): Store {
    const copy = new Store(randomStreamFor(seed, 'objects'));
    for (const [name, object] of this.stored) copy.stored.set(name, object);
    return copy;
  }
}

export interface SiteOptions {
  readonly name: string;
  readonly seed: number;
  readonly nodes: number;
  readonly store: Store;
  /** The contents of the secret file. */
  readonly secret: string | undefined;
  readonly settings: Partial<NodeOptions>;
}

export class Machine {
  readonly name: string;
  readonly address: string;
  host: SimulatedHost;
  node: Node | undefined = undefined;
  /** Options in which this machine differs from the others. */
  flags: Partial<NodeOptions> = {};
  /** Added to the time that each file operation takes. */
  diskDelayMs = 0;
  #clockErrorMs = 0;
  readonly #site: Site;

  constructor(site: Site, number: number) {
    this.#site = site;
    this.name = `n${number}`;
    this.address = `${this.name}.example:9001`;
    this.host = this.#hostWith(undefined);
  }

  #hostWith(disk: Disk | undefined): SimulatedHost {
    const { world, network, options, random } = this.#site;
    return simulatedHost({
      seed: random.uint32(),
      scheduler: world.scheduler,
      network,
      machine: this.name,
      objects: options.store,
      disk,
      fileLatencyMs: source => this.diskDelayMs + 0.02 + source.float() * 0.4,
    });
  }

  /** Rejects if the node refuses to start. */
  async start(): Promise<Node> {
    const { world, options, addresses, secret } = this.#site;
    const { host } = this;
    const label = `${options.name} ${this.name}`;
    const starting = Node.start({
      address: this.address,
      directory: DIRECTORY,
      host,
      ...(addresses.length > 1 && { join: addresses }),
      ...(secret === undefined ? { insecure: true } : { secret }),
      ...options.settings,
      ...this.flags,
      logger: world.logger(label),
      // Like `serve`, which exits.
      onFailure: error => {
        world.trace(`${label} stops: ${String(error)}`);
        // Accidents explain only errors about files.
        if (!isStorageError(error)) world.crashed(label, error);
        if (this.host === host) this.kill();
      },
    });
    try {
      return (this.node = await world.answered(starting, `the start of ${label}`, 600_000));
    } catch (error) {
      this.kill();
      throw error;
    }
  }

  kill(): void {
    this.#use(this.host.kill());
  }

  async stop(): Promise<void> {
    const closing = this.node?.close().catch((error: unknown) => this.#site.world.trace(String(error)));
    if (closing !== undefined) await this.#site.world.answered(closing, `the shutdown of ${this.name}`);
    this.kill();
  }

  /** Kills the process, and replaces the disk. */
  mount(disk: Disk): void {
    this.host.kill();
    this.#use(this.#hostWith(disk));
  }

  setClockError(ms: number): void {
    this.host.clock.stepWallClock(ms - this.#clockErrorMs);
    this.#clockErrorMs = ms;
  }

  #use(host: SimulatedHost): void {
    this.node = undefined;
    this.host = host;
    host.clock.stepWallClock(this.#clockErrorMs);
  }
}

export class Site {
  readonly world: World;
  readonly options: SiteOptions;
  readonly random: ReturnType<typeof randomStreamFor>;
  readonly network: SimulatedNetwork;
  readonly machines: readonly Machine[];
  readonly addresses: readonly string[];
  secret: string | undefined;
  readonly #operator: SimulatedHost;
  #clientHost: Host;

  constructor(world: World, options: SiteOptions) {
    const { scheduler } = world;
    const { seed, name, nodes, secret } = options;
    this.world = world;
    this.options = options;
    this.secret = secret;
    this.random = randomStreamFor(seed, name);
    this.network = new SimulatedNetwork({ scheduler, random: randomStreamFor(seed, `network of ${name}`) });
    this.machines = Array.from({ length: nodes }, (_, index) => new Machine(this, index + 1));
    this.addresses = this.machines.map(({ address }) => address);
    this.#operator = simulatedHost({ seed, scheduler, network: this.network, machine: 'operator' });
    this.#clientHost = createClientHost(this.#operator, { secret });
  }

  /** Returns a site with the same settings and empty disks. */
  another(name: string, store: Store, changes: Partial<SiteOptions> = {}): Site {
    const seed = this.random.uint32();
    return new Site(this.world, { ...this.options, name, seed, store, secret: this.secret, ...changes });
  }

  async bootstrap(): Promise<void> {
    await Promise.all(this.machines.map(machine => machine.start()));
    if (this.machines.length === 1) return;
    const access = new LeaderAccess(this.#clientHost, this.addresses, false, undefined, { acquireTimeoutMs: 60_000 });
    await access.cluster.bootstrap();
  }

  /** Replaces the secret file on all machines. */
  setSecret(secret: string): void {
    this.secret = secret;
    for (const { node } of this.machines) node?.renew({ secret });
    this.#clientHost = createClientHost(this.#operator, { secret });
  }

  /** What `dqlite-node status` evaluates. */
  status(): Promise<ClusterStatus> {
    return this.world.answered(clusterStatus(this.#clientHost, this.addresses), 'status');
  }

  async withClient<Result>(work: (db: Client) => Promise<Result>, acquireTimeoutMs: number): Promise<Result> {
    const db = Client.create({ servers: this.addresses, database: DATABASE, acquireTimeoutMs }, this.#clientHost);
    try {
      return await work(db);
    } finally {
      await db.close();
    }
  }

  destroy(): void {
    for (const machine of this.machines) machine.kill();
  }
}
