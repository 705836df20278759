/**
 * Starts generated deployments, which vary the join lists, the DNS answers, the order of starts and the state of the
 * archive. It then cuts their power or destroys their disks. It also replaces each disk as soon as the previous
 * instance has started. The nodes bootstrap with the code of `run`, `embed` and the drivers, or by an operator's
 * command.
 *
 * No second cluster may accept a write while the archive or a machine has the first one's data. A correct deployment
 * must serve, and must come back without DNS and without its archive. `test/node/startup` covers real processes.
 *
 * These cases are excluded, because no node could detect them: nodes with explicit ids, join lists or DNS answers that
 * form disjoint groups, an empty mount point on every machine, and commits that were not archived yet.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Host } from '../../src/base/host/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { randomStreamFor, simulatedHost, SimulatedObjectStore } from '../../src/base/simulation/index.ts';
import type { SimulatedHost } from '../../src/base/simulation/index.ts';
import type { Cluster } from '../../src/client/index.ts';
import { LeaderAccess } from '../../src/client/internal.ts';
import { Node } from '../../src/node/index.ts';
import { runningNodeOf } from '../../src/node/node.ts';
import { waitForCluster, waitUntilJoined } from '../../src/node/startup/wait.ts';
import { seeds } from '../support/seeds.ts';
import { DIRECTORY } from './node-world.ts';
import { SimulatedClient } from './simulated-client.ts';
import { World } from './world.ts';

// Nodes load these lazily. That takes real time, during which the simulation would advance.
await import('../../src/client/cluster/index.ts');
await import('../../src/recovery/index.ts');

const SHARED_NAME = '_dqlite._tcp.db.example';
const POLL_MS = 1000;
/** Long enough for every node to try to bootstrap several times, and for the archive to get all commits. */
const SETTLE_MS = 30_000;
const SLOW_ARCHIVE_MS = 8000;
const APPLICATION_WAIT_MS = 10_000;

const LISTS = ['complete', 'a shared name', 'missing on the first node', 'only itself on the first node'] as const;
const WAYS = ['serve', 'run', 'an application'] as const;
const DISASTERS = [
  'a power cut',
  'the loss of the first disk',
  'the loss of all disks',
  'new machines',
  'new machines and an unreadable archive',
  'new machines, of which the first has not mounted the archive',
] as const;

interface Deployment {
  readonly size: number;
  readonly list: (typeof LISTS)[number];
  readonly hasArchive: boolean;
  readonly way: (typeof WAYS)[number];
}

class Machine {
  readonly address: string;
  host: SimulatedHost;
  node: Node | undefined = undefined;
  hasBeenMember = false;

  constructor(world: BootstrapWorld, name: string, objects: SimulatedObjectStore) {
    const { seed, scheduler, network } = world;
    this.address = `${name}.example:9001`;
    this.host = simulatedHost({ seed: seed + world.nextDisk++, scheduler, network, machine: name, objects });
  }

  cutPower(): void {
    this.node = undefined;
    this.host = this.host.crash().restart();
  }
}

class BootstrapWorld extends World {
  readonly seed: number;
  readonly archive: SimulatedObjectStore;
  nextDisk = 0;
  machines: Machine[];
  dns: 'only the asking machine' | 'complete' | 'down' = 'only the asking machine';
  readonly #deployment: Deployment;

  constructor(seed: number, deployment: Deployment) {
    super(seed, () => {});
    this.seed = seed;
    this.#deployment = deployment;
    this.archive = new SimulatedObjectStore(randomStreamFor(seed, 'archive'));
    this.machines = Array.from({ length: deployment.size }, (_, i) => new Machine(this, `n${i}`, this.archive));
  }

  override connect(database: string, { address } = this.machines[0]!): Promise<SimulatedClient> {
    return SimulatedClient.open(this.clientHost.net, address, database);
  }

  /** Starts the machines that are down, in a random order. */
  startAll(): void {
    const random = randomStreamFor(this.seed + this.nextDisk, 'starts');
    for (const machine of this.machines.filter(({ node }) => node === undefined))
      void this.sleep(random.float() * random.pick([10, 10_000])).then(() => this.runInstance(machine));
  }

  async startWithoutBootstrap(): Promise<void> {
    for (const machine of this.machines) machine.node = await this.#startNode(machine);
  }

  clusterOf({ host }: Machine): Cluster {
    const servers = this.machines.map(({ address }) => address);
    return new LeaderAccess(host, servers, false, undefined, { acquireTimeoutMs: POLL_MS }).cluster;
  }

