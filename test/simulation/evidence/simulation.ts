/**
 * Reads that carry evidence, while leaders are deposed without knowing it. Most readers can reach every node during a partition,
 * so they keep sending reads to the deposed leader. Writers use every node that claims to lead, and no read may miss their writes.
 *
 * `npm run sim -- --kind evidence` runs three or four nodes with embedded clients, secondary processes, and
 * applications that outlive their node's thread. A leader is deposed while its machine is suspended. The other faults
 * are partitions, paused threads, kills, transfers, role changes and replaced disks.
 *
 * `npm run stress -- mutants-evidence` injects bugs, and this simulation must find a stale read for each.
 */

import { createHash } from 'node:crypto';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { Client } from '../../../src/client/client.ts';
import type { AskForEvidence } from '../../../src/client/internal.ts';
import { Replica } from '../../../src/core/replica/index.ts';
import { EvidenceConnection } from '../../../src/drivers/sync/thread/evidence-connection.ts';
import { runningNodeOf } from '../../../src/node/node.ts';
import { ClusterWorld, type Member } from '../cluster-world.ts';
import { History, INSERT } from '../history.ts';
import { watch } from '../page-events.ts';
import { SimulatedClient } from '../simulated-client.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import { verifyHistory } from '../world.ts';
import { EvidenceReader, withSampler } from './reader.ts';

export const DEFAULT_EVIDENCE_FAULTS = 10;
export const ACCEPTED = 'accepted evidence';
export const REJECTED = 'rejected evidence';
const READ_PACE_MS = 200;
const WRITE_PACE_MS = 100;
/** A writer moves on if its call takes longer. */
const WRITE_MS = 200;
const ROLE_CHANGE_MS = 2000;
/** By then, the other members have reconnected to a restarted one. */
const RECONNECT_MS = 1000;

