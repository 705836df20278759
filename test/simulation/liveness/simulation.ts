/**
 * A seeded test of the availability guarantee with two, three or five voters and the default timeouts
 * (`npm run sim -- --kind liveness`). It injects faults, heals one majority at a random moment, and leaves every other
 * fault in place. Writes must resume within 15 s and keep succeeding. After a minute, no machine with a faulty disk may
 * lead or run the application. The history is checked throughout.
 *
 * The faults are hung, slow, failing and full disks, also for single files; killed, stopped, frozen and starved
 * processes; one-way and partial partitions; slow links; and a slow witness. A tenth of the rounds slow down all disks
 * instead, which must cause no election.
 *
 * `npm run stress -- mutants-liveness` removes one rule at a time, and random schedules must notice each.
 */

import { createHash } from 'node:crypto';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { majorityOf } from '../../../src/core/raft/index.ts';
import { Violation } from '../history.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import type { Machine } from '../witness/world.ts';
import { FAULTS, WRITES, type Fault } from './faults.ts';
import { LivenessWorld, PAGED, RESUME_MS } from './world.ts';

export const DEFAULT_LIVENESS_ROUNDS = 1;
const HANDOVER_MS = 60_000;
/** How long the cluster is watched once the faulty machines are out of the way. */
const WATCH_MS = 20_000;

