/**
 * A seeded run of a cluster with `autoRestore` that loses all its disks, several times
 * (`npm run sim -- --kind recovery`). The nodes come back at random times, and are killed, paused and cut off, often in
 * the middle of a restore. Disks and S3 have faults too. Sometimes one node keeps its disk, and sometimes the nodes
 * first run without `autoRestore`, while clients ask them to bootstrap.
 *
 * After each loss at most one new cluster may appear, and none while a node has its disk or `autoRestore` is off. It
 * must have the rows of the lost one in their order, and at least those that were archived. A new cluster's archive
 * often stalls while the nodes take snapshots, and the cluster must not skip any entry without reporting a gap.
 */

import { createHash } from 'node:crypto';
import { readClusterRecord } from '../../src/recovery/archive/cluster-record.ts';
import { Client } from '../../src/client/client.ts';
import { LeaderAccess } from '../../src/client/internal.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import type { ObjectRequest } from '../../src/base/simulation/objects.ts';
import { SimulatedObjectStore, randomStreamFor } from '../../src/base/simulation/index.ts';
import { ArchiveCoverage, GAP_MESSAGE } from './archive-coverage.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { Violation } from './history.ts';
import { countPageEvents } from './page-events.ts';
import { Paging } from './paging.ts';
import type { SimulationOptions, SimulationReport } from './simulation.ts';

export const DEFAULT_LOSSES = 3;
const LISTED = 3;
const LIST_LAG_MS = 1000;
const SNAPSHOT_MS = 2000;
/** For how long the archive stalls the first requests for the log of a new cluster. */
const FIRST_OUTAGES_MS = [0, 2000, 3000, 5000];
const SNAPSHOT_THRESHOLDS = [0, 1, 2, 3, 5];
const LOOK_MS = 20;
/** Longer than the pause between two attempts to restore. */
const RESTORED_MS = 180_000;
const SURVIVED_MS = 10_000;
/** Log messages after which the node that wrote them may be killed, and the longest delay before that. */
const DANGERS: readonly (readonly [message: string, delayMs: number])[] = [
  ['restoring the cluster from the archive', 800],
  ['the archive was restored as a new cluster', 8],
  ['cluster id assigned', 8],
];

