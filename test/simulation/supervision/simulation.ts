/**
 * A seeded run of the real supervisor of `dqlite-node run` on three machines (`npm run sim -- --kind supervision`). The
 * supervisor, the application or both are killed, paused and partitioned, and the application often outlives its
 * supervisor.
 *
 * No write of an old epoch may commit in any database after a new epoch has begun. No acknowledged write may be lost,
 * and only one instance may survive. `npm run stress -- mutants-supervision` removes the fence, and this simulation
 * must notice. `scenarios.test.ts` checks the failover times.
 */

import { createHash } from 'node:crypto';
import { Client } from '../../../src/client/client.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { LeaseClient } from '../../../src/supervisor/process/lease-client.ts';
import type { Member } from '../cluster-world.ts';
import { Violation } from '../history.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import { KILLED, SupervisedWorld } from './world.ts';
import { DATABASES, SCHEMA, Writer, type Stage } from './writer.ts';

export const DEFAULT_SUPERVISION_FAULTS = 8;

type Fault = (active: Writer, durationMs: number) => void;

export async function simulateSupervision(options: SimulationOptions): Promise<SimulationReport> {
  const simulation = new SupervisionSimulation(options);
  const failure = await simulation.run().then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class SupervisionSimulation implements Stage {
  readonly counts: Record<string, number> = {};
  readonly seed: number;
  readonly world: SupervisedWorld<Writer>;
  readonly random: SeededRandom;
  readonly #options: SimulationOptions;
  readonly #hash = createHash('sha256');

  constructor(options: SimulationOptions) {
    const { seed, onRunners = seed % 5 === 0 } = options;
    const latencies = randomStreamFor(seed, 'latencies');
    this.seed = seed;
    this.#options = options;
    this.random = randomStreamFor(seed, 'supervision');
    this.world = new SupervisedWorld(
      {
        ...{ seed, divideBytes: 16_384, runnerHangs: onRunners ? () => false : undefined },
        fileLatencyMs: random => 0.02 + random.float(),
        latencyMs: () => 0.2 + latencies.float() * 2,
      },
      (member, epoch) => new Writer(this, member, epoch),
      line => this.#note(line),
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

  async #live(): Promise<void> {
    const { world, random } = this;
    await world.found();
    const clients = DATABASES.map(database => Client.create({ servers: world.servers, database }, world.clientHost));
    for (const db of clients) await db.exec(SCHEMA);
    for (const member of world.members) this.#supervise(member);
    for (let step = 0; step < (this.#options.steps ?? DEFAULT_SUPERVISION_FAULTS); step++) {
      await world.until(() => this.#active !== undefined, 'the application runs');
      const active = this.#active!;
      await world.sleep(random.float() * 400);
      const name = random.pick(Object.keys(this.#faults));
      const durationMs = random.float() * random.pick([300, 3000, 3000]);
      this.count(`fault: ${name}`);
      if (!active.hasEnded) this.#faults[name]!(active, durationMs);
      await world.sleep(durationMs);
      await this.#heal();
    }
    // Longer than TCP delays a message after the longest fault.
    await world.sleep(7000);
    await world.until(() => (this.#active?.acknowledged.get('one')!.length ?? 0) > 0, 'it writes again');
    const survivors = this.#runningEpochs;
    for (const supervisor of world.supervisors.values()) supervisor.leave();
    await world.sleep(1000);
    for (const [position, database] of DATABASES.entries()) {
      this.#verify(database, await clients[position]!.query('SELECT epoch, id FROM w ORDER BY position'));
    }
    if (survivors.length > 1) throw new Violation(`the instances of epochs ${survivors.join()} are still running`);
    for (const member of world.members) await member.close();
  }

  get #runningEpochs(): number[] {
    return this.world.instances.filter(({ hasEnded }) => !hasEnded).map(({ epoch }) => epoch);
  }

  get #active(): Writer | undefined {
    const newest = this.world.instances.at(-1);
    return newest?.isServing === true && !newest.isOrphan ? newest : undefined;
  }

  #supervise(member: Member): void {
    this.world.supervise(member).finished.catch((error: Error) => this.world.violated(error));
  }

  #verify(database: string, rows: readonly { readonly epoch: number; readonly id: number }[]): void {
    const { instances } = this.world;
    const late = rows.find(({ epoch }, position) => epoch < (rows[position - 1]?.epoch ?? 0));
    if (late !== undefined) throw new Violation(`${database}: epoch ${late.epoch} wrote after a later one had begun`);
    for (const { epoch, inherited, acknowledged } of instances) {
      if (instances.filter(other => other.epoch === epoch).length > 1)
        throw new Violation(`epoch ${epoch} began twice`);
      const earlier = rows.filter(row => row.epoch < epoch).length;
      if (earlier !== (inherited.get(database) ?? earlier)) {
        throw new Violation(`${database}: an epoch before ${epoch} wrote after a later one had begun`);
      }
      const ids = new Set(rows.filter(row => row.epoch === epoch).map(({ id }) => id));
      const lost = acknowledged.get(database)!.find(id => !ids.has(id));
      if (lost !== undefined) throw new Violation(`${database}: write ${lost} of epoch ${epoch} is lost`);
    }
  }

  async #heal(): Promise<void> {
    const { world } = this;
    this.#note('healed');
    world.network.heal();
    for (const member of world.members) {
      if (member.isRunning) continue;
      await world.answered(member.start(), `the start of ${member.machine}`);
      this.#supervise(member);
    }
  }

  #killSupervisor(member: Member): void {
    for (const instance of this.world.instances) if (instance.member === member) instance.isOrphan = true;
    member.end(this.random.pick(['kill', 'crash'] as const));
  }

  readonly #faults: Readonly<Record<string, Fault>> = {
    'supervisor killed': ({ member }) => this.#killSupervisor(member),
    'application killed': active => active.exit(KILLED),
    'both killed': active => {
      this.#killSupervisor(active.member);
      active.exit(KILLED);
    },
    'supervisor paused': ({ member }, ms) => member.host.processor.pause(ms),
    'application paused': ({ host }, ms) => host.processor.pause(ms),
    'both paused': ({ member, host }, ms) => {
      member.host.processor.pause(ms);
      host.processor.pause(ms * this.random.float());
    },
    'supervisor partitioned': ({ member }) =>
      this.world.network.partition([member.machine], this.world.othersThan(member)),
    'application partitioned': ({ member, host }) =>
      this.world.network.partition([host.machine], [member.machine, ...this.world.othersThan(member)]),
    'both partitioned': ({ member, host }) =>
      this.world.network.partition([member.machine, host.machine], this.world.othersThan(member)),
    // The leader stays, so only the fence ends the open transactions of the orphan.
    'supervisor replaced on a running node': active => {
      active.isOrphan = true;
      this.world.supervisors.get(active.member)!.close();
      this.#supervise(active.member);
    },
    'leadership transferred': () => this.#ask(this.world.cluster.transfer(0n, { timeoutMs: 2000 })),
    'application moved': () => {
      const { world } = this;
      const link = new LeaseClient(world.clientHost, () => world.leader()?.address, 1000);
      this.#ask(link.request({ kind: 'move', address: this.random.pick(world.addresses) }).finally(() => link.close()));
    },
  };

  #ask(request: Promise<unknown>): void {
    request.catch((error: Error) => error instanceof DqliteError || this.world.violated(error));
  }

  #note(what: string): void {
    const line = `${this.world.scheduler.nowMs.toFixed(3)} ${what}`;
    this.#hash.update(line);
    this.#options.onTrace?.(line);
  }
}
