/**
 * A seeded run of three nodes and three instances of an application. Nodes and instances are killed, paused and cut
 * off, and half of the faults strike during a commit. `npm run sim -- --kind KIND` selects what the instances do:
 *
 * - `coordination` uses `once`, idempotency keys over HTTP, and locks. Each key takes effect at most once, and all
 *   results for a key are equal. A failed call never takes effect. Two lock owners never overlap, unless one is paused.
 *   Callers with short timeouts eventually acquire the lock of a dead owner.
 * - `live` uses notifications and live queries. Each listener must get exactly the committed messages of its channel,
 *   in order. A live query must never go back in time, and must end with the current rows.
 * - `optimistic` uses clients with that option, and ordinary clients that take and delete reserved ids. No id may be
 *   used twice, no update may be lost, and every reported outcome must be true. In ledgers, histories and outboxes, no
 *   row may hide below an older one.
 *
 * `npm run stress -- mutants-coordination mutants-optimistic` injects bugs that these runs must find.
 */

import { createHash } from 'node:crypto';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { ClusterWorld, type Member } from '../cluster-world.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import { acceptHttpCallers, callHttp } from './http-caller.ts';
import { Instance, type Stage } from './instance.ts';
import { EVENTS, LiveCallers } from './live-callers.ts';
import { BALLAST, LockCallers } from './lock-callers.ts';
import { callOnce } from './once-caller.ts';
import { EFFECTS, OnceHistory, type Effect } from './once-history.ts';
import { OrderCallers, ORDERS } from './order-callers.ts';

export const DEFAULT_FAULTS = 12;
const MACHINES = ['app1', 'app2', 'app3'];
/** Longer than TCP delays a message after the longest fault, so that no COMMIT is still in flight. */
const QUIET_MS = 20_000;

/** How long an HTTP request waits for a leader. */
const HTTP_LEADER_MS = 10_000;

/** The faults that leave the outcome of a commit unknown. */
const AT_COMMIT = ['request delayed', 'request delayed', 'leader gets no answers', 'majority lost'];
/** The faults that keep an owner from renewing its lock. */
const AT_OWNER = ['instance cut off', 'instance gets no answers', 'connections stalled', 'connections stalled'];

type Workload = 'coordination' | 'live' | 'optimistic';
type Fault = (instance: Instance, leader: Member) => void;

export const simulateCoordination = (options: SimulationOptions): Promise<SimulationReport> =>
  simulate(options, 'coordination');
export const simulateLive = (options: SimulationOptions): Promise<SimulationReport> => simulate(options, 'live');
export const simulateOptimistic = (options: SimulationOptions): Promise<SimulationReport> =>
  simulate(options, 'optimistic');

