/** A cluster with the default timeouts whose machines keep their faults until they are healed. A pair has a witness. */

import { FileError } from '../../../src/base/host/types.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { Supervisor } from '../../../src/supervisor/process/supervisor.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { majorityOf, voters } from '../../../src/core/raft/index.ts';
import { leaseTimeouts } from '../../../src/protocol/lease/index.ts';
import { Violation } from '../history.ts';
import { IdleInstance } from '../supervision/world.ts';
import { WitnessWorld, type Machine, type WitnessWorldOptions } from '../witness/world.ts';
import { FAULTS, type Fault } from './faults.ts';

/** The guarantee: writes resume within this time. */
export const RESUME_MS = 15_000;
/** The guarantee adds the latency of a congested leader's links. It has grown to at most this when the leader steps down. */
const CONGESTED_LATENCY_MS = 6000;
/** If that leader's disk hangs too, the guarantee also adds the longest wait for its followers to store a test entry. */
const FOLLOWER_TEST_MS = 7500;
/** The guarantee adds two writes of a slow disk whose vote decides an election. A disk that counts as writable takes up to 3.5 s here. */
const SLOW_VOTE_MS = 7000;
/** With these limits, even a small database is read from the page file. */
export const PAGED: WitnessWorldOptions['engine'] = {
  flushBytes: 4 * PAGE_SIZE,
  cacheBytes: PAGE_SIZE,
  sqlite: { cacheKib: 16 },
};

export interface LivenessWorldOptions extends WitnessWorldOptions {
  readonly size: number;
  /** Whether the machines supervise an application, as `dqlite-node run` does. */
  readonly isSupervised?: boolean;
}

export class LivenessWorld extends WitnessWorld {
  declare readonly options: LivenessWorldOptions;
  readonly #faults = new Map<Machine, Fault[]>();
  readonly #stopping = new Set<Machine>();
  /** The instance of the application that started last, and the process that supervises it. */
  #application: { readonly instance: IdleInstance<Machine>; readonly host: Machine['host'] } | undefined = undefined;

  /** When a machine last won an election that needed the vote of a slow disk. */
  #slowVoteMs = -Infinity;

