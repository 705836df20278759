/**
 * `npm run chaos`: five real nodes, each in its own network namespace, under concurrent faults (`faults.ts`). Nothing
 * is repaired by hand. The leader manages the roles, and each node always starts with the same command.
 *
 * The clients are those of the simulation (`History`, `Worker`, `SyncWorker`, `TransactionWorker`, `EmbeddedWorker`), and the
 * product's own client with its retries, which also runs a job queue (`jobs.ts`). The last two machines run an application with the synchronous driver instead of
 * `serve`. Every second machine has its databases in the page file (`paging.ts`). Those of them that run `serve` also run
 * transactions in their own process (`embedded-machine.ts`). With `--mixed`, one node runs the last release. With
 * `--c-member`, an additional machine runs C dqlite (`c-machine.ts`).
 *
 * The faults pause after each round of 25 s. Then:
 *
 * - `dqlite-node status` must report a healthy cluster within 60 s, with three voters and the original cluster ID.
 * - Writes must succeed, and every response that clients got must be true.
 * - All members with data must hold identical databases that pass `integrity_check`.
 *
 * After the last round come operators' accidents (`accidents.ts`), and the test reads every database once more. It then
 * destroys all disks, and the archive must restore the cluster (`lost-cluster.ts`). A run also fails if no node has
 * received page deltas, or if one failed verification.
 *
 * On two cores, a run of ten minutes has about 12 rounds, 130 faults and 4,000 acknowledged writes.
 */

import { mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { clusterStatus, type ClusterStatus } from '../../src/client/cluster/index.ts';
import { surveyCluster } from '../../src/client/cluster/survey.ts';
import type { Client } from '../../src/client/index.ts';
import { nodejsHost } from '../../src/base/host/node.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { checkReplica, Violation, type History } from '../simulation/history.ts';
import { DELTA_MISMATCH } from '../simulation/page-deltas.ts';
import { lastReleaseDirectory, mainOf } from '../support/builds/last-release.ts';
import { Failure } from '../support/client/connection.ts';
import { contentOf } from '../support/cluster/mixed-cluster.ts';
import { compileCNode } from '../support/cluster/peers.ts';
import { SteadyWriter } from '../support/cluster/steady-writer.ts';
import { MAIN } from '../support/paths.ts';
import type { Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { Accidents } from './accidents.ts';
import { ApplicationMachine } from './application-machine.ts';
import { CMachine } from './c-machine.ts';
import { CheckedCluster } from './checked-cluster.ts';
import { Clients, type ClientsOptions } from './clients.ts';
import { ACCEPTS_CALLS, EmbeddedMachine } from './embedded-machine.ts';
import { Faults } from './faults.ts';
import { JobWorkload } from './jobs.ts';
import { Lan } from './lan.ts';
import { loseCluster } from './lost-cluster.ts';
import { Machine, type MachineOptions } from './machine.ts';
import { checkPagedLog, PAGED_ENGINE, PAGED_SNAPSHOT_THRESHOLD, pagedMain } from './paging.ts';

export interface ChaosOptions {
  readonly seed: number;
  readonly seconds: number;
  readonly nodes: number;
  /** Holds the data directories and logs. */
  readonly folder: string;
  /** Receives one line per round. */
  readonly report: (line: string) => void;
  /** Restores older copies of all nodes' directories instead of injecting survivable faults. The run must detect this. */
  readonly losesWrites: boolean;
  /** Whether the second machine runs the last release. */
  readonly isMixed: boolean;
  /**
   * An additional machine runs C dqlite. A C leader does not confirm its reads, so no checked read may reach it: the
   * workers connect only to the other machines, and the applications, which would follow any leader, run no statements.
   */
  readonly hasCMember: boolean;
}

/** How long a cluster may take to become healthy again. */
const WHOLE_MS = 60_000;
const ROUND_MS = 25_000;
const LONG_RUN_SECONDS = 60;
const WRITER_DATABASE = 'client.db';
const JOBS_DATABASE = 'jobs.db';
const CLIENTS = 4;
const VOTERS = 3;
const APPLICATION_MACHINES = 2;
const LAST_RELEASE_MACHINE = 1;
/** The deadline for a write while a machine is down. */
const WRITTEN_MS = 5000;
const VERIFIED_MS = 30_000;
const POLL_MS = 100;
const SNAPSHOT_THRESHOLD = 1000;
const C_NAME = 'c';
const RAN_LOCALLY = 'transactions local';
const WITH_DELTAS = 'members seen with page deltas';
/** Short timeouts, so that roles change within a round, and a short log, so that new members need snapshots. */
const ARGUMENTS = [
  ...['--insecure', '--replace-after-seconds', '4', '--remove-after-seconds', '12'],
  ...['--snapshot-trailing', '200'],
];
/** The same for applications. */
const NODE_OPTIONS = {
  ...{ insecure: true, roles: { replaceAfterMs: 4000, removeAfterMs: 12_000 } },
  ...{ snapshotTrailing: 200 },
};

const sleep = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, ms));