export async function simulateRecovery(options: SimulationOptions): Promise<SimulationReport> {
  const simulation = new RecoverySimulation(options);
  const failure = await simulation.run().then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class RecoverySimulation {
  readonly counts: Record<string, number> = {};
  readonly #options: SimulationOptions;
  readonly #hash = createHash('sha256');
  readonly #random: SeededRandom;
  readonly #objects: SimulatedObjectStore;
  readonly #world: ClusterWorld;
  readonly #paging: Paging | undefined;
  readonly #coverage = new ArchiveCoverage();
  /** When the archive begins to respond to each cluster. */
  readonly #reachableFromMs = new Map<string, number>();
  /** All acknowledged rows, and how many of them are known to be archived. */
  #rows: string[] = [];
  #archived = 0;
  #written = 0;
  /** The clusters that have had a member so far, and whether one more may appear. */
  readonly #clusters = new Set<string>();
  #objection: string | undefined = undefined;
  #hasFaults = false;
  #blocksSnapshots = false;
  #hasGap = false;
  #autoRestore = true;

  constructor(options: SimulationOptions) {
    const { seed } = options;
    const random = (this.#random = randomStreamFor(seed, 'recovery'));
    this.#options = options;
    this.#paging = Paging.of(options);
    const objects = (this.#objects = new SimulatedObjectStore(randomStreamFor(seed, 'objects')));
    objects.delayMs = request => this.#delayMs(request);
    objects.onServed = request => this.#coverage.onServed(request);
    this.#world = new ClusterWorld(
      {
        ...{ seed, nodes: random.pick([1, 3, 3, 3, 5, 5]), listed: LISTED, roles: {}, objects },
        autoRestore: () => this.#autoRestore,
        ...{ snapshotThreshold: random.pick(SNAPSHOT_THRESHOLDS), snapshotTrailing: 1000, logCacheBytes: 2 ** 20 },
        // With few trailing entries, new members and the archive need the root files.
        ...(this.#paging && { ...this.#paging.options, snapshotTrailing: 1 }),
        ...{ fileLatencyMs: source => 0.02 + source.float() * 0.4, latencyMs: () => 0.2 + random.float() * 20 },
      },
      line => this.#note(line),
    );
    this.#world.onLog = (_name, fields, message) => this.#coverage.onLog(fields, message);
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.#world.scheduler.eventCount)).digest('hex');
  }

  run(): Promise<void> {
    const stopCounting = countPageEvents(what => (this.counts[what] = (this.counts[what] ?? 0) + 1));
    return this.#world.scheduler.run(Promise.race([this.#live(), this.#world.violation])).finally(stopCounting);
  }

  async #live(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    this.#watch();
    await world.found();
    for (let loss = 0; loss < (this.#options.steps ?? DEFAULT_LOSSES); loss++) {
      const isSettled = loss === 0 || random.chance(0.6);
      if (isSettled) await this.#whole();
      await this.#write(loss === 0 || random.chance(0.7));
      await this.#closeGaps();
      const survivor =
        isSettled && world.members.length > 1 && random.chance(0.5) ? random.pick(world.members) : undefined;
      await this.#lose(survivor);
      if (survivor === undefined && random.chance(0.4)) await this.#refuse();
      await this.#turmoil();
      if (survivor !== undefined) {
        await world.sleep(SURVIVED_MS);
        this.#count('a disk survived');
        await this.#lose(undefined);
        await this.#turmoil();
      }
      await this.#verify();
      if (!this.#blocksSnapshots && random.chance(0.5)) await this.#verifyArchive();
    }
    await this.#whole();
    await this.#write(true);
    for (const member of world.members) member.end('kill');
    await this.#checkCoverage();
  }

  #delayMs({ kind, names }: ObjectRequest): number {
    const path = names[0]!;
    if (kind === 'write' && path.includes('/state/')) return this.#blocksSnapshots ? 1e9 : SNAPSHOT_MS;
    return (path.includes('/log/') ? this.#remainingOutageMs(path.split('/')[0]!) : 0) + this.#random.float() * 30;
  }

  #remainingOutageMs(cluster: string): number {
    const { nowMs } = this.#world.scheduler;
    const fromMs = this.#reachableFromMs.get(cluster) ?? nowMs + this.#random.pick(FIRST_OUTAGES_MS);
    this.#reachableFromMs.set(cluster, fromMs);
    return Math.max(0, fromMs - nowMs);
  }

  #checkCoverage(): Promise<void> {
    return this.#coverage.check(this.#objects.openAs('checker', this.#world.clientHost.clock));
  }

  #watch(): void {
    for (const { node, machine } of this.#world.members) {
      const cluster = node?.role === undefined ? undefined : node.clusterId;
      if (cluster === undefined || this.#clusters.has(cluster)) continue;
      if (this.#objection !== undefined)
        this.#world.violated(new Violation(`${machine} has a new cluster ${this.#objection}`));
      this.#clusters.add(cluster);
      this.#objection = 'although another node has made one';
    }
    this.#world.scheduler.schedule(LOOK_MS, () => this.#watch());
  }

  async #lose(survivor: Member | undefined): Promise<void> {
    for (const member of this.#world.members) {
      if (member === survivor) member.end('crash');
      else member.wipe(this.#random.uint32());
    }
    this.#objection = survivor && `although ${survivor.machine} has its disk`;
    this.#blocksSnapshots = this.#random.chance(0.4);
    this.#count('losses');
    await this.#world.sleep(LIST_LAG_MS);
    if (survivor === undefined) await this.#checkCoverage();
  }

  /** Runs the empty nodes without `autoRestore`, and stops them. Each one must refuse to bootstrap. */
  async #refuse(): Promise<void> {
    const world = this.#world;
    [this.#autoRestore, this.#objection] = [false, 'although the archive has its data'];
    await this.#turmoil();
    for (const { address } of world.members) {
      const refusal = await world.answered(
        this.#found(address, RESTORED_MS).catch((error: unknown) => error),
        'the refusal',
        2 * RESTORED_MS,
      );
      if (!(refusal instanceof DqliteError && refusal.message.includes('cannot bootstrap an empty cluster'))) {
        throw new Violation(`${address} has answered a bootstrap with ${String(refusal)}`);
      }
      this.#count('refusals');
    }
    for (const member of world.members) member.end('kill');
    [this.#autoRestore, this.#objection] = [true, undefined];
  }

  #found(address: string, acquireTimeoutMs: number): Promise<boolean> {
    const { cluster } = new LeaderAccess(this.#world.clientHost, [address], false, undefined, { acquireTimeoutMs });
    return cluster.bootstrap({ timeoutMs: Math.max(5000, acquireTimeoutMs) });
  }

  /** Ends with all nodes running, and without faults. */
  async #turmoil(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    this.#hasFaults = true;
    this.#objects.faults = { failureRate: random.pick([0, 0, 0.01, 0.1]), listLagMs: LIST_LAG_MS };
    if (random.chance(0.5)) for (const member of world.members) this.#start(member);
    await world.sleep(1);
    for (let step = random.pick([5, 20, 40]); step > 0; step--) {
      const member = random.pick(world.members);
      if (!member.isRunning || member.failure !== undefined) this.#start(member);
      else if (random.chance(0.4)) this.#faults[random.pick(Object.keys(this.#faults))]!(member);
      if (member.node !== undefined && this.#paging?.isFaultDue() === true) {
        member.hasFaults = true;
        this.#count(this.#paging.injectFault(member.host.files));
      }
      await world.sleep(random.float() * random.pick([10, 300, 3000]));
    }
    this.#hasFaults = false;
    world.network.heal();
    this.#objects.faults = { failureRate: 0, listLagMs: LIST_LAG_MS };
    for (const member of world.members) {
      if (member.hasFaults) member.end('kill');
      if (!member.isRunning) this.#start(member);
    }
  }

  readonly #faults: Readonly<Record<string, (member: Member) => void>> = {
    kill: member => member.end(this.#random.pick(['kill', 'crash'])),
    pause: ({ host }) => host.processor.pause(this.#random.float() * 8000),
    cut: ({ machine }) => this.#world.network.block(machine, this.#random.pick(this.#world.members).machine),
    heal: () => this.#world.network.heal(),
    disk: member => {
      member.hasFaults = true;
      member.host.files.inject({ code: this.#random.pick(['EIO', 'ENOSPC']), at: 1 + (this.#random.uint32() % 25) });
    },
    // As an application does at each start.
    found: ({ address }) => {
      void this.#found(address, 0).then(
        isEmpty => isEmpty && this.#world.violated(new Violation(`${address} has bootstrapped an empty cluster`)),
        (error: unknown) => this.#expected(error),
      );
    },
  };

  #start(member: Member): void {
    // A start that a disk fault has ended may have left another fault pending.
    if (member.isRunning || member.hasFaults) member.end('kill');
    member.start().catch((error: unknown) => (member.hasFaults ? undefined : this.#world.violated(error as Error)));
  }

  #expected(error: unknown): void {
    if (!(error instanceof DqliteError)) this.#world.violated(error as Error);
  }

  async #until(isSo: () => boolean | Promise<boolean>, what: string): Promise<void> {
    const waiting = async (): Promise<void> => {
      while (!(await isSo())) await this.#world.sleep(100);
    };
    await this.#world.answered(waiting(), what, RESTORED_MS);
  }

  /** Waits until all nodes are members, and the archive records them. */
  async #whole(): Promise<void> {
    const { members, clientHost } = this.#world;
    const voters = Math.min(members.length, 3);
    await this.#until(
      () =>
        members.every(({ node }) => node?.role !== undefined) &&
        members.filter(({ node }) => node?.role === 'voter').length === voters,
      'all nodes join',
    );
    // The leader maintains the record and uploads snapshots in turn.
    if (this.#blocksSnapshots) {
      this.#blocksSnapshots = false;
      for (const member of members) this.#start(member);
    }
    const store = this.#objects.openAs('checker', clientHost.clock);
    await this.#until(async () => {
      const cluster = members[0]!.node?.clusterId;
      return cluster !== undefined && (await readClusterRecord(store, cluster))?.addresses.length === members.length;
    }, 'the record');
  }

  async #withClient<Result>(work: (db: Client) => Promise<Result>): Promise<Result> {
    const { addresses: servers, clientHost } = this.#world;
    const db = Client.create({ servers, database: 'x.db', acquireTimeoutMs: RESTORED_MS }, clientHost);
    try {
      for (;;) {
        const result = await work(db).then(
          value => ({ value }),
          (error: unknown) => this.#expected(error),
        );
        if (result !== undefined) return result.value;
        await this.#world.sleep(100);
      }
    } finally {
      await db.close();
    }
  }

  async #write(waitsForArchive: boolean): Promise<void> {
    const world = this.#world;
    for (let count = 1 + (this.#random.uint32() % 6); count > 0; count--) {
      const row = `row ${++this.#written}`;
      const sql = `CREATE TABLE IF NOT EXISTS t (name UNIQUE, filling); INSERT OR IGNORE INTO t VALUES ('${row}', zeroblob(9000))`;
      await world.answered(
        this.#withClient(db => db.exec(sql)),
        'a write',
        RESTORED_MS,
      );
      this.#rows.push(row);
      await world.sleep(this.#random.float() * 500);
    }
    if (!waitsForArchive) return;
    await this.#until(async () => {
      const node = world.leader()?.node;
      const entry = node?.metrics().appliedIndex ?? Infinity;
      return ((await node?.status())?.archive?.entry ?? 0) >= entry;
    }, 'the rows are archived');
    this.#archived = this.#rows.length;
    if (this.#blocksSnapshots) this.#count('archived without a base snapshot');
  }

  /** An automatic restore rejects a log that has a gap after its last base snapshot. */
  async #closeGaps(): Promise<void> {
    while (this.#hasGap) {
      this.#hasGap = false;
      this.#count('gaps in the archive');
      await this.#whole();
      await this.#verifyArchive();
    }
  }

  async #verify(): Promise<void> {
    const read = async (db: Client): Promise<string[]> => {
      if ((await db.query('SELECT 1 FROM sqlite_schema')).length === 0) return [];
      return (await db.query<{ name: string }>('SELECT name FROM t ORDER BY rowid')).map(({ name }) => name);
    };
    const rows = await this.#world.answered(this.#withClient(read), 'the cluster is restored', RESTORED_MS);
    if (rows.length < this.#archived || rows.some((row, i) => row !== this.#rows[i])) {
      throw new Violation(
        `the restored cluster has [${rows.join()}], not ${this.#archived} or more of [${this.#rows.join()}]`,
      );
    }
    [this.#rows, this.#archived] = [rows, rows.length];
    this.#count('restores');
  }

  /** The first base snapshot of the new cluster may still be uploading. */
  async #verifyArchive(): Promise<void> {
    const { defect } = await this.#world.answered(
      this.#withClient(db => db.cluster.verifyArchive()),
      'the verification',
      RESTORED_MS,
    );
    if (defect !== undefined) throw new Violation(`the verification after a restore has failed: ${defect}`);
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
    this.#note(what);
  }

  #note(what: string): void {
    const { scheduler, members } = this.#world;
    const line = `${scheduler.nowMs.toFixed(3)} ${what}`;
    this.#hash.update(line);
    this.#options.onTrace?.(line);
    this.#hasGap ||= what.includes(GAP_MESSAGE);
    const violation = this.#paging?.violationIn(line);
    if (violation !== undefined) this.#world.violated(violation);
    const danger = this.#hasFaults ? DANGERS.find(([message]) => what.endsWith(message)) : undefined;
    if (danger === undefined || this.#random.chance(0.6)) return;
    const member = members.find(({ machine }) => what.startsWith(`${machine} `))!;
    scheduler.schedule(this.#random.float() * danger[1], () => {
      if (!this.#hasFaults) return;
      this.#count(`killed after "${danger[0]}"`);
      member.end(this.#random.pick(['kill', 'crash']));
    });
  }
}