  #startNode(machine: Machine): Promise<Node> {
    const { host, address } = machine;
    const archive = this.#deployment.hasArchive ? '/archive' : undefined;
    const options = { address, directory: DIRECTORY, join: this.#joinListOf(machine), archive, insecure: true };
    return Node.start({ ...options, host, logger: this.logger(address) });
  }

  #joinListOf(machine: Machine): string[] | undefined {
    const { list } = this.#deployment;
    if (list === 'a shared name') return [SHARED_NAME];
    if (list === 'complete' || machine !== this.machines[0]) return this.machines.map(({ address }) => address);
    return list === 'missing on the first node' ? undefined : [machine.address];
  }

  #resolve(name: string, machine: Machine): Promise<string[]> | undefined {
    if (name !== SHARED_NAME) return undefined;
    const visible = { 'only the asking machine': [machine], complete: this.machines, down: [{ address: name }] };
    return Promise.resolve(visible[this.dns].map(({ address }) => address));
  }

  /** Resolves when the instance has started. Retries after a refusal, like a service manager. */
  async runInstance(machine: Machine): Promise<void> {
    const { host, address } = machine;
    (host as Host).serversAt = name => this.#resolve(name, machine);
    while (machine.host === host) {
      try {
        machine.node ??= await this.#startNode(machine);
        if (await this.#awaitCluster(machine, machine.node)) break;
      } catch (error) {
        if (!(error instanceof DqliteError)) this.crashed(address, error);
      }
      await this.sleep(POLL_MS * (1 + (host.random.uint32() % 100) / 100));
    }
  }

  async #awaitCluster(machine: Machine, node: Node): Promise<boolean> {
    const { host, address } = machine;
    const { way, list } = this.#deployment;
    // With a shared name, the operator bootstraps in every case.
    if (way === 'serve' || list === 'a shared name') {
      await new LeaderAccess(host, [address], false, undefined, { acquireTimeoutMs: POLL_MS }).cluster.bootstrap();
      if (way === 'serve') return node.role !== undefined;
    }
    const servers = this.#joinListOf(machine) ?? [address];
    const wait = { clock: host.clock, timeoutMs: way === 'run' ? Infinity : APPLICATION_WAIT_MS, report: () => {} };
    await waitForCluster({
      ...{ ...wait, servers },
      connect: async acquireTimeoutMs => new LeaderAccess(host, servers, false, undefined, { acquireTimeoutMs }),
      mayBootstrap: () => node.role === undefined,
      ...(way === 'run' && { isReady: () => node.role !== undefined }),
    });
    await waitUntilJoined(() => runningNodeOf(node).state.joining, wait);
    return true;
  }

  /** Lets the nodes run, and then writes a row on each leader. Returns how many rows each of them has. */
  async settleAndWrite(): Promise<bigint[]> {
    await this.sleep(SETTLE_MS);
    const counts: bigint[] = [];
    for (const machine of this.machines.filter(({ node }) => node?.isLeader === true)) {
      const client = await this.connect('app.db', machine);
      await this.answered(client.exec('CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)'), 'a write');
      counts.push((await client.query('SELECT count(*) FROM t'))[0]![0] as bigint);
      client.close();
    }
    await this.sleep(SETTLE_MS / 3);
    for (const machine of this.machines) machine.hasBeenMember ||= machine.node?.role !== undefined;
    return counts;
  }

  /** Gives a machine an empty disk, and optionally another address or another view of the archive. */
  replace(position: number, prefix = 'n', objects = this.archive): void {
    this.machines[position]!.cutPower();
    this.machines[position] = new Machine(this, `${prefix}${position}`, objects);
  }
}

function strike(world: BootstrapWorld, disaster: (typeof DISASTERS)[number]): void {
  if (disaster === 'a power cut' || disaster.endsWith('unreadable archive'))
    world.archive.faults = { failureRate: 1, listLagMs: 0 };
  if (disaster === 'a power cut') {
    world.dns = 'down';
    for (const machine of world.machines) machine.cutPower();
  } else if (disaster === 'the loss of the first disk') {
    world.replace(0);
  } else {
    for (const position of world.machines.keys()) world.replace(position, disaster.startsWith('new') ? 'new' : 'n');
    if (disaster.endsWith('mounted the archive'))
      world.replace(0, 'new', new SimulatedObjectStore(randomStreamFor(world.seed, 'mount point')));
  }
}

