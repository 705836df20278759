/**
 * `npm run chaos -- --liveness`: the availability guarantee, with real processes and default timeouts. It runs on five
 * voters, on three (`--nodes 3`) or on a pair (`--witness`).
 *
 * Each round injects random faults: hung, slow, failing and full disks, one-way and partial partitions, SIGSTOP, and a
 * slow store with `--witness s3`. It then heals one majority, and leaves every other fault in place. The real client's
 * writes must never pause for more than 15 s, and after a minute no machine with a faulty disk may lead. The
 * simulator's clients check the history throughout.
 *
 * Each data directory is a tmpfs of 512 MiB that the test can fill, so a failed run keeps only its logs. The other disk
 * faults come from `test/support/faults/faulty-disk.ts`, which preloads a library into the node and therefore needs
 * gcc.
 */

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterStatus } from '../../src/client/cluster/index.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { majorityOf } from '../../src/core/raft/index.ts';
import { Violation } from '../simulation/history.ts';
import { RESUME_MS } from '../simulation/liveness/world.ts';
import { SteadyWriter } from '../support/cluster/steady-writer.ts';
import { statusShowing } from '../support/cluster/witness.ts';
import { MAIN } from '../support/paths.ts';
import type { Scope } from '../support/temporary.ts';
import { CheckedCluster } from './checked-cluster.ts';
import { Clients } from './clients.ts';
import { Lan, type Link } from './lan.ts';
import { FaultyMachine, LASTING_FAULTS, type LastingFault } from './liveness-faults.ts';
import type { Machine } from './machine.ts';
import { RECOVERY_MS, type PairOptions } from './pair.ts';
import { Bucket, startStore, type StoreKind } from './witness-store.ts';

interface LivenessOptions extends Omit<PairOptions, 'store'> {
  readonly voters: number;
  /** The witness, if there are two voters. */
  readonly store: StoreKind | undefined;
}

const HANDOVER_MS = 60_000;
/** How long the cluster is watched once the faulty machines are out of the way. They campaign within this time. */
const WATCH_MS = 15_000;
const POLL_MS = 250;
/** A short log, so that snapshots meet the faults too. */
const ARGUMENTS = ['--insecure', '--snapshot-threshold', '1000', '--snapshot-trailing', '200'];

const inSeconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

export class LivenessChaos extends CheckedCluster {
  override readonly members: FaultyMachine[] = [];
  readonly #options: LivenessOptions;
  readonly #random: SeededRandom;
  readonly #faults: readonly LastingFault[];
  /** One list for each link, because links are healed separately. */
  readonly #cuts = new Set<readonly [Link]>();
  #lan: Lan | undefined = undefined;
  #bucket: Bucket | undefined = undefined;
  /** The leader at the start of the round. */
  #firstLeader: FaultyMachine | undefined = undefined;

  constructor(scope: Scope, options: LivenessOptions) {
    super(scope, options.folder);
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    this.#faults = LASTING_FAULTS.filter(({ name }) => options.only?.test(name) ?? true);
  }

  protected override async play(): Promise<void> {
    const names = LASTING_FAULTS.map(({ name }) => name).join(', ');
    assert.ok(this.#faults.length > 0, `--fault must match one of: ${names}`);
    await this.#create();
    const writer = await SteadyWriter.start(await this.client('client.db'));
    const endMs = performance.now() + this.#options.seconds * 1000;
    while (performance.now() < endMs) await this.#round(writer);
    await writer.stop();
    this.count('rows of the client', writer.acknowledged.length);
    for (const history of this.histories) await this.verify(history);
  }

  async #create(): Promise<void> {
    const { folder, voters, leases, store: kind } = this.#options;
    const names = Array.from({ length: voters }, (_, number) => `n${number + 1}`);
    const lan = (this.#lan = await Lan.create(names));
    const store = kind && (await startStore(kind, this.scope, lan, folder));
    if (store instanceof Bucket) this.#bucket = store;
    const args = [...ARGUMENTS, ...(store ? ['--witness', store.location] : ['--voters', String(voters)])];
    if (leases) args.push('--leases');
    const common = { lan, folder, main: MAIN, args, servers: () => this.servers, died: this.violated };
    this.members.push(...names.map(name => new FaultyMachine({ ...common, name })));
    await Promise.all(this.members.map(machine => machine.start()));
    await this.admin.bootstrap();
    await this.#settle();
  }

  async #round(writer: SteadyWriter): Promise<void> {
    const { seed, voters, report } = this.#options;
    const history = await this.newHistory();
    const clients = new Clients({
      ...{ history, count: 2, seed: seed + 100 * this.histories.length, applications: new Map(), hasDiskFaults: true },
      addresses: () => this.servers,
      trace: line => this.note(line),
      counted: () => {},
    });
    clients.ended.catch(this.violated);
    await writer.more(20);
    this.#firstLeader = await this.#leader();
    const healthy = await (voters === 2 ? this.#breakPeer() : this.#breakCluster());
    await this.#heal(healthy);
    const left = this.members.flatMap(machine => machine.faults.map(({ name }) => `${name} on ${machine.name}`));
    report(`${history.name}: ${this.#firstLeader.name} was the leader; ${left.join(', ')}`);
    await this.#requireProgress(writer);
    await this.#heal(this.members);
    await this.#settle();
    await clients.stop();
    await this.verify(history);
    this.count('acknowledged writes', history.acknowledged);
    this.count('linearizable reads', history.reads);
  }

  /** Injects faults anywhere, and returns the majority to heal. */
  async #breakCluster(): Promise<FaultyMachine[]> {
    const random = this.#random;
    for (let count = random.below(3); count > 0; count--) {
      await this.#inject(this.#pickVictim(this.members));
      await sleep(random.below(random.pick([100, 3000, 10_000])));
    }
    let healthy = this.members;
    while (healthy.length > majorityOf(this.members.length)) {
      const victim = this.#pickVictim(healthy);
      healthy = healthy.filter(machine => machine !== victim);
      for (let count = random.pick([1, 1, 2]); count > 0; count--) await this.#inject(victim);
    }
    return healthy;
  }

