/**
 * A seeded test of the guarantee for full disks (design rules, "Full disks"): SQL never costs the cluster its leader,
 * and the runbook restores writes. `npm run sim -- --kind disks` runs it with one to five voters, sometimes with an
 * archive.
 *
 * The disks are unequal, and a minority can have gigabytes. A client fills them, and runs large transactions and loops
 * of small updates and deletes, while one member may be late or stopped. Each write must commit or get a clean
 * `SQLITE_FULL`. After the runbook, every member must catch up, or be replaced on the advice of `status`.
 */

import { createHash } from 'node:crypto';
import { MIB } from '../../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { majorityOf } from '../../../src/core/raft/index.ts';
import { Violation } from '../history.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import type { Machine } from '../witness/world.ts';
import { DiskWorld, FORK, keepingCapacity, ROWS_PER_MIB, type IdRange } from './world.ts';

export const DEFAULT_DISK_WORKLOADS = 4;
/** With these limits, a few megabytes use the page file, spill, and need several log entries. */
const SMALL_LIMITS = { flushBytes: 4 * MIB, spillBytes: 4 * MIB, maxEntryBytes: 2 * MIB };
/** The runbook's deletes must succeed in steps of this size. */
const SMALL_STEP_ROWS = ROWS_PER_MIB / 2;
const CATCH_UP_MS = 40_000;

