/**
 * A seeded run that creates, forks, grants, limits, freezes, moves, deletes, erases and reuses databases (`tenant.ts`;
 * `npm run sim -- --kind tenants`). The cluster is idle or busy, and has kills, power failures, partitions, disk errors
 * and archive outages.
 *
 * Each value has a marker. Whenever an erasure reports a member, the run searches that member's decoded files, also as
 * a power failure could leave them. The other members must be clean soon after the faults end. All other data must be
 * intact, and the archive must miss no entry.
 *
 * `npm run stress -- mutants-erasure` injects bugs that this simulation must find.
 */

import { createHash } from 'node:crypto';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor, SimulatedObjectStore } from '../../../src/base/simulation/index.ts';
import { Databases, DqliteError, type Erasure } from '../../../src/client/index.ts';
import { isSetAside } from '../../../src/core/log/index.ts';
import { GAP_MESSAGE } from '../archive-coverage.ts';
import { ClusterWorld, type Member } from '../cluster-world.ts';
import { Violation } from '../history.ts';
import { Paging } from '../paging.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import { markerOf, markersOn } from './disk-search.ts';
import { Tenant, TenantDatabase, type TenantStage } from './tenant.ts';

export const DEFAULT_TENANT_STEPS = 12;
/** The limit for one step. An archive outage alone can cause a pause of a minute. */
const STEP_MS = 300_000;