async function simulate(options: SimulationOptions, workload: Workload): Promise<SimulationReport> {
  const simulation = new CoordinationSimulation(options, workload);
  const callers = acceptHttpCallers(simulation);
  const failure = await simulation.run().then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  callers[Symbol.dispose]();
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class CoordinationSimulation implements Stage {
  readonly counts: Record<string, number> = {};
  readonly world: ClusterWorld;
  readonly random: SeededRandom;
  isOver = false;
  hasFault = false;
  readonly #options: SimulationOptions;
  readonly #hash = createHash('sha256');
  readonly #once = new OnceHistory('once');
  readonly #http = new OnceHistory('http');
  readonly #locks = new LockCallers(this);
  readonly #liveCallers: LiveCallers | undefined;
  readonly #orderCallers: OrderCallers | undefined;
  /** The live instances, each with a promise for the end of its callers. */
  readonly #instances = new Map<Instance, Promise<unknown>>();
  #onCommit: ((instance: Instance | undefined) => void) | undefined = undefined;
  #slowNetwork = 1;

  constructor(options: SimulationOptions, workload: Workload) {
    const { seed } = options;
    const isLive = workload === 'live';
    const latencies = randomStreamFor(seed, 'latencies');
    this.#options = options;
    this.random = randomStreamFor(seed, 'coordination');
    this.#liveCallers = isLive ? new LiveCallers(this) : undefined;
    this.#orderCallers = workload === 'optimistic' ? new OrderCallers(this) : undefined;
    // With a short log, a follower that was away installs a snapshot.
    const snapshotTrailing = isLive ? this.random.pick([5, 100]) : 100;
    const storage = { snapshotThreshold: 2 * snapshotTrailing, snapshotTrailing, logCacheBytes: 2 ** 20 };
    const runnerHangs = isLive && seed % 3 === 0 ? () => false : undefined;
    const fileLatencyMs = (random: SeededRandom): number => 0.02 + random.float() * 0.4;
    const latencyMs = (): number => (0.2 + latencies.float() * 0.8) * this.#slowNetwork;
    this.world = new ClusterWorld({ seed, nodes: 3, ...storage, fileLatencyMs, latencyMs, runnerHangs }, line =>
      this.#note(line),
    );
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.world.scheduler.eventCount)).digest('hex');
  }

  run(): Promise<void> {
    return this.world.scheduler.run(Promise.race([this.#live(), this.world.violation]));
  }

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
    this.#note(what);
  }

  committing(instance?: Instance): void {
    this.#onCommit?.(instance);
  }

  async #live(): Promise<void> {
    const { world, random } = this;
    const { seed, steps = DEFAULT_FAULTS } = this.#options;
    await world.found();
    const instances = MACHINES.map(machine => Instance.start(world, seed, machine, random));
    await world.sleep(3000);
    await instances[0]!.db.exec(this.#liveCallers === undefined ? `${EFFECTS}; ${BALLAST}` : EVENTS);
    if (this.#orderCallers !== undefined) await instances[0]!.db.exec(ORDERS);
    for (const instance of instances) this.#employ(instance);
    for (let step = 0; step < steps; step++) {
      await world.sleep(await this.#injectFault());
      if (random.chance(0.25)) continue;
      await this.#heal();
      await world.sleep(random.float() * 500);
    }
    await this.#heal();
    this.isOver = true;
    await world.answered(Promise.all(this.#instances.values()), 'the end of the callers');
    await world.answered(this.#verify(), 'the verification', 10 * QUIET_MS);
    for (const member of world.members) await member.close();
  }

  #employ(instance: Instance): void {
    const working = (this.#liveCallers ?? this.#orderCallers)?.run(instance) ?? this.#coordinate(instance);
    working.catch((error: unknown) => this.world.violated(error as Error));
    this.#instances.set(instance, working);
  }

  #coordinate(instance: Instance): Promise<unknown> {
    const locks = this.#locks;
    const callers = [callOnce(this, instance, this.#once), callHttp(this, instance, this.#http)];
    return Promise.all([...callers, locks.run(instance), locks.run(instance)]);
  }

  async #verify(): Promise<void> {
    const [owner, caller] = [...this.#instances.keys()] as [Instance, Instance];
    await this.world.sleep(QUIET_MS);
    if (this.#liveCallers !== undefined) return this.#liveCallers.verify(caller.db);
    if (this.#orderCallers !== undefined) return this.#orderCallers.verify(caller.db);
    const rows = await caller.db.query<Effect>('SELECT * FROM effect');
    this.#once.verify(rows);
    this.#http.verify(rows);
    await this.#locks.verifyTakeover(owner, caller);
  }

  async #heal(): Promise<void> {
    const { world } = this;
    this.#note('healed');
    this.hasFault = false;
    world.network.heal();
    this.#slowNetwork = 1;
    for (const instance of this.#instances.keys()) {
      if (instance.hasStalled) instance.host.net.resetConnections();
      instance.hasStalled = false;
    }
    for (const member of world.members) {
      if (!member.isRunning) await world.answered(member.start(), `the start of ${member.machine}`);
    }
  }

  /** Half of the faults hit at a commit. The others prefer the owner of a lock. Returns how long the fault is to last. */
  async #injectFault(): Promise<number> {
    const { world, random } = this;
    const { owners } = this.#locks;
    let victim = random.pick(owners.length > 0 ? owners : [...this.#instances.keys()]);
    let name = random.pick(random.chance(0.5) ? AT_OWNER : Object.keys(this.#faults));
    if (random.chance(0.5)) {
      const committing = new Promise<Instance | undefined>(resolve => (this.#onCommit = resolve));
      victim = (await Promise.race([committing, world.sleep(2000)])) ?? victim;
      if (random.chance(0.7)) name = random.pick(AT_COMMIT);
      else await world.sleep(random.float() * 3);
    }
    let leader = world.leader() ?? random.pick(world.members);
    // Listeners use followers too, which then fall behind.
    if (this.#liveCallers !== undefined && random.chance(0.3)) leader = random.pick(world.members);
    this.count(`fault: ${name}`);
    this.#note(`the victims are ${victim.machine} and ${leader.machine}`);
    this.hasFault = true;
    this.#faults[name]!(victim, leader);
    if (name === 'request delayed') return 300;
    if (random.chance(AT_OWNER.includes(name) ? 0.2 : 0.4)) {
      await world.sleep(random.float() * 20);
      (random.chance(0.7) ? victim : leader).host.net.resetConnections();
    }
    if (name === 'majority lost' && random.chance(0.5)) return HTTP_LEADER_MS + 1000;
    if (AT_OWNER.includes(name)) return 1000 + random.float() * 2500;
    return random.float() * random.pick([20, 1000, 3500, 3500]);
  }

  readonly #faults: Readonly<Record<string, Fault>> = {
    'instance cut off': ({ machine }) => this.world.network.partition([machine], this.#nodesBut(undefined)),
    'instance gets no answers': ({ machine }) => {
      for (const node of this.#nodesBut(undefined)) this.world.network.block(node, machine);
    },
    'instance paused': instance => instance.pause(this.random.float() * this.random.pick([100, 4000])),
    'instance killed': instance => {
      this.#instances.delete(instance);
      this.#employ(instance.kill());
    },
    'connections stalled': instance => instance.stallConnections(() => this.random.chance(0.7)),
    'request delayed': (instance, leader) => instance.delayRequests(leader.machine),
    'leader cut off': (_, leader) => this.world.network.partition([leader.machine], this.#nodesBut(leader)),
    // The followers store its entries, and the next leader commits them.
    'leader gets no answers': (_, leader) => {
      for (const node of this.#nodesBut(leader)) this.world.network.block(node, leader.machine);
    },
    'majority lost': (_, leader) => {
      const [one, other] = this.#nodesBut(leader) as [string, string];
      for (const node of [one, other]) this.world.network.block(node, leader.machine);
      this.world.network.partition([one], [other]);
    },
    'leader killed': (_, leader) => leader.end(this.random.pick(['kill', 'crash'])),
    'leader paused': (_, { host }) => host.processor.pause(this.random.float() * 3000),
    'leadership transferred': () => {
      this.world.cluster.transfer(0n, { timeoutMs: 2000 }).catch((error: unknown) => {
        if (!(error instanceof DqliteError)) this.world.violated(error as Error);
      });
    },
    'slow network': () => void (this.#slowNetwork = this.random.pick([10, 50, 200])),
  };

  #nodesBut(member: Member | undefined): string[] {
    return this.world.members.filter(other => other !== member).map(({ machine }) => machine);
  }

  #note(what: string): void {
    const line = `${this.world.scheduler.nowMs.toFixed(3)} ${what}`;
    this.#hash.update(line);
    this.#options.onTrace?.(line);
  }
}