export class Chaos extends CheckedCluster {
  /** How long the cluster took to recover after each round. */
  readonly wholeMs: number[] = [];
  readonly #options: ChaosOptions;
  readonly #random: SeededRandom;
  readonly #machines: Machine[] = [];
  /** It is not among `members`, whose addresses the clients get. */
  #cMachine: CMachine | undefined = undefined;
  #identity: string | undefined = undefined;

  constructor(scope: Scope, options: ChaosOptions) {
    super(scope, options.folder);
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
  }

  override get members(): readonly Machine[] {
    return this.#machines;
  }

  async #create(): Promise<Lan> {
    const { nodes, isMixed, hasCMember, folder } = this.#options;
    const names = Array.from({ length: nodes }, (_, number) => `n${number + 1}`);
    const lan = await Lan.create(hasCMember ? [...names, C_NAME] : names);
    mkdirSync(this.#archive, { recursive: true });
    const paged = pagedMain([ACCEPTS_CALLS]);
    for (const [i, name] of names.entries()) {
      const unpaged = isMixed && i === LAST_RELEASE_MACHINE ? mainOf(lastReleaseDirectory()) : MAIN;
      const isPaged = i % 2 === 0;
      const runsApplication = i >= nodes - APPLICATION_MACHINES;
      this.#machines.push(this.#machine(lan, name, runsApplication, isPaged ? paged : unpaged, isPaged));
    }
    await this.#each(machine => machine.start());
    await this.admin.bootstrap();
    await this.#whole();
    if (!hasCMember) return lan;
    const main = await compileCNode(this.scope, folder);
    this.#cMachine = new CMachine(this.#machineOptions(lan, C_NAME, main, []));
    await this.#cMachine.start();
    await this.#whole();
    return lan;
  }

