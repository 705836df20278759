/**
 * A deterministic, seeded run of three or five nodes with several clients (`npm run sim -- --kind cluster`):
 * partitions, slow networks, disks and CPUs, full, failing and lost disks, suspended machines, lost connections, kills,
 * graceful shutdowns, power failures of one node or all, leadership transfers and role changes. Depending on the seed,
 * 10% or 70% of the faults are scripted leader changes (`leader-faults.ts`).
 *
 * `History` checks the responses to clients. At the end, all nodes are running and connected. There must then be a
 * leader that commits, and every acknowledged write must exist. The databases must be byte-identical on all nodes, and
 * pass `integrity_check`.
 *
 * - In half of the runs, nodes join automatically and change addresses, and the leader assigns roles and removes
 *   members that stay down.
 * - In every fifth seed, all reads and writes move to worker threads. In a third of those, transactions move at a
 *   random statement and are replayed.
 * - All runs replicate with page deltas. In every seventh seed, bits flip in their bases, so members must detect that
 *   and fall back to full pages. In the other seeds, a mismatch is a failure.
 *
 * `npm run stress -- mutants-shipping` injects bugs into the applications' paths (`applications.ts`), early responses
 * and page deltas, which this simulation must find.
 */

import { createHash } from 'node:crypto';
import { Client } from '../../src/client/client.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Applications } from './applications.ts';
import { intactSlots } from './bit-rot.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { cancelHolders, EmbeddedClients } from './embedded-clients.ts';
import { Forker } from './forker.ts';
import { History, Violation } from './history.ts';
import { LeaderFaults } from './leader-faults.ts';
import { watchMovedTransactions } from './moved-transactions.ts';
import { LocalReader } from './local-reader.ts';
import { DELTA_MISMATCH, watchPageDeltas } from './page-deltas.ts';
import { countLockEvents } from './lock-events.ts';
import { countPageEvents } from './page-events.ts';
import { Paging } from './paging.ts';
import { watchPlacements } from './placements.ts';
import { OnceCounter } from '../support/client/once-counter.ts';
import type { SimulationOptions, SimulationReport } from './simulation.ts';
import { SharedSockets } from './shared-sockets.ts';
import { SimulatedClient } from './simulated-client.ts';
import { Worker, type Surroundings } from './worker.ts';
import { SHORT_TIMEOUTS, verifyHistory } from './world.ts';

export const DEFAULT_HAPPENINGS = 25;
const NODES = [3, 3, 3, 5];
/** Cluster sizes if the leader manages roles. More than three nodes result in standbys. */
const NODES_WITH_ROLES = [3, 4, 5, 5];
/** The share of a run's faults that are sequences around a change of the leader. */
const LEADER_BIASES = [0.1, 0.1, 0.7];
/** New clients of each database at a leader that has lost its majority. */
const CROWD = 4;
const DATABASES = ['first.db', 'second.db'];
const COUNTER = 'counter.db';
/** How long a call of the counter waits for a leader. */
const COUNTER_MS = 1000;
/** By then, responses in flight have arrived or are lost. */
const QUIET_MS = 2000;
/** By then, all nodes have caught up with the leader. */
const SAME_MS = 60_000;
/** A leader without a majority has stepped down by then. */
const DEPOSED_MS = 700;
const WRITE_MS = 30_000;
/** A hung runner holds the write lock for up to 6 s, so a series of them could use up `WRITE_MS`. None begins after this. */
const SETTLE_HANGS_MS = WRITE_MS / 2;
/** A runner that hangs while it is idle fails its next read only after the watchdog's start timeout of 60 s. */
const IDLE_HANG_MS = 65_000;
/** A repair can be abandoned and retried, with pauses of 30 s. */
const REPAIR_MS = 200_000;
const HOUR_MS = 3_600_000;
/** Log messages that show the cluster's automatic actions. */
const COUNTED = [
  DELTA_MISMATCH,
  'a member has another role',
  'the damaged data was replaced by a snapshot from another node',
  'a member was removed from the cluster',
  'another node votes in place of this one, which stops',
  'removing the member that this node was at its former address',
];
/** Shorter than some outages. */
const REPLACE_AFTER_MS = 2000;
const REMOVE_AFTER_MS = 5000;
/** Beside embedded clients, this share of the faults follows the suspension of a leader. */
const SUSPENSION_RATE = 0.15;
/** A leader with a shorter idle timeout grants no lock. */
const GRANTING_TIMEOUTS = { ...SHORT_TIMEOUTS, transactionIdleTimeoutMs: 1000 };