export async function simulateDisks(options: SimulationOptions): Promise<SimulationReport> {
  const simulation = new DiskSimulation(options);
  const failure = await simulation.run(options.steps ?? DEFAULT_DISK_WORKLOADS).then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class DiskSimulation {
  readonly counts: Record<string, number> = {};
  readonly #hash = createHash('sha256');
  readonly #world: DiskWorld;
  readonly #random: SeededRandom;

  constructor({ seed, onTrace }: SimulationOptions) {
    const random = (this.#random = randomStreamFor(seed, 'disks'));
    const options = {
      seed,
      size: random.pick([1, 2, 3, 3, 3, 3, 5]),
      engine: random.chance(0.6) ? SMALL_LIMITS : undefined,
      hasArchive: random.chance(0.3),
    };
    this.#world = new DiskWorld(options, what => {
      const line = `${this.#world.scheduler.nowMs.toFixed(3)} ${what}`;
      this.#hash.update(line);
      onTrace?.(line);
    });
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.#world.scheduler.eventCount)).digest('hex');
  }

  run(workloads: number): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    return world.runOn(this.#diskSizes(), async () => {
      const faultStep = random.below(workloads);
      for (let step = 0; step < workloads; step++) {
        if (step === faultStep) await this.#injectFault();
        await this.#runWorkload();
        await world.checkRows();
        if (world.lastId > 0 && world.random.chance(0.15) && !world.hasFork && (await world.fork()))
          this.#count('forks');
      }
      await world.fillUp();
      await this.#followRunbook();
      await this.#restoreMembers();
      await world.checkRows();
    });
  }

  /** Only a minority may have gigabytes, so that the cluster can be filled. A pair's witness makes each member a majority. */
  #diskSizes(): number[] {
    const { size } = this.#world.options;
    const random = this.#random;
    const smallest = 24 + random.below(12);
    const spread = random.pick([0, 2, 12, 30]);
    const sizes = Array.from({ length: size }, () => smallest + random.float() * spread);
    for (let large = 0; large < size - majorityOf(size); large++) {
      if (random.chance(0.4)) sizes[random.below(size)] = random.pick([150, 1060, 4000]);
    }
    this.#count(`clusters of ${size}`);
    return sizes;
  }

  async #injectFault(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    const fault = random.pick(['late snapshots', 'late snapshots', 'late entries', 'stopped member']);
    const machine = random.pick(world.members);
    if (fault === 'late snapshots') {
      machine.host.files.delay({ kinds: ['create'], file: /snapshot-/, ms: random.pick([300, 1500]) });
    } else if (fault === 'late entries') {
      // On a much slower link, one large entry outlasts the election timeout, whatever the state of the disks.
      world.linkDelaysMs.set(machine.name, random.pick([10, 30]));
    } else {
      // The others must still be a majority with room for a snapshot.
      const hasRoom = ({ replica }: Machine): boolean => (replica!.raft.disk.spareBytes ?? Infinity) > 8 * MIB;
      if (world.members.length < 3 || (await world.findLagging(5000)).length > 0 || !world.members.every(hasRoom))
        return;
      keepingCapacity(machine, () => machine.end(random.pick(['kill', 'crash'])));
    }
    world.trace(`${machine.name}: ${fault}`);
    this.#count(fault);
  }

  async #runWorkload(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    const stepRows = random.pick([1, 1, 4]) * SMALL_STEP_ROWS;
    const largeRange = { first: 1, last: random.below(2 * world.lastId + 1) };
    const workloads: Record<string, () => Promise<unknown>> = {
      'inserts until full': () => world.fillUp(),
      'large insert': () => world.insert((4 + random.below(random.pick([12, 30]))) * ROWS_PER_MIB),
      'large update': () => world.update(largeRange),
      'large delete': () => world.delete(largeRange, 3),
      'loop of updates': () => this.#inSteps(stepRows, range => world.retry(() => world.update(range), 1000)),
      'loop of deletes': () => this.#inSteps(stepRows, range => world.retry(() => world.delete(range, 5), 1000)),
    };
    const name = random.pick(Object.keys(workloads).slice(0, world.lastId === 0 ? 2 : undefined));
    world.trace(`${name}: ${world.usage}`);
    this.#count((await workloads[name]!()) === false ? `${name}, rejected` : name);
  }

  async #inSteps(rows: number, step: (range: IdRange) => Promise<unknown>): Promise<void> {
    for (let id = 1; id <= this.#world.lastId; id += rows) await step({ first: id, last: id + rows - 1 });
  }

  /** "All disks full" in `docs/operations/disaster-recovery.md`. */
  async #followRunbook(): Promise<void> {
    const world = this.#world;
    world.trace(`the runbook: ${world.usage}`);
    if (world.hasFork) await world.deleteDatabase(FORK);
    if (this.#random.chance(0.7)) {
      for (const every of [2, 1]) {
        await this.#inSteps(SMALL_STEP_ROWS, range => world.require('DELETE', () => world.delete(range, every)));
      }
      await this.#requireInserts();
    }
    await world.deleteDatabase();
    await world.createTable();
    await this.#requireInserts();
  }

  async #requireInserts(): Promise<void> {
    const world = this.#world;
    for (let step = 0; step < 8; step++) await world.require('INSERT', () => world.insert(ROWS_PER_MIB / 4));
    await world.checkRows();
  }

  /** Every member must catch up, or `status` must advise replacing it. */
  async #restoreMembers(): Promise<void> {
    const world = this.#world;
    const replaying = await this.#replaceOutOfSpace(await world.findLagging(CATCH_UP_MS));
    // A new member replays the whole log if the leader still has it, and so needs room for the data at its former size.
    if (replaying.length > 0) {
      const lagging = await world.findLagging(CATCH_UP_MS);
      await this.#replaceOutOfSpace(replaying.filter(machine => lagging.includes(machine)));
    }
    if ((await world.findLagging(10 * CATCH_UP_MS)).length === 0) return;
    const { problems } = await world.leader!.node!.status();
    throw new Violation(`a member does not catch up: ${problems.join('; ')}; ${world.usage}`);
  }

  /** Follows the advice of `status`. Returns the members that were replaced while the leader's log began at its first entry. */
  async #replaceOutOfSpace(lagging: readonly Machine[]): Promise<Machine[]> {
    const world = this.#world;
    const replaying: Machine[] = [];
    for (const machine of lagging) {
      const { findings } = await world.leader!.node!.status();
      if (!findings.some(({ kind, address }) => kind === 'member-out-of-space' && address === machine.address))
        continue;
      this.#count('replaced members');
      if (world.leader!.replica!.log.firstIndex === 1) replaying.push(machine);
      keepingCapacity(machine, () => machine.replaceDisk(undefined));
      await world.answered(machine.start(), 'the replaced member joins');
    }
    return replaying;
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }
}