  /** Breaks one machine of a protected pair, and returns the other. An S3 store may be slow until then. */
  async #breakPeer(): Promise<FaultyMachine[]> {
    const victim = this.#pickVictim(this.members);
    await this.#inject(victim);
    if (this.#bucket !== undefined && this.#random.chance(0.4)) {
      this.count('slow store');
      this.#bucket.mode = 'slow';
      await sleep(this.#random.below(RESUME_MS));
      this.#bucket.mode = 'up';
    }
    return this.members.filter(machine => machine !== victim);
  }

  #pickVictim(machines: readonly FaultyMachine[]): FaultyMachine {
    const leader = machines.find(machine => machine === this.#firstLeader);
    return leader !== undefined && this.#random.chance(0.5) ? leader : this.#random.pick(machines);
  }

  async #inject(machine: FaultyMachine): Promise<void> {
    const random = this.#random;
    const fault = random.pick(this.#faults);
    const others = this.members.filter(other => other !== machine);
    const certain = random.pick(others);
    const peers = others.filter(other => other === certain || random.chance(0.3));
    this.note(`${machine.name}: injecting ${fault.name}`);
    this.count(fault.name);
    machine.faults.push(fault);
    await fault.inject(machine, { random, peers, cut: (senders, receivers) => this.#cut(senders, receivers) });
  }

  async #cut(senders: readonly Machine[], receivers: readonly Machine[]): Promise<void> {
    for (const { name: from } of senders) {
      for (const { name: to } of receivers) {
        const links = [{ from, to }] as const;
        this.note(`cutting the link from ${from} to ${to}`);
        this.#cuts.add(links);
        await this.#lan!.cut(links);
      }
    }
  }

  /** Ends the faults of these machines and of the links between them. */
  async #heal(machines: readonly FaultyMachine[]): Promise<void> {
    const names = machines.map(({ name }) => name);
    this.note(`healing ${names.join(', ')}`);
    for (const links of this.#cuts) {
      if (!names.includes(links[0].from) || !names.includes(links[0].to)) continue;
      this.#cuts.delete(links);
      await this.#lan!.mend(links);
    }
    await Promise.all(machines.map(machine => machine.heal()));
  }

  /** Watches the writes and the leader separately, because the search for a leader could hide a pause. */
  async #requireProgress(writer: SteadyWriter): Promise<void> {
    let isWatching = true;
    const leadership = this.#watchLeadership().finally(() => (isWatching = false));
    const [pauseMs, faultyMs] = await Promise.all([this.#watchWrites(writer, () => isWatching), leadership]);
    this.#options.report(`  longest pause ${inSeconds(pauseMs)}, last faulty leader after ${inSeconds(faultyMs)}`);
  }

  /** Returns the longest pause. */
  async #watchWrites(writer: SteadyWriter, isWatching: () => boolean): Promise<number> {
    let longestMs = 0;
    let notedErrors = writer.errors.length;
    while (isWatching()) {
      const startMs = performance.now();
      await writer.more(1, RESUME_MS).catch(() => {
        throw new Violation(`no write for ${inSeconds(RESUME_MS)}; the last error was ${writer.errors.at(-1)}`);
      });
      longestMs = Math.max(longestMs, performance.now() - startMs);
      for (const error of writer.errors.slice(notedErrors)) this.note(`the real client's write ${error}`);
      notedErrors = writer.errors.length;
    }
    return longestMs;
  }

  /** Returns when a faulty machine was last seen leading. */
  async #watchLeadership(): Promise<number> {
    const startMs = performance.now();
    let faultyMs = 0;
    while (performance.now() < startMs + faultyMs + WATCH_MS) {
      const leader = await this.#leader();
      if (!leader.mayLead) faultyMs = performance.now() - startMs;
      if (faultyMs > HANDOVER_MS) throw new Violation(`after a minute, ${leader.name} leads despite its faults`);
      await sleep(POLL_MS);
    }
    return faultyMs;
  }

  async #leader(): Promise<FaultyMachine> {
    const { address } = await this.admin.leader();
    return this.members.find(machine => machine.address === address)!;
  }

  /** Waits until all machines are healthy voters, and a pair is protected. */
  async #settle(): Promise<void> {
    const { voters } = this.#options;
    const isSettled = ({ isHealthy, members, witness }: ClusterStatus): boolean =>
      isHealthy &&
      members.filter(({ role }) => role === 'voter').length === voters &&
      (voters !== 2 || witness?.state === 'protected');
    await statusShowing(this.servers, 'a healthy cluster', isSettled, RECOVERY_MS);
  }
}