export async function simulateCluster(options: SimulationOptions): Promise<SimulationReport> {
  // Nodes load this module lazily. That takes real time, during which simulated time would advance.
  await Promise.all([import('../../src/client/cluster/index.ts'), import('../../src/client/index.ts')]);
  const simulation = new ClusterSimulation(options);
  let failure: Error | undefined;
  try {
    await simulation.run();
  } catch (error) {
    failure = error instanceof Error ? error : new Error(String(error));
  }
  const { hash, counts } = simulation;
  return { seed: options.seed, failure, hash, counts };
}

class ClusterSimulation {
  readonly counts: Record<string, number> = {};
  readonly #sockets: SharedSockets;
  #workerCount = 0;
  readonly #options: SimulationOptions;
  readonly #random: SeededRandom;
  readonly #world: ClusterWorld;
  readonly #paging: Paging | undefined;
  readonly #histories = DATABASES.map(name => new History(name));
  readonly #workers: Worker[];
  readonly #forker: Forker;
  readonly #hash = createHash('sha256');
  #slowDisks = 1;
  #slowNetwork = 1;
  /** Whether the leader manages the members' roles. */
  readonly #managesRoles: boolean;
  /** Disks may fail in this run, so clients may get disk errors until it ends. */
  #hasFaults = false;
  /** Long statements run on threads, which may hang. */
  readonly #hasRunners: boolean;
  #runnersHang = false;
  #hangsEndMs = Infinity;
  /** Clients that are started for a single fault, and their count so far. */
  readonly #visits: Promise<unknown>[] = [];
  #visitors = 0;
  readonly #forks: Promise<void>[] = [];
  #applications: Applications | undefined = undefined;
  #embedded: EmbeddedClients | undefined = undefined;