export async function simulateEvidence(options: SimulationOptions): Promise<SimulationReport> {
  const simulation = new EvidenceSimulation(options);
  const failure = await simulation.run().then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class EvidenceSimulation {
  readonly counts: Record<string, number> = {};
  readonly #options: SimulationOptions;
  readonly #hash = createHash('sha256');
  readonly #random: SeededRandom;
  readonly #world: ClusterWorld;
  readonly #history = new History('evidence.db');
  readonly #readers: EvidenceReader[] = [];
  #isOver = false;

  constructor(options: SimulationOptions) {
    const { seed } = options;
    const latencies = randomStreamFor(seed, 'latencies');
    this.#options = options;
    this.#random = randomStreamFor(seed, 'evidence');
    this.#world = new ClusterWorld(
      {
        ...{ seed, nodes: seed % 2 === 0 ? 4 : 3, logCacheBytes: 2 ** 20 },
        ...{ snapshotThreshold: this.#random.pick([0, 50]), snapshotTrailing: 5 },
        fileLatencyMs: source => 0.02 + source.float() * 0.4,
        // Some answers of a reader's node come too late.
        latencyMs: () => 0.1 + latencies.float(),
      },
      line => this.#note(line),
    );
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.#world.scheduler.eventCount)).digest('hex');
  }

  async run(): Promise<void> {
    const stopWatching = watch(Replica, 'acceptsEvidence', isAccepted => this.#count(isAccepted ? ACCEPTED : REJECTED));
    try {
      await this.#world.scheduler.run(Promise.race([this.#live(), this.#world.violation]));
    } finally {
      stopWatching();
      this.#stopClients();
      for (const member of this.#world.members) member.end('kill');
      this.counts['acknowledged writes'] = this.#history.acknowledged;
      this.counts['reads'] = this.#history.reads;
    }
  }

  async #live(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    await world.found();
    const fourth = world.members[3];
    if (fourth !== undefined) await world.cluster.assign(fourth.id, 'standby');
    await verifyHistory(world, this.#history);
    for (const member of world.members) {
      const { clock, net } = world.clientHost;
      this.#addReader(member, new EvidenceConnection(clock, member.address, () => net).ask);
      await this.#addProcessReaders(member);
      void this.#keepWriting(member);
    }
    for (let step = this.#options.steps ?? DEFAULT_EVIDENCE_FAULTS; step > 0; step--) {
      const name = random.chance(0.3) ? 'leader deposed' : random.pick(Object.keys(this.#faults));
      this.#note(`trying: ${name}`);
      if ((await this.#faults[name]!(random.pick(world.members))) !== false) this.#count(name);
      await world.sleep(random.float() * random.pick([100, 1000]));
      if (random.chance(0.8)) await this.#mend();
    }
    await this.#mend();
    this.#stopClients();
    await world.sleep(ROLE_CHANGE_MS);
    await verifyHistory(world, this.#history);
  }

  #stopClients(): void {
    this.#isOver = true;
    for (const reader of this.#readers) reader.stop();
  }

  /** Each fault returns false if it is not possible now. */
  readonly #faults: Readonly<Record<string, (member: Member) => unknown>> = {
    'leader deposed': () => this.#deposeLeader(),
    partition: member => this.#isolate([member]),
    'paused thread': ({ host }) => host.processor.pause(this.#random.float() * this.#random.pick([10, 1500])),
    kill: member => member.end(this.#random.pick(['kill', 'crash'])),
    'connections reset': () => this.#world.clientHost.net.resetConnections(),
    transfer: () => void this.#world.leader()?.node?.handover(),
    'role changed': member => this.#changeRole(member),
    'restart before a failover': member => this.#restartAndDepose(() => member.end('kill')),
    'disk replaced before a failover': async member =>
      (await this.#world.isWhole()) && this.#restartAndDepose(() => member.wipe()),
  };

  /** The leader's machine is suspended during the election. It resumes without contact to the voters, and believes that it leads. */
  async #deposeLeader(): Promise<boolean> {
    const [world, random] = [this.#world, this.#random];
    const leader = world.leader();
    if (leader === undefined) return false;
    const standbys = world.members.filter(({ node }) => node?.role === 'standby');
    const suspendedMs = 500 + random.float() * 1000;
    this.#isolate([leader, ...standbys]);
    for (const { host } of [leader, ...standbys]) host.processor.suspend(suspendedMs);
    await world.sleep(suspendedMs + random.float() * 500);
    return true;
  }

  /** The new process takes part in the election, while the application of the old one keeps reading. */
  async #restartAndDepose(end: () => void): Promise<boolean> {
    await this.#mend();
    end();
    await this.#mend();
    await this.#world.sleep(RECONNECT_MS);
    return this.#deposeLeader();
  }

  #isolate(group: readonly Member[]): void {
    const others = this.#world.members.filter(member => !group.includes(member));
    const machinesOf = (members: readonly Member[]): string[] => members.map(({ machine }) => machine);
    this.#world.network.partition(machinesOf(group), machinesOf(others));
  }

  /** Leaves between two and four voters. */
  async #changeRole(member: Member): Promise<boolean> {
    const { members, cluster } = this.#world;
    const voterCount = members.filter(({ node }) => node?.role === 'voter').length;
    const role = member.node?.role === 'voter' ? 'standby' : 'voter';
    if (role === 'standby' && voterCount < 3) return false;
    try {
      await cluster.assign(member.id, role, { timeoutMs: ROLE_CHANGE_MS });
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return false;
    }
  }

  async #mend(): Promise<void> {
    const world = this.#world;
    world.network.heal();
    for (const member of world.members.filter(({ isRunning }) => !isRunning)) {
      await world.answered(member.start(), `the start of ${member.machine}`);
      await this.#addProcessReaders(member);
    }
    (await world.connect(this.#history.name)).close();
    // The readers find that leader meanwhile.
    await world.sleep(this.#random.float() * 1000);
  }

  /** Adds an embedded client, and an application that outlives its node's thread, whose proxy then rejects every call. */
  async #addProcessReaders(member: Member): Promise<void> {
    const node = member.node!;
    const embedded = this.#startReader(await node.connect(this.#history.name));
    member.whenEnded(() => embedded.stop());
    this.#addReader(member, async () => {
      if (member.node !== node) throw new DqliteError('CLOSED', 'the node has stopped');
      return runningNodeOf(node).readEvidence();
    });
  }

  #addReader({ address }: Member, ask: AskForEvidence): void {
    const { servers, clientHost } = this.#world;
    this.#startReader(Client.create({ servers, database: this.#history.name }, withSampler(clientHost, address, ask)));
  }

  #startReader(db: Client): EvidenceReader {
    const random = randomStreamFor(this.#options.seed, `reader ${this.#readers.length}`);
    const reader = new EvidenceReader(this.#world, db, this.#history, random, READ_PACE_MS);
    this.#readers.push(reader);
    return reader;
  }

  async #keepWriting(member: Member): Promise<void> {
    const world = this.#world;
    const random = randomStreamFor(this.#options.seed, member.machine);
    for (; !this.#isOver; await world.sleep(random.float() * WRITE_PACE_MS)) {
      if (member.node?.isLeader === true) await Promise.race([this.#write(member, random), world.sleep(WRITE_MS)]);
    }
  }

  async #write({ address }: Member, random: SeededRandom): Promise<void> {
    const history = this.#history;
    let client: SimulatedClient | undefined;
    try {
      client = await SimulatedClient.open(this.#world.clientHost.net, address, history.name);
      const transaction = history.begin(random, 20);
      history.acknowledge(transaction, await client.execPrepared(INSERT, ...history.values(transaction)));
    } catch (error) {
      if (!(error instanceof DqliteError)) this.#world.violated(error as Error);
    }
    client?.close();
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  #note(what: string): void {
    const line = `${this.#world.scheduler.nowMs.toFixed(3)} ${what}`;
    this.#hash.update(line);
    this.#options.onTrace?.(line);
  }
}