  get #allMachines(): readonly Machine[] {
    return this.#cMachine === undefined ? this.#machines : [...this.#machines, this.#cMachine];
  }

  protected override async play(): Promise<void> {
    const { seconds, seed, losesWrites, hasCMember } = this.#options;
    const lan = await this.#create();
    // The client is only ever given the initial addresses.
    const db = await this.client(WRITER_DATABASE);
    const writer = await SteadyWriter.start(db);
    await writer.more(10);
    await this.#countDeltas();
    const faults = new Faults({
      ...{ lan, machines: this.#allMachines, random: this.#random },
      note: line => this.note(line),
      count: what => this.count(what),
      written: () => writer.more(2, WRITTEN_MS),
    });
    const hasEmbedded = !hasCMember && !losesWrites;
    const connect = (): Promise<Client> => this.client(JOBS_DATABASE);
    const jobs = hasEmbedded ? await JobWorkload.start(connect, new SeededRandom(seed), this.violated) : undefined;
    const endMs = performance.now() + seconds * 1000;
    for (let isLast = false; !isLast;) {
      const history = await this.newHistory();
      const clients = new Clients({
        ...{ history, count: CLIENTS, seed: seed + 100 * this.histories.length },
        addresses: () => this.servers,
        applications: hasCMember ? new Map() : this.#applications,
        hasTransactionWorker: hasEmbedded,
        embedded: hasEmbedded ? this.#embeddedClients(history.name) : new Map(),
        trace: line => this.note(line),
        counted: what => this.count(what),
      });
      clients.ended.catch(this.violated);
      if (hasEmbedded && !(RAN_LOCALLY in this.counts)) await this.#runLocally();
      const leftMs = endMs - performance.now();
      isLast = leftMs < ROUND_MS;
      if (losesWrites) await this.#loseWrites(history);
      else await faults.storm(Math.min(leftMs, ROUND_MS));
      await this.#recover(writer);
      faults.settled();
      await this.#read(db, writer);
      await clients.stop();
      await this.verify(history);
      this.#report(history);
    }
    for (const [what, count] of Object.entries((await jobs?.finish()) ?? {})) this.count(what, count);
    if (!losesWrites && !hasCMember) await this.#haveAccidents(writer);
    this.note('everything is read once more');
    for (const history of this.histories) await this.verify(history);
    await writer.stop();
    this.count('rows of the client', writer.acknowledged.length);
    await this.#loseAll();
    await this.#each(machine => machine.stop());
    this.#checkLogs();
  }

  /** Lets the faults begin among granted transactions. They need a leader of this release, and a replica that has loaded SQLite. */
  async #runLocally(): Promise<void> {
    const hasRun = async (): Promise<boolean> => {
      const leader = await this.admin.leader();
      if (this.#options.isMixed && leader.address === this.servers[LAST_RELEASE_MACHINE]) await this.admin.transfer(0n);
      return RAN_LOCALLY in this.counts;
    };
    await until(hasRun, "a transaction runs in the application's thread", WHOLE_MS);
  }

  /** Counts the members that have received page deltas since they started. */
  async #countDeltas(): Promise<void> {
    for (const { report } of await surveyCluster(nodejsHost(), this.servers, undefined)) {
      if ((report?.metrics.deltaSavedBytes ?? 0) > 0) this.count(WITH_DELTAS);
    }
  }

  /** Page deltas and page files were used, and had no errors. */
  #checkLogs(): void {
    if (!(WITH_DELTAS in this.counts)) throw new Violation('no node has received page deltas');
    for (const { logFile } of this.#machines) {
      if (readFileSync(logFile, 'utf8').includes(DELTA_MISMATCH)) throw new Violation(`${logFile}: ${DELTA_MISMATCH}`);
    }
    const conversions = this.#machines.reduce((sum, { logFile }) => sum + checkPagedLog(logFile), 0);
    if (conversions === 0) throw new Violation('no node has used its page file');
    this.count('conversions to the page file', conversions);
  }

  #machine(lan: Lan, name: string, runsApplication: boolean, main: string, isPaged: boolean): Machine {
    const snapshotThreshold = isPaged ? PAGED_SNAPSHOT_THRESHOLD : SNAPSHOT_THRESHOLD;
    const args = [...ARGUMENTS, '--snapshot-threshold', String(snapshotThreshold), '--archive', this.#archive];
    const options = this.#machineOptions(lan, name, main, args);
    if (runsApplication) {
      const engine = isPaged && { engine: PAGED_ENGINE };
      return new ApplicationMachine(options, { ...NODE_OPTIONS, snapshotThreshold, archive: this.#archive, ...engine });
    }
    if (!isPaged) return new Machine(options);
    return new EmbeddedMachine(options, placement => this.count(`transactions ${placement}`));
  }

  #machineOptions(lan: Lan, name: string, main: string, args: readonly string[]): MachineOptions {
    return {
      ...{ lan, name, folder: this.#options.folder, main, args },
      servers: () => this.servers,
      died: error => this.violated(error),
    };
  }

  get #applications(): ClientsOptions['applications'] {
    const machines = this.#machines.filter(machine => machine instanceof ApplicationMachine);
    return new Map(
      machines.flatMap(({ name, threads }) => threads.map((thread, i) => [`thread ${i} of ${name}`, thread])),
    );
  }

  #embeddedClients(database: string): NonNullable<ClientsOptions['embedded']> {
    const machines = this.#machines.filter(machine => machine instanceof EmbeddedMachine);
    return new Map(
      machines.flatMap(machine =>
        [1, 2].map(i => [`embedded client ${i} of ${machine.name}`, machine.client(database)]),
      ),
    );
  }

  async #each(work: (machine: Machine) => Promise<void>): Promise<void> {
    await Promise.all(this.#machines.map(work));
  }

  /** After the faults end, the cluster must recover by itself, and writes must continue. */
  async #recover(writer: SteadyWriter): Promise<void> {
    this.note('the faults are over');
    const startMs = performance.now();
    const { writes } = await this.#whole();
    this.wholeMs.push(performance.now() - startMs);
    this.note(`all is well: ${writes}`);
    await writer.more(10);
    await this.#countDeltas();
  }

  /** Waits until all members are healthy, three of them are voters, and no node belongs to another cluster. */
  async #whole(): Promise<ClusterStatus> {
    let status: ClusterStatus | undefined;
    try {
      await until(
        async () => {
          status = await clusterStatus(nodejsHost(), this.servers);
          await sleep(POLL_MS);
          if ((await this.#cMachine?.follows(this.admin, status)) === false) return false;
          const voters = status.members.filter(({ role }) => role === 'voter').length;
          return status.isHealthy && voters === VOTERS && status.members.length === this.#allMachines.length;
        },
        'all is well',
        WHOLE_MS,
      );
    } catch (error) {
      throw new Violation(`${String(error)}: ${status?.problems.join('; ')}`, { cause: error });
    }
    const { cluster } = status!;
    this.#identity ??= cluster;
    if (cluster !== this.#identity) throw new Violation(`this is cluster ${cluster}, and it was ${this.#identity}`);
    return status!;
  }

  protected override async verify(history: History): Promise<void> {
    await super.verify(history);
    for (const { address } of this.#machines) {
      await until(
        () => checkReplica(nodejsHost().net, address, history.name),
        `integrity_check on ${address}`,
        VERIFIED_MS,
      );
      this.count('integrity checks');
    }
    if (this.#cMachine !== undefined) await this.#compareRows(this.#cMachine, history.name);
  }

  /** Compares rows instead of bytes, because C dqlite keeps part of a database in its WAL. */
  async #compareRows({ address }: CMachine, database: string): Promise<void> {
    const content = (at: string): Promise<string> => contentOf(this.scope, at, database, this.#options.folder);
    const expected = await content(this.servers[0]!);
    const isSame = async (): Promise<boolean> => {
      try {
        return (await content(address)) === expected;
      } catch (error) {
        // The member may not have the database yet.
        if (!(error instanceof Failure)) throw error;
        return false;
      }
    };
    await until(isSame, `${database} has the same rows on the C member`, VERIFIED_MS);
    this.count('comparisons with the C member');
  }

  /** Checks read-your-writes consistency with the product's client. */
  async #read(db: Client, writer: SteadyWriter): Promise<void> {
    const newest = writer.acknowledged.at(-1)!;
    const row = await db.query<{ n: number }>('SELECT max(number) AS n FROM row').first();
    if (row!.n < newest) throw new Violation(`the client sees rows up to ${row!.n}, and has written ${newest}`);
  }

  /** A short run has one of the accidents that are noticed quickly. A long run has all of them. */
  async #haveAccidents(writer: SteadyWriter): Promise<void> {
    const { seconds, folder } = this.#options;
    const accidents = new Accidents({
      ...{ machines: this.#machines, folder, archive: this.#archive, random: this.#random },
      ...{ writer, database: WRITER_DATABASE },
      status: () => clusterStatus(nodejsHost(), this.servers),
      whole: () => this.#whole(),
      count: what => {
        this.note(what);
        this.count(what);
      },
    });
    await (seconds >= LONG_RUN_SECONDS ? accidents.haveAll() : accidents.haveOne());
  }

  async #loseWrites(history: History): Promise<void> {
    await this.#each(machine => machine.stop());
    for (const machine of this.#machines) machine.backUp();
    await this.#each(machine => machine.start());
    // The first write that each client counts may have committed before the copies were made.
    const target = history.acknowledged + CLIENTS + this.#applications.size + 1;
    await until(() => history.acknowledged >= target, 'writes that the copies do not contain', 60_000);
    await this.#each(machine => machine.kill());
    for (const machine of this.#machines) machine.restore();
    await this.#each(machine => machine.start());
  }

  /** The final fault: the loss of all machines. */
  async #loseAll(): Promise<void> {
    const { folder, report } = this.#options;
    this.note('all machines are lost');
    await this.#cMachine?.kill();
    this.#cMachine = undefined;
    const result = await loseCluster({
      ...{ folder, archive: this.#archive, cluster: this.#identity!, machines: this.#machines },
      client: database => this.client(database),
      whole: () => {
        this.#identity = undefined;
        return this.#whole();
      },
    });
    report(result);
    // The writes of the earlier rounds were acknowledged long ago.
    for (const history of this.histories) await this.verify(history);
  }

  get #archive(): string {
    return path.join(this.#options.folder, 'archive');
  }

  #report({ name, acknowledged, refused, found, reads }: History): void {
    const seconds = (this.wholeMs.at(-1)! / 1000).toFixed(1);
    for (const [what, count] of Object.entries({ acknowledged, refused, found, reads })) this.count(what, count);
    this.#options.report(
      `${name}: all is well ${seconds} s after the faults; ${acknowledged} writes acknowledged, ${refused} refused, ${reads} reads`,
    );
  }
}