  constructor(options: SimulationOptions) {
    this.#options = options;
    const { seed, sabotage } = options;
    const random = randomStreamFor(seed, 'simulation');
    const latencies = randomStreamFor(seed, 'latencies');
    this.#random = random;
    this.#paging = Paging.of(options);
    this.#managesRoles = randomStreamFor(seed, 'roles').chance(0.5);
    this.#hasRunners = options.onRunners ?? seed % 5 === 0;
    const runners = randomStreamFor(seed, 'runners');
    const runnerHangs = (): boolean => {
      const hangs = this.#runnersHang && this.#world.scheduler.nowMs < this.#hangsEndMs && runners.chance(0.05);
      if (hangs) this.#count('hanging runner');
      return hangs;
    };
    this.#world = new ClusterWorld(
      {
        runnerHangs: this.#hasRunners ? runnerHangs : undefined,
        seed,
        sabotage,
        lockTimeouts: options.embedsClients === true ? GRANTING_TIMEOUTS : undefined,
        nodes: random.pick(this.#managesRoles ? NODES_WITH_ROLES : NODES),
        snapshotThreshold: random.pick([0, 10, 50, 200]),
        snapshotTrailing: random.pick([0, 5, 100]),
        ...this.#paging?.options,
        roles: this.#managesRoles ? { replaceAfterMs: REPLACE_AFTER_MS, removeAfterMs: REMOVE_AFTER_MS } : undefined,
        // Usually small, so that entry buffers are reused and lagging followers are served from disk.
        logCacheBytes: randomStreamFor(seed, 'cache').pick([0, 100_000, 32 * 2 ** 20]),
        // The largest transactions change about twenty pages.
        divideBytes: randomStreamFor(seed, 'parts').pick([8192, 20_480, undefined]),
        fileLatencyMs: source => (0.02 + source.float() * 0.4) * this.#slowDisks,
        latencyMs: () => (0.2 + latencies.float() * 0.8) * this.#slowNetwork,
      },
      line => {
        const counted = COUNTED.find(message => line.endsWith(message));
        if (counted !== undefined) this.#count(counted);
        if (counted === DELTA_MISMATCH && !('damaged bases' in this.counts)) this.#world.violated(new Violation(line));
        this.#note(line);
      },
    );
    const world = this.#world;
    this.#sockets = new SharedSockets(world.clientHost.net, world.clientHost.clock, () => this.#count('channels'));
    this.#forker = new Forker(world, DATABASES[0]!);
    // Workers hold the lock for long, which would leave embedded clients few turns.
    const workerCount = options.embedsClients === true ? 1 : 2 + random.below(5);
    this.#workers = Array.from({ length: workerCount }, (_, number) =>
      this.#worker(`client ${number}`, this.#histories[random.chance(0.7) ? 0 : 1]!, () => world.addresses),
    );
  }

  #worker(name: string, history: History, addresses: () => readonly string[]): Worker {
    const world = this.#world;
    const surroundings: Surroundings = {
      get addresses() {
        return addresses();
      },
      net: world.clientHost.net,
      // One worker in three has dedicated sockets.
      sockets: this.#workerCount++ % 3 === 1 ? undefined : this.#sockets,
      sleep: ms => world.sleep(ms),
      answered: (work, what) => world.answered(work, what),
      explains: what =>
        // The watchdog may end a runner long after it began to hang.
        what === 'failover' || (what === 'hanging' && this.#hasRunners) || (this.#hasFaults && what !== 'closing'),
      trace: line => this.#note(line),
      movesWrites: this.#hasRunners,
      hasLockBarrier: true,
    };
    return new Worker(name, history, surroundings, randomStreamFor(this.#options.seed, name));
  }

  /** Sends new clients to one node, until the returned function is called. */
  #crowd({ address }: Member, onlyQueues = false): () => void {
    if (this.#embedded !== undefined) return this.#embedded.crowd();
    const crowd = this.#histories.flatMap(history =>
      Array.from({ length: CROWD }, () => this.#worker(`visitor ${++this.#visitors}`, history, () => [address])),
    );
    this.#visits.push(
      Promise.all(crowd.map(worker => worker.run(onlyQueues))).catch((error: unknown) =>
        this.#world.violated(error as Error),
      ),
    );
    return () => crowd.forEach(worker => worker.stop());
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.#world.scheduler.eventCount)).digest('hex');
  }

  async run(): Promise<void> {
    const { scheduler, violation } = this.#world;
    const stopCounting = countPageEvents(what => this.#count(what));
    const stopCountingHolders = countLockEvents(what => this.#count(what));
    const stopCountingPlacements = watchPlacements(placement => this.#count(`transactions ${placement}`));
    const { seed, damagesBases = seed % 7 === 2 } = this.#options;
    const stopWatching = watchPageDeltas(
      what => this.#count(what),
      damagesBases ? randomStreamFor(seed, 'bases') : undefined,
    );
    const stopCanceling = cancelHolders(randomStreamFor(seed, 'cancellations'), what => this.#count(what));
    const movesLate = this.#hasRunners && seed % 3 === 0;
    const stopMoving = watchMovedTransactions(
      what => this.#count(what),
      movesLate ? randomStreamFor(seed, 'moves') : undefined,
    );
    try {
      await scheduler.run(Promise.race([this.#live(), violation]));
    } finally {
      stopCounting();
      stopCountingHolders();
      stopCountingPlacements();
      stopWatching();
      stopCanceling();
      stopMoving();
      this.#applications?.close();
      for (const { acknowledged, refused, found, reads } of this.#histories) {
        for (const [what, count] of Object.entries({ acknowledged, refused, found, reads })) this.#count(what, count);
      }
      this.#count('events', scheduler.eventCount);
      for (const { codes } of this.#workers) for (const [code, count] of codes) this.#count(`failure ${code}`, count);
    }
  }

  async #live(): Promise<void> {
    const { steps = DEFAULT_HAPPENINGS } = this.#options;
    const world = this.#world;
    await world.found();
    for (const history of this.#histories) await verifyHistory(world, history);
    const working = Promise.all(this.#workers.map(worker => worker.run()));
    const { seed, readsLocally = seed % 13 === 12 } = this.#options;
    const readers = readsLocally ? this.#localReaders() : [];
    const reading = Promise.all(readers.map(reader => reader.run()));
    const { countsOnce = seed % 13 === 11 } = this.#options;
    const counter = countsOnce ? this.#counter() : undefined;
    reading.catch((error: unknown) => world.violated(error as Violation));
    const faults = new LeaderFaults(
      world,
      this.#random,
      what => this.#count(what),
      (leader, onlyQueues) => this.#crowd(leader, onlyQueues),
    );
    const { embedsClients = false } = this.#options;
    if (!embedsClients || seed % 4 === 0) this.#applications = this.#startApplications(faults);
    if (embedsClients)
      this.#embedded = new EmbeddedClients(world, seed, this.#histories[0]!, faults, what => this.#count(what));
    const broken = working.then(() => new Promise<never>(() => {}));
    const happenings = [this.#end, this.#end, this.#end, this.#isolate, this.#isolate, this.#isolate, this.#split];
    happenings.push(this.#halve, this.#transfer, this.#transfer, this.#reset, this.#leave, this.#slow, this.#fill);
    happenings.push(this.#pause, this.#pause, this.#starve, this.#shrink, this.#shrink, this.#shrink);
    const losses = this.#managesRoles ? [this.#wipe, this.#move, this.#move] : [this.#wipe, this.#wipe];
    happenings.push(this.#stop, this.#stop, this.#blackOut, this.#blackOut, ...losses);
    if (this.#managesRoles) happenings.push(this.#beAway);
    happenings.push(this.#fault, this.#assign, this.#heal, this.#heal, this.#restart, this.#restart, this.#replace);
    const { returnLeadership, deposeLeader, loseMajority, cutOffHolders, interruptRequest } = faults;
    const aroundLeader = [returnLeadership, returnLeadership, deposeLeader, loseMajority, loseMajority];
    aroundLeader.push(interruptRequest, interruptRequest, interruptRequest, cutOffHolders, cutOffHolders);
    const { cutsOffHolders = false } = this.#options;
    if (cutsOffHolders) aroundLeader.fill(cutOffHolders);
    const bias = cutsOffHolders ? 1 : this.#random.pick(LEADER_BIASES);
    this.#runnersHang = true;
    for (let step = 0; step < steps; step++) {
      if (this.#paging?.isRotDue(this.#options.rots) === true) await Promise.race([this.#rot(this.#paging), broken]);
      if (this.#paging?.isFaultDue() === true) this.#pageFault(this.#paging);
      if (this.#paging?.isForkDue() === true) this.#fork();
      if (this.#paging?.isInterruptionDue() === true) await Promise.race([this.#interruptVacuum(), broken]);
      if (embedsClients && this.#random.chance(SUSPENSION_RATE)) await Promise.race([faults.suspendLeader(), broken]);
      const isAroundLeader = this.#random.chance(bias);
      const happening = isAroundLeader
        ? this.#random.pick(aroundLeader).call(faults)
        : this.#random.pick(happenings).call(this);
      await Promise.race([happening, broken]);
      await Promise.race([world.sleep(this.#random.float() * this.#random.pick([10, 200, 1500])), broken]);
      if (!this.#random.chance(0.15)) continue;
      await Promise.race([this.#settle(), broken]);
      // At most other times, the cluster could not tolerate the loss of another disk.
      if (this.#random.chance(0.7)) await Promise.race([this.#random.pick(losses).call(this), broken]);
    }
    this.#runnersHang = false;
    await Promise.race([this.#settle(), broken]);
    for (const worker of this.#workers) worker.stop();
    this.#applications?.stop();
    if (this.#embedded !== undefined) await world.answered(this.#embedded.stop(), 'the end of the embedded clients');
    await world.answered(Promise.all([working, ...this.#visits]), 'the end of the clients');
    if (this.#applications !== undefined)
      await world.answered(this.#applications.running, 'the end of the applications');
    for (const reader of readers) reader.isOver = true;
    await world.answered(reading, 'the end of the local readers');
    if (counter !== undefined) {
      await world.answered(counter.verify(), 'the end of the counter', WRITE_MS);
      this.#count('counted once', counter.added);
    }
    for (const { reads, readsWithToken } of readers) {
      this.#count('local reads', reads);
      this.#count('local reads with a token', readsWithToken);
    }
    await world.answered(Promise.allSettled(this.#forks), 'the end of the forks', SAME_MS);
    await this.#verify();
    for (const member of world.members) await member.close();
  }

  #startApplications(faults: LeaderFaults): Applications {
    const explains = (code: string): boolean =>
      (this.#hasFaults && /^SQLITE_(FULL|IOERR)/.test(code)) || (this.#hasRunners && code === 'SQLITE_INTERRUPT');
    const count = (what: string, by?: number): void => this.#count(what, by);
    const applications = new Applications(this.#world, this.#options.seed, this.#histories[0]!, faults, {
      explains,
      count,
    });
    applications.running.catch((error: unknown) => this.#world.violated(error as Violation));
    return applications;
  }

  #counter(): OnceCounter {
    const { clientHost, servers } = this.#world;
    const db = Client.create({ servers, database: COUNTER, acquireTimeoutMs: COUNTER_MS }, clientHost);
    return new OnceCounter(db, () => this.#world.sleep(50));
  }

  #localReaders(): LocalReader[] {
    return this.#world.members.map(member => new LocalReader(this.#world, member, this.#histories[0]!));
  }

  /** Waits until the cluster is healthy: it has a leader, and writes succeed. */
  async #settle(): Promise<void> {
    const world = this.#world;
    this.#note('all is well');
    this.#count('settled');
    world.network.heal();
    this.#slowDisks = 1;
    this.#slowNetwork = 1;
    for (const member of world.members) {
      member.host.processor.costMs = () => 0;
      if (member.hasFaults && member.isRunning) member.end('kill');
      if (!member.isRunning) await this.#start(member);
    }
    // A client that waits for a powered-off machine eventually detects it.
    world.clientHost.net.resetConnections();
    this.#hangsEndMs = world.scheduler.nowMs + SETTLE_HANGS_MS;
    // The read that meets a hung idle runner may belong to the transaction that holds the write lock.
    const writeMs = WRITE_MS + ('hanging runner' in this.counts ? IDLE_HANG_MS : 0);
    await world.answered(this.#write(), 'a write to a cluster that is well', writeMs);
    this.#hangsEndMs = Infinity;
    const checked = await world.answered(world.checkIntegrity(DATABASES[0]!), 'integrity_check', IDLE_HANG_MS);
    this.#count('integrity checks', checked);
  }

  async #write(): Promise<void> {
    for (;;) {
      const client = await this.#world.connect(DATABASES[0]!);
      try {
        await client.exec('UPDATE ballast SET bytes = bytes WHERE id = 1');
        return;
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        await this.#world.sleep(50);
      } finally {
        client.close();
      }
    }
  }

  /** With no client active, resolves in-doubt writes and checks that all nodes agree. */
  async #verify(): Promise<void> {
    const world = this.#world;
    await world.sleep(QUIET_MS);
    if (this.#managesRoles)
      await world.answered(this.#rolesGiven(), 'three nodes vote, and the others have all data', SAME_MS);
    else await world.answered(this.#makeVoters(), 'all nodes become voters', WRITE_MS);
    await world.answered(this.#write(), 'the last write', WRITE_MS);
    for (const history of this.#histories) {
      history.life++;
      await world.answered(this.#verifyHistory(history), `${history.name} is read`, WRITE_MS);
      await world.answered(this.#same(history.name), `${history.name} is the same on all nodes`, SAME_MS);
      await world.answered(this.#intact(history.name), `integrity_check of ${history.name} on all nodes`, SAME_MS);
    }
    for (const copy of this.#forker.copies) {
      await world.answered(this.#same(copy), `${copy} is the same on all nodes`, SAME_MS);
      await world.answered(this.#intact(copy), `integrity_check of ${copy} on all nodes`, SAME_MS);
    }
  }

  async #intact(database: string): Promise<void> {
    const world = this.#world;
    while ((await world.checkIntegrity(database)) < world.members.length) await world.sleep(100);
    this.#count('integrity checks', world.members.length);
  }

  /** The leader may still change. The connection then closes, and the check is retried on the next leader. */
  async #verifyHistory(history: Parameters<typeof verifyHistory>[1]): Promise<void> {
    for (;;) {
      try {
        return await verifyHistory(this.#world, history);
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        await this.#world.sleep(100);
      }
    }
  }

  /** Waits until the leader has assigned the expected roles to all members. */
  async #rolesGiven(): Promise<void> {
    const { cluster, members } = this.#world;
    for (;;) {
      try {
        const roles = (await cluster.servers()).map(({ role }) => role);
        const voters = roles.filter(role => role === 'voter').length;
        if (roles.length === members.length && voters % 2 === 1 && voters >= 3 && !roles.includes('spare')) return;
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
      }
      await this.#world.sleep(100);
    }
  }

  /** A spare has no data. */
  async #makeVoters(): Promise<void> {
    const { cluster } = this.#world;
    for (;;) {
      try {
        const other = (await cluster.servers()).find(({ role }) => role !== 'voter');
        if (other === undefined) return;
        await cluster.assign(other.id, 'voter');
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        await this.#world.sleep(100);
      }
    }
  }

  async #same(database: string): Promise<void> {
    // Dumps are slow to simulate, and replicas that have diverged are polled until the deadline.
    for (let pauseMs = 100; ; pauseMs = Math.min(2 * pauseMs, 2000)) {
      const dumps = await Promise.all(this.#world.members.map(member => this.#world.dump(member, database)));
      const [first] = dumps;
      if (dumps.every(dump => dump !== undefined && first !== undefined && Buffer.compare(dump, first) === 0)) {
        this.#note(`${database}: ${createHash('sha256').update(first!).digest('hex')}`);
        return;
      }
      await this.#world.sleep(pauseMs);
    }
  }

  // --- What happens ---------------------------------------------------------------------------------------------

  async #start(member: Member): Promise<void> {
    await this.#world.answered(member.start(), `the start of ${member.machine}`);
  }

  /** Shrinks a database if this node is the leader, so that all nodes take snapshots and compact their logs. */
  async #shrink(): Promise<void> {
    const { address } = this.#someone();
    this.#attempt(this.#vacuum(address, this.#random.pick(DATABASES)), 'shrunk');
  }

  #fork(): void {
    this.#forks.push(this.#forker.fork());
    this.#attempt(this.#forks.at(-1)!, 'forks');
  }

  /** The leader loses its majority, often between the parts of a transaction that has spilled. */
  async #interruptVacuum(): Promise<void> {
    const world = this.#world;
    const leader = world.leader();
    if (leader === undefined) return;
    this.#attempt(this.#vacuum(leader.address, this.#random.pick(DATABASES)), 'shrunk');
    await world.sleep(this.#random.float() * this.#random.pick([30, 150]));
    this.#note(`${leader.machine} is cut off during a large transaction`);
    const others = world.members.filter(member => member !== leader).map(({ machine }) => machine);
    world.network.partition([leader.machine], others);
    await world.sleep(DEPOSED_MS);
    world.network.heal();
  }

  async #vacuum(address: string, database: string): Promise<void> {
    const client = await SimulatedClient.open(this.#world.clientHost.net, address, database);
    try {
      await client.exec(
        'INSERT INTO ballast (bytes) VALUES (zeroblob(50000)); DELETE FROM ballast WHERE id > 1; VACUUM',
      );
    } finally {
      client.close();
    }
  }

  /** Terminates a node, often the leader. */
  async #end(): Promise<void> {
    const how = this.#random.pick(['kill', 'crash'] as const);
    this.#count(how);
    this.#someone().end(how);
    if (how === 'kill') return;
    this.#world.scheduler.schedule(this.#random.float() * 3000, () => this.#world.clientHost.net.resetConnections());
  }

  /** All machines lose power at the same time. */
  async #blackOut(): Promise<void> {
    const { members, clientHost } = this.#world;
    this.#count('power failures of all');
    for (const member of members) member.end('crash');
    clientHost.net.resetConnections();
    await this.#restart();
  }

  async #restart(): Promise<void> {
    for (const member of this.#world.members) if (!member.isRunning) await this.#start(member);
  }

  /** Terminates a node during its startup. */
  async #replace(): Promise<void> {
    const member = this.#someone();
    if (member.isRunning) member.end('crash');
    void member.start().catch((error: unknown) => this.#world.violated(error as Error));
    await this.#world.sleep(this.#random.float() * 20);
    member.end(this.#random.pick(['kill', 'crash']));
    this.#count('interrupted starts');
    await this.#start(member);
  }

  /** Partitions one node from the others, sometimes also from the clients, or only in one direction. */
  async #isolate(): Promise<void> {
    const { network, members } = this.#world;
    const { machine } = this.#someone();
    const others = members.map(member => member.machine).filter(name => name !== machine);
    if (this.#random.chance(0.3)) others.push('clients');
    const way = this.#random.below(3);
    this.#note(`${machine} is isolated ${way}`);
    this.#count('isolated');
    for (const other of others) {
      if (way !== 0) network.block(machine, other);
      if (way !== 1) network.block(other, machine);
    }
  }

  /** Partitions two nodes from each other. */
  async #split(): Promise<void> {
    const [one, other] = [this.#someone(), this.#random.pick(this.#world.members)];
    if (one === other) return;
    this.#note(`${one.machine} and ${other.machine} are apart`);
    this.#count('splits');
    this.#world.network.partition([one.machine], [other.machine]);
  }

  /** Partitions the nodes into two groups. */
  async #halve(): Promise<void> {
    const machines = this.#world.members.map(({ machine }) => machine);
    const group = machines.filter(() => this.#random.chance(0.5));
    this.#note(`${group.join()} are apart`);
    this.#count('halves');
    this.#world.network.partition(
      group,
      machines.filter(machine => !group.includes(machine)),
    );
  }

  async #heal(): Promise<void> {
    this.#note('the network is well');
    this.#world.network.heal();
  }

  /** Transfers leadership to another node. */
  async #transfer(): Promise<void> {
    const { cluster, members } = this.#world;
    const target = this.#random.chance(0.5) ? 0n : this.#random.pick(members).id;
    this.#note(`${target} is to lead`);
    this.#attempt(cluster.transfer(target, { timeoutMs: 2000 }), 'transfers');
    await this.#world.sleep(this.#random.below(200));
  }

  /** Demotes a follower temporarily. */
  async #assign(): Promise<void> {
    const { cluster, members } = this.#world;
    // While a disk is lost, the cluster needs all other voters.
    if (this.#managesRoles || !(await this.#world.isWhole())) return;
    const { id } = this.#random.pick(members);
    const role = this.#random.pick(['standby', 'spare', 'voter', 'voter'] as const);
    this.#note(`${id} is to be ${role}`);
    this.#attempt(cluster.assign(id, role, { timeoutMs: 2000 }), 'roles');
    await this.#world.sleep(this.#random.below(500));
  }

  /** Erases a node's disk, if the others form a quorum without it. The node rejoins as a new member. */
  async #wipe(): Promise<void> {
    if (!(await this.#world.isWhole())) return;
    const member = this.#someone();
    this.#note(`${member.machine} loses its disk`);
    this.#count('lost disks');
    member.wipe();
    if (this.#random.chance(0.8)) await this.#start(member);
  }

  /** Restarts a node with a different address. It cannot vote until it has rejoined. */
  async #move(): Promise<void> {
    if (!(await this.#world.isWhole())) return;
    const member = this.#someone();
    this.#count('moves');
    if (member.isRunning) member.end(this.#random.pick(['kill', 'crash']));
    this.#world.move(member);
    await this.#start(member);
  }

  /** Keeps a node offline until others take over its role. The leader may remove it. */
  async #beAway(): Promise<void> {
    this.#count('long absences');
    this.#someone().end('kill');
    await this.#world.sleep(REPLACE_AFTER_MS + this.#random.float() * 2 * REMOVE_AFTER_MS);
  }

  /** Restarts a node gracefully, often the leader. */
  async #stop(): Promise<void> {
    const member = this.#someone();
    // With a failing disk, it would not shut down cleanly.
    if (member.hasFaults) return;
    this.#count('planned restarts');
    await member.close();
    if (!member.isRunning) await this.#start(member);
  }

  #attempt(work: Promise<void>, what: string): void {
    work.then(
      () => this.#count(what),
      (error: unknown) => {
        if (!(error instanceof DqliteError)) this.#world.violated(error as Error);
        this.#count(`refused ${what}`);
      },
    );
  }

  async #reset(): Promise<void> {
    const { members, clientHost } = this.#world;
    const host = this.#random.chance(0.5) ? clientHost : this.#random.pick(members).host;
    this.#note(`connections of ${host.machine} are reset`);
    this.#count('resets');
    host.net.resetConnections();
  }

  async #leave(): Promise<void> {
    this.#count('left');
    this.#random.pick(this.#workers).leave();
  }

  async #slow(): Promise<void> {
    this.#slowDisks = this.#random.pick([0, 1, 5, 30]);
    this.#slowNetwork = this.#random.pick([0.1, 1, 5, 30]);
    this.#note(`disks ${this.#slowDisks} times, network ${this.#slowNetwork} times slower`);
  }

  /** Pauses a process, or suspends its machine, which then does not know how much time has passed. */
  async #pause(): Promise<void> {
    const { machine, host } = this.#someone();
    const isSuspended = this.#random.chance(0.5);
    const durationMs = this.#random.float() * this.#random.pick([50, 400, 3000]);
    this.#note(`${machine} is ${isSuspended ? 'suspended' : 'stopped'} for ${durationMs.toFixed(0)} ms`);
    this.#count(isSuspended ? 'suspended' : 'stopped');
    if (isSuspended) host.processor.suspend(durationMs);
    else host.processor.pause(durationMs);
  }

  /** Slows down a machine's CPU. */
  async #starve(): Promise<void> {
    const { machine, host } = this.#someone();
    const costMs = this.#random.pick([0.1, 1, 5]);
    this.#note(`each callback takes ${costMs} ms on ${machine}`);
    this.#count('starved');
    host.processor.costMs = () => costMs;
  }

  /** The disk of a node is full for a while. */
  async #fill(): Promise<void> {
    const member = this.#someone();
    const { files } = member.host;
    if (!member.isRunning) return;
    this.#note(`the disk of ${member.machine} fills`);
    this.#count('full');
    this.#hasFaults = true;
    member.hasFaults = true;
    files.disk.capacity = files.disk.usedBytes + this.#random.below(this.#random.pick([1, 5000, 500_000]));
    await this.#world.sleep(this.#random.float() * this.#random.pick([10, 500, 3000]));
    files.heal();
    this.#note(`there is space again on ${member.machine}`);
  }

  /** Makes a node's disk fail once or permanently, and then restarts the process. */
  async #fault(): Promise<void> {
    const member = this.#someone();
    if (!member.isRunning) return;
    const code = this.#random.pick(['ENOSPC', 'EIO'] as const);
    this.#note(`${code} comes on ${member.machine}`);
    this.#count(code);
    this.#hasFaults = true;
    member.hasFaults = true;
    member.host.files.inject({ code, at: 1 + this.#random.below(30), repeat: this.#random.chance(0.3) });
  }

  /** Permanently damages a voter's page file. The cluster must repair it while leaders and connections change. */
  async #rot(paging: Paging): Promise<void> {
    const world = this.#world;
    await this.#settle();
    const member = this.#someone();
    if (!(await world.isWhole()) || member.node?.role !== 'voter' || !paging.rot(member.host.files)) return;
    this.#note(`a page of ${member.machine} rots`);
    this.#count('rotten pages');
    this.#hasFaults = member.hasFaults = true;
    const repair = async (): Promise<void> => {
      while (intactSlots(member.host.files) === undefined) {
        // The scrub is scheduled by wall-clock time.
        member.host.clock.stepWallClock(3 * HOUR_MS);
        if (this.#random.chance(0.1)) await this.#random.pick([this.#transfer, this.#reset]).call(this);
        await world.sleep(100);
      }
    };
    await world.answered(repair(), `the repair of ${member.machine}`, REPAIR_MS);
  }

  #pageFault(paging: Paging): void {
    const member = this.#someone();
    if (member.node === undefined) return;
    const fault = paging.injectFault(member.host.files);
    this.#note(`${fault} on ${member.machine}`);
    this.#count(fault);
    this.#hasFaults = member.hasFaults = true;
  }

  #someone(): Member {
    const leader = this.#world.leader();
    return leader !== undefined && this.#random.chance(0.5) ? leader : this.#random.pick(this.#world.members);
  }

  #count(what: string, by = 1): void {
    this.counts[what] = (this.counts[what] ?? 0) + by;
  }

  #note(what: string): void {
    const line = `${this.#world.scheduler.nowMs.toFixed(3)} ${what}`;
    this.#hash.update(line);
    const violation = this.#paging?.violationIn(line);
    if (violation !== undefined) this.#world.violated(violation);
    this.#options.onTrace?.(line);
  }
}