export async function simulateLiveness(options: SimulationOptions): Promise<SimulationReport> {
  const simulation = new LivenessSimulation(options);
  const failure = await simulation.run(options.steps ?? DEFAULT_LIVENESS_ROUNDS).then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class LivenessSimulation {
  readonly counts: Record<string, number> = {};
  readonly #hash = createHash('sha256');
  readonly #world: LivenessWorld;
  readonly #random: SeededRandom;

  constructor({ seed, onTrace }: SimulationOptions) {
    const random = (this.#random = randomStreamFor(seed, 'liveness'));
    const options = {
      seed,
      size: random.pick([2, 2, 3, 3, 5]),
      leases: random.chance(0.2),
      isSupervised: random.chance(0.15),
      engine: random.chance(0.3) ? PAGED : undefined,
      snapshotThreshold: 16,
    };
    this.#world = new LivenessWorld(options, what => {
      const line = `${this.#world.scheduler.nowMs.toFixed(3)} ${what}`;
      this.#hash.update(line);
      onTrace?.(line);
    });
    this.#world.paceMs = 800;
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.#world.scheduler.eventCount)).digest('hex');
  }

  run(rounds: number): Promise<void> {
    const world = this.#world;
    return world.run(async () => {
      this.#count(`clusters of ${world.options.size}`);
      for (let round = 0; round < rounds; round++) {
        await world.settle();
        await world.keepsWriting(this.#random.below(10_000));
        if (this.#random.chance(0.1)) await this.#slowDownAllDisks();
        else await this.#requireProgress(await (world.options.size === 2 ? this.#breakPeer() : this.#breakCluster()));
      }
      await world.heal(world.members);
      await world.writes(HANDOVER_MS);
      world.stopClients();
      await world.verify();
      this.counts['acknowledged writes'] = world.history.acknowledged;
    });
  }

  /** Injects faults anywhere, then heals a majority and returns it. */
  async #breakCluster(): Promise<Machine[]> {
    const [world, random] = [this.#world, this.#random];
    for (let count = random.below(4); count > 0; count--) {
      this.#inject(this.#pickVictim(world.members));
      await world.sleep(random.float() * random.pick([100, 3000, 10_000]));
    }
    let healthy = [...world.members];
    // The hardest case: one machine reaches a majority only by counting another whose disk is faulty.
    if (healthy.length === 5 && random.chance(0.5)) {
      const partitioned = this.#pickVictim(healthy);
      const [faulty, ...rest] = world.othersThan(partitioned);
      this.#inject(faulty!, FAULTS[random.pick(['slow disk', 'slow disk', 'hung log', 'hung disk', 'full disk'])]);
      // The first slow write can block the node's thread.
      faulty!.host.processor.pause(random.pick([0, 6000]));
      for (const { name } of rest.slice(1)) world.network.block(partitioned.name, name);
      this.#count('majorities that need a faulty disk');
      healthy = rest;
    }
    while (healthy.length > majorityOf(world.members.length)) {
      const victim = this.#pickVictim(healthy);
      healthy = healthy.filter(machine => machine !== victim);
      for (let count = random.pick([0, 1, 1, 2]); count > 0; count--) this.#inject(victim);
    }
    await world.heal(healthy);
    return healthy;
  }

  /** Breaks one machine of a protected pair, and returns the other. The store may be slow until then. */
  async #breakPeer(): Promise<Machine[]> {
    const [world, random] = [this.#world, this.#random];
    const victim = this.#pickVictim(world.members);
    const healthy = world.othersThan(victim);
    const isPlannedStop = random.chance(0.25);
    const injected = this.#inject(victim, isPlannedStop ? FAULTS['planned stop'] : undefined);
    // Without its peer, a node cannot learn that only some of its files are faulty. It may then win the witness.
    if (injected.scope === 'file') return healthy;
    // Only the leader notices a congested link, so the guarantee needs it to reach the witness.
    if (injected === FAULTS['congested network']) return healthy;
    if (random.chance(0.4)) this.#inject(victim, FAULTS['partial partition']);
    if (random.chance(isPlannedStop ? 0.8 : 0.4)) {
      const fault = random.pick(['slow', 'late', 'late'] as const);
      for (const { name } of world.members) world.store.faults.set(name, fault);
      this.#count('slow store');
      await world.sleep(random.below(30_000));
    }
    await world.heal(healthy);
    return healthy;
  }

  async #requireProgress(healthy: readonly Machine[]): Promise<void> {
    const world = this.#world;
    const startMs = world.scheduler.nowMs;
    const isUnfit = (machine: Machine | undefined): boolean => machine === undefined || world.hasDiskFault(machine);
    const isMisplaced = (): boolean =>
      isUnfit(world.leader) || (world.options.isSupervised === true && isUnfit(world.activeMachine));
    try {
      await world.writesResume();
      this.#count(`writes resumed within ${5 * Math.ceil((world.scheduler.nowMs - startMs) / 5000)} s`);
      while (isMisplaced()) {
        if (world.scheduler.nowMs - startMs > HANDOVER_MS)
          throw new Violation(`after a minute, ${world.leader?.name} leads and ${world.activeMachine?.name} is active`);
        await world.writesResume();
      }
      await world.keepsWriting(WATCH_MS);
      if (healthy.length > 1 && healthy.includes(world.leader!)) await this.#restartLeader();
    } catch (error) {
      if (!(error instanceof Violation && this.#hasLostClaim(healthy))) throw error;
      this.#count('a slow machine won the witness');
    }
  }

  /** Forces an election, which no machine may win that knows its disk to be faulty. */
  async #restartLeader(): Promise<void> {
    const world = this.#world;
    const leader = world.leader!;
    const unfit = world.members.filter(
      machine => world.hasDiskFault(machine) && machine.replica?.raft.disk.state === 'unwritable',
    );
    if (unfit.length === 0) return;
    this.#count('elections beside a faulty machine');
    const { term } = leader.replica!.raft;
    const findWinner = (): Machine | undefined =>
      world.members.find(({ replica }) => replica?.raft.role === 'leader' && replica.raft.term > term);
    leader.end('kill');
    await world.heal([leader]);
    await world.until(() => findWinner() !== undefined, 'an election', RESUME_MS);
    if (unfit.includes(findWinner()!)) throw new Violation(`${findWinner()!.name} cannot write, but won an election`);
  }

  /** Whether the other machine of a pair could write and claimed first. The healthy one is then no longer a voter. */
  #hasLostClaim([survivor]: readonly Machine[]): boolean {
    const world = this.#world;
    const [peer] = world.othersThan(survivor!);
    const isSlow = world.faultsOf(peer!).some(({ isSurvivable }) => isSurvivable === true);
    return world.options.size === 2 && isSlow && peer!.replica?.raft.isOnlyVoter === true;
  }

  async #slowDownAllDisks(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    const ms = random.pick([300, 1000, 2500, 7000, Infinity]);
    this.#count(ms === Infinity ? 'all disks hung' : 'all disks slow');
    const { term, leader } = world;
    for (const { host } of world.members) host.files.delay({ kinds: WRITES, ms: ms * (1 + random.float() / 4) });
    await world.sleep(random.below(HANDOVER_MS));
    await world.heal(world.members);
    await world.keepsWriting(5000);
    if (world.term !== term || world.leader !== leader) throw new Violation('equally slow disks caused an election');
  }

  #pickVictim(machines: readonly Machine[]): Machine {
    const leader = machines.find(machine => machine === this.#world.leader);
    return leader !== undefined && this.#random.chance(0.5) ? leader : this.#random.pick(machines);
  }

  #inject(machine: Machine, wanted?: Fault): Fault {
    const hasPageFile = machine.replica?.log.storedDatabases !== undefined;
    const possible = Object.entries(FAULTS).filter(
      ([, fault]) => fault === (wanted ?? fault) && (hasPageFile || fault.needsPageFile !== true),
    );
    const [name, fault] = this.#random.pick(possible);
    this.#count(name);
    this.#world.inject(name, machine);
    return fault;
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }
}