async function play(
  world: BootstrapWorld,
  deployment: Deployment,
  disaster: (typeof DISASTERS)[number],
): Promise<void> {
  const { size, list, hasArchive } = deployment;
  world.startAll();
  if (list === 'a shared name') assert.deepEqual(await world.settleAndWrite(), [], 'DNS lists no other node yet');
  world.dns = 'complete';
  assert.deepEqual(await world.settleAndWrite(), [1n], 'one cluster serves');

  strike(world, disaster);
  const hasSurvivor = world.machines.some(({ hasBeenMember }) => hasBeenMember);
  world.startAll();
  const counts = await world.settleAndWrite();
  const isGrown = list === 'complete' || list === 'a shared name';
  const hasQuorum = disaster === 'a power cut' || (hasSurvivor && isGrown && size === 3);
  // A node that asks no other cannot know that its mount point is empty.
  const isArchiveVisible = hasArchive && (!disaster.endsWith('mounted the archive') || (isGrown && size > 1));
  if (hasQuorum) assert.deepEqual(counts, [2n], 'the cluster serves its data');
  else if (hasSurvivor || isArchiveVisible) assert.ok(!counts.includes(1n), 'an empty cluster serves');
  else assert.deepEqual(counts, [1n], 'a new cluster starts, because no data is known');
}

for (const seed of seeds(LISTS.length * DISASTERS.length)) {
  const random = randomStreamFor(seed, 'deployment');
  const list = LISTS[seed % LISTS.length]!;
  const disaster = DISASTERS[Math.floor(seed / LISTS.length) % DISASTERS.length]!;
  const size = random.pick(list === 'a shared name' ? [2, 3] : [1, 2, 3, 3]);
  const hasArchive = disaster.startsWith('new') || random.chance(0.5);
  const way = random.pick(WAYS);
  const nodes = `a deployment of ${size} under ${way} ${hasArchive ? 'with' : 'without'} an archive, whose join list is ${list}`;
  test(`seed ${seed}: ${nodes}, starts no empty cluster after ${disaster}`, () => {
    const deployment = { size, list, hasArchive, way };
    const world = new BootstrapWorld(seed, deployment);
    return world.scheduler.run(play(world, deployment, disaster));
  });
}

/** Replaces each disk as soon as the previous instance has started. Some instances lose power once while they join. */
async function rollOut(world: BootstrapWorld): Promise<void> {
  const random = randomStreamFor(world.seed, 'rollout');
  world.dns = 'complete';
  await Promise.all(world.machines.map(machine => world.runInstance(machine)));
  assert.deepEqual(await world.settleAndWrite(), [1n]);
  for (const position of world.machines.keys()) {
    world.replace(position);
    const machine = world.machines[position]!;
    if (random.chance(0.5)) {
      void world.runInstance(machine);
      await world.sleep(random.float() * random.pick([200, 8000]));
      machine.cutPower();
    }
    await world.answered(world.runInstance(machine), 'the start of an instance', SETTLE_MS * 4);
  }
  assert.deepEqual(await world.settleAndWrite(), [2n], 'the cluster serves its data');
}

for (const seed of seeds(6)) {
  test(`seed ${seed}: a rollout that replaces every disk keeps the quorum and the data`, () => {
    const world = new BootstrapWorld(seed, { size: 3, list: 'complete', hasArchive: false, way: 'an application' });
    return world.scheduler.run(rollOut(world));
  });
}

test('a cluster is bootstrapped if each node needs several seconds to reach the archive', () => {
  const world = new BootstrapWorld(1, { size: 3, list: 'complete', hasArchive: true, way: 'serve' });
  world.archive.delayMs = () => SLOW_ARCHIVE_MS;
  return world.scheduler.run(
    (async () => {
      await world.startWithoutBootstrap();
      const results = await Promise.all(world.machines.map(machine => world.clusterOf(machine).bootstrap()));
      assert.deepEqual(results.toSorted(), [false, false, true]);
    })(),
  );
});

test('all callers of bootstrap() learn why it failed', () => {
  const world = new BootstrapWorld(1, { size: 3, list: 'complete', hasArchive: true, way: 'serve' });
  world.archive.delayMs = () => SLOW_ARCHIVE_MS;
  world.archive.faults = { failureRate: 1, listLagMs: 0 };
  return world.scheduler.run(
    (async () => {
      await world.startWithoutBootstrap();
      await Promise.all(
        world.machines.map(machine => assert.rejects(world.clusterOf(machine).bootstrap(), /cannot determine whether/)),
      );
    })(),
  );
});