  constructor(options: LivenessWorldOptions, trace?: (line: string) => void) {
    super({ hasOption: options.size === 2, ...options }, trace);
    this.onLog = (name, { role, term }: { role?: string; term?: number }) => {
      if (term !== undefined && role !== undefined) this.trace(`${name} is ${role} in term ${term}`);
      if (role === 'leader' && this.#needsSlowVoter(name)) this.#slowVoteMs = this.scheduler.nowMs;
    };
  }

  /** Runs `script` once all machines are voters and clients are writing. */
  override run(script: () => Promise<void>): Promise<void> {
    return super.run(async () => {
      for (const machine of this.members) this.#supervise(machine);
      await this.settle();
      await this.startClients();
      await script();
    });
  }

  override isExpectedFailure(machine: Machine, error: unknown): boolean {
    const isDiskError = error instanceof FileError || (error instanceof DqliteError && error.code === 'IO');
    return isDiskError && machine.host.files.failureCount + Number(this.hasDiskFault(machine)) > 0;
  }

  /** A frozen process may still believe that it leads an earlier term. */
  override get leader(): Machine | undefined {
    const leaders = this.members.filter(({ replica }) => replica?.engine.isLeading === true);
    return leaders.toSorted((a, b) => b.replica!.raft.term - a.replica!.raft.term)[0];
  }

  /** The machine on which the application is running. */
  get activeMachine(): Machine | undefined {
    const { instance, host } = this.#application ?? {};
    return instance?.isServing === true && instance.member.host === host ? instance.member : undefined;
  }

  /** The highest term of a running node. */
  get term(): number {
    return Math.max(...this.members.map(({ replica }) => replica?.raft.term ?? 0));
  }

  othersThan(machine: Machine): Machine[] {
    return this.members.filter(other => other !== machine);
  }

  /** Returns the same array until the machine is healed. */
  faultsOf(machine: Machine): Fault[] {
    if (!this.#faults.has(machine)) this.#faults.set(machine, []);
    return this.#faults.get(machine)!;
  }

  hasDiskFault(machine: Machine): boolean {
    return this.faultsOf(machine).some(({ scope }) => scope === 'disk' || scope === 'file');
  }

  inject(name: string, machine: Machine): void {
    const fault = FAULTS[name]!;
    this.trace(`${machine.name}: injecting ${name}`);
    this.faultsOf(machine).push(fault);
    fault.inject(machine, this);
  }

  /** Begins a planned stop, which a hung disk can delay for ever. */
  stop(machine: Machine): void {
    const { node, host } = machine;
    this.#stopping.add(machine);
    const end = (): void => void (machine.host === host && machine.end('kill'));
    if (node === undefined) return end();
    node.close().then(end, (error: unknown) => (this.isExpectedFailure(machine, error) ? end() : this.violated(error)));
  }

  /** Ends the faults of these machines and of the links between them. Resolves when they are running. */
  async heal(machines: readonly Machine[]): Promise<void> {
    this.trace(`healing ${machines.map(({ name }) => name).join(', ')}`);
    for (const machine of machines) {
      // After an I/O error, a node needs a restart.
      if (this.#stopping.delete(machine) || machine.host.files.failureCount > 0) machine.end('kill');
      machine.host.files.heal();
      this.#faults.delete(machine);
      this.store.faults.delete(machine.name);
      this.linkDelaysMs.delete(machine.name);
      for (const other of machines) this.network.unblock(machine.name, other.name);
    }
    const stopped = machines.filter(({ isRunning }) => !isRunning);
    const started = stopped.map(machine => machine.start().then(() => this.#supervise(machine)));
    await this.answered(Promise.all(started), 'the healed machines start');
  }

  /** Heals all machines, and waits until they are voters with healthy disks. */
  async settle(): Promise<void> {
    await this.heal(this.members);
    const { size, isSupervised = false } = this.options;
    const isHealthyVoter = ({ replica }: Machine): boolean =>
      replica?.raft.disk.state === 'healthy' &&
      replica.raft.leader?.address === this.leader?.address &&
      voters(replica.raft.committedConfiguration).length === size;
    const isSettled = (): boolean =>
      this.leader !== undefined &&
      this.members.every(isHealthyVoter) &&
      (size !== 2 || (this.isProtected && this.store.pendingCreates === 0)) &&
      (!isSupervised || this.activeMachine === this.leader);
    await this.until(isSettled, 'the healed cluster settles');
  }

  /** Requires that writes never pause for longer than guaranteed during the next `durationMs`. */
  async keepsWriting(durationMs: number): Promise<void> {
    const endMs = this.scheduler.nowMs + durationMs;
    while (this.scheduler.nowMs < endMs) await this.writesResume();
  }

  async writesResume(): Promise<void> {
    const has = (machine: Machine, ...names: string[]): boolean =>
      names.some(name => this.faultsOf(machine).includes(FAULTS[name]!));
    const congested = this.members.filter(machine => has(machine, 'congested network'));
    const isHungToo = congested.some(machine => has(machine, 'hung disk', 'hung writes', 'hung log'));
    const startMs = this.scheduler.nowMs;
    try {
      await this.writes(
        RESUME_MS + (congested.length > 0 ? CONGESTED_LATENCY_MS : 0) + (isHungToo ? FOLLOWER_TEST_MS : 0),
      );
    } catch (error) {
      if (!(error instanceof Violation) || this.#slowVoteMs < startMs) throw error;
      await this.until(() => this.writtenMs > startMs, 'writes resume after a slow vote', SLOW_VOTE_MS);
    }
  }

  /** Whether a partition leaves this machine a majority only with a voter whose disk is slow. */
  #needsSlowVoter(name: string): boolean {
    const { network, members } = this;
    const reached = members.filter(
      other => !network.isBlocked(name, other.name) && !network.isBlocked(other.name, name),
    );
    const fast = reached.filter(machine => !this.faultsOf(machine).includes(FAULTS['slow disk']!));
    return reached.length < members.length && fast.length < reached.length && fast.length < majorityOf(members.length);
  }

  #supervise(machine: Machine): void {
    if (this.options.isSupervised !== true) return;
    const { host, address, node, name } = machine;
    const supervisor = new Supervisor({
      ...{ host, address, application: 'app', listen: undefined, isEverywhere: false, maxRestarts: Infinity },
      logger: this.logger(`${name} supervisor`),
      times: leaseTimeouts(3000),
      leader: () => node!.leader?.address,
      start: epoch => {
        const instance = new IdleInstance(this, machine, epoch);
        if (instance.epoch > (this.#application?.instance.epoch ?? 0)) this.#application = { instance, host };
        return instance;
      },
      onChange() {},
    });
    supervisor.finished.catch((error: unknown) => this.violated(error));
  }
}