export async function simulateTenants(options: SimulationOptions): Promise<SimulationReport> {
  const simulation = new TenantSimulation(options);
  const failure = await simulation.run().then(
    () => undefined,
    (error: Error) => error,
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class TenantSimulation implements TenantStage {
  readonly counts: Record<string, number> = {};
  readonly world: ClusterWorld;
  readonly random: SeededRandom;
  readonly databases: Databases;
  readonly #options: SimulationOptions;
  readonly #hash = createHash('sha256');
  readonly #paging: Paging | undefined;
  readonly #objects: SimulatedObjectStore | undefined;
  readonly #erasedMarkers = new Set<string>();
  #lastMarker = 0;
  #isOver = false;

  constructor(options: SimulationOptions) {
    const { seed } = options;
    const random = randomStreamFor(seed, 'tenants');
    this.#options = options;
    this.random = random;
    this.#paging = Paging.of({ paged: seed % 4 !== 0, ...options });
    this.#objects = seed % 3 === 0 ? new SimulatedObjectStore(randomStreamFor(seed, 'objects')) : undefined;
    this.world = new ClusterWorld(
      {
        ...{ seed, nodes: 3, logCacheBytes: 100_000, divideBytes: 50_000, snapshotTrailing: 1000 },
        thresholds: this.#paging?.options.thresholds,
        snapshotThreshold: random.pick([0, 5, 40]),
        objects: this.#objects,
        runnerHangs: seed % 5 === 0 ? () => false : undefined,
        fileLatencyMs: latencies => 0.02 + latencies.float() * (seed % 7 === 0 ? 8 : 0.4),
        latencyMs: () => 0.2 + random.float(),
      },
      line => this.#note(line),
    );
    this.databases = new Databases({ servers: this.world.servers }, this.world.clientHost);
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.world.scheduler.eventCount)).digest('hex');
  }

  run(): Promise<void> {
    return this.world.scheduler.run(Promise.race([this.#live(), this.world.violation]));
  }

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  nextMarker(): string {
    return markerOf(++this.#lastMarker);
  }

  async retried<T>(work: () => PromiseLike<T>): Promise<T> {
    for (;;) {
      try {
        return await work();
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code === 'USAGE') throw error;
        this.#note(`retrying: ${error.message}`);
        await this.world.sleep(300);
      }
    }
  }

  checkErased(markers: readonly string[], { erased, setAside }: Erasure): void {
    for (const marker of markers) this.#erasedMarkers.add(marker);
    for (const member of this.world.members) {
      const isReached = erased.includes(member.address);
      const named = setAside.filter(({ address }) => address === member.address).map(({ file }) => file);
      const found = markersOn(member, this.random).find(
        ({ file, marker }) => markers.includes(marker) && !named.includes(file),
      );
      if (isReached && found) throw new Violation(`${member.machine} has the erased ${found.marker} in ${found.file}`);
      if (markers.length > 0) this.count(found ? 'markers on an unreached member' : 'clean disks');
    }
  }

  async #live(): Promise<void> {
    const { world, random } = this;
    await world.found();
    const isBusy = random.chance(0.6);
    const tenants = (isBusy ? ['t1', 't2', 't3'] : ['t1']).map(name => new Tenant(this, name));
    const bystander = new TenantDatabase(this, 'bystander');
    await bystander.write();
    const lives = Promise.all(tenants.map(tenant => this.#runTenant(tenant))).then(() => (this.#isOver = true));
    await Promise.all([lives, this.#injectFaults(), isBusy && this.#keepWriting(bystander)]);
    await world.answered(
      this.#verify([bystander, ...tenants.flatMap(({ databases }) => databases)]),
      'the verification',
      STEP_MS,
    );
    await this.databases.close();
    for (const member of world.members) await member.close();
  }

  async #runTenant(tenant: Tenant): Promise<void> {
    const { world, random } = this;
    for (let step = 0; step < (this.#options.steps ?? DEFAULT_TENANT_STEPS); step++) {
      await world.answered(tenant.step(), 'a step of a tenant', STEP_MS);
      await world.sleep(random.below(random.pick([10, 1500])));
    }
    await world.answered(tenant.erase(random.pick(tenant.databases)), 'the last erasure', STEP_MS);
  }

  async #keepWriting(database: TenantDatabase): Promise<void> {
    while (!this.#isOver) {
      await database.write();
      await this.world.sleep(this.random.below(this.random.pick([5, 1000])));
    }
  }

  async #verify(databases: readonly TenantDatabase[]): Promise<void> {
    const { world } = this;
    const hasErasedData = (member: Member): boolean =>
      markersOn(member, this.random).some(({ file, marker }) => this.#erasedMarkers.has(marker) && !isSetAside(file));
    while (world.members.some(hasErasedData)) await world.sleep(2000);
    if (this.#objects !== undefined) {
      const { defect } = await this.retried(() => world.cluster.verifyArchive());
      if (defect !== undefined) throw new Violation(`the archive is wrong: ${defect}`);
    }
    // Only what is durable counts, and no cache may hide a page that was overwritten by mistake.
    for (const member of world.members) member.end('crash');
    await Promise.all(world.members.map(member => member.start()));
    for (const database of databases) {
      await database.verify();
      while (database.rows !== undefined && !(await this.#areReplicasEqual(database.name))) await world.sleep(500);
    }
  }

  async #areReplicasEqual(name: string): Promise<boolean> {
    const dumps = await Promise.all(this.world.members.map(member => this.world.dump(member, name)));
    return dumps.every(dump => dump !== undefined && Buffer.compare(dump, dumps[0]!) === 0);
  }

  async #injectFaults(): Promise<void> {
    const { world, random } = this;
    while (!this.#isOver) {
      await world.sleep(random.below(random.pick([1000, 6000])));
      const victim = (random.chance(0.5) ? world.leader() : undefined) ?? random.pick(world.members);
      const [name, inject] = random.pick(Object.entries(this.#faults));
      this.count(`fault: ${name}`);
      this.#note(`fault: ${name}, ${victim.machine}`);
      inject(victim);
      await world.sleep(random.below(random.pick([100, 2000, 10_000])));
      world.network.heal();
      this.#setArchiveFailureRate(0);
      if (victim.hasFaults) victim.end('crash');
      const stopped = world.members.filter(({ isRunning }) => !isRunning);
      await world.answered(Promise.all(stopped.map(member => member.start())), 'a restart');
    }
  }

  readonly #faults: Readonly<Record<string, (victim: Member) => void>> = {
    killed: victim => victim.end('kill'),
    'power failure': victim => victim.end('crash'),
    'power failure everywhere': () => this.world.members.forEach(member => member.end('crash')),
    'cut off': ({ machine }) => {
      const others = this.world.members.map(member => member.machine).filter(other => other !== machine);
      this.world.network.partition([machine], others);
    },
    paused: ({ host }) => host.processor.pause(this.random.below(2000)),
    'disk errors': victim => {
      const { random } = this;
      const kind = random.pick(['write', 'remove', 'truncate', 'sync', 'syncDirectory', 'rename'] as const);
      victim.hasFaults = true;
      victim.host.files.inject({ code: 'EIO', at: 1 + random.below(10), kinds: [kind], repeat: random.chance(0.5) });
    },
    'archive down': () => this.#setArchiveFailureRate(1),
  };

  #setArchiveFailureRate(failureRate: number): void {
    if (this.#objects !== undefined) this.#objects.faults = { failureRate, listLagMs: 0 };
  }

  #note(what: string): void {
    const line = `${this.world.scheduler.nowMs.toFixed(3)} ${what}`;
    this.#hash.update(line);
    this.#options.onTrace?.(line);
    const violation = what.includes(GAP_MESSAGE) ? new Violation(line) : this.#paging?.violationIn(line);
    if (violation !== undefined) this.world.violated(violation);
  }
}
