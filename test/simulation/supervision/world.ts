/** Three simulated machines, each with a node and the real supervisor. The test provides the application. */

import { leaseTimeouts, parseEpoch } from '../../../src/protocol/lease/index.ts';
import { timingOf } from '../../../src/node/options.ts';
import {
  Supervisor,
  type ProcessExit,
  type ApplicationInstance,
  type SupervisorOptions,
} from '../../../src/supervisor/process/supervisor.ts';
import { ClusterWorld, type ClusterWorldOptions, type Member } from '../cluster-world.ts';
import type { World } from '../world.ts';

export const KILLED: ProcessExit = { code: 137, text: 'was ended by SIGKILL' };

/** An application that accepts connections after `bootMs`, and does nothing else. */
export class IdleInstance<Machine = Member> implements ApplicationInstance {
  readonly member: Machine;
  /** 0 if the application runs on every machine. */
  readonly epoch: number;
  readonly startMs: number;
  readonly serving: Promise<void>;
  readonly ended: Promise<ProcessExit>;
  isServing = false;
  hasEnded = false;
  #end: (exit: ProcessExit) => void = () => {};

  constructor(world: World, member: Machine, epoch: string | undefined, bootMs = 200) {
    this.member = member;
    this.epoch = parseEpoch(epoch ?? '')?.number ?? 0;
    this.startMs = world.scheduler.nowMs;
    this.serving = world.sleep(bootMs).then(() => void (this.isServing = !this.hasEnded));
    this.ended = new Promise(resolve => (this.#end = resolve));
  }

  exit(exit: ProcessExit): void {
    this.hasEnded = true;
    this.isServing = false;
    this.#end(exit);
  }

  stop(): void {
    this.exit({ code: 0, text: 'exited with code 0' });
  }

  kill(): void {
    this.exit(KILLED);
  }

  killAfter(): void {}
}

type Start<Started> = (member: Member, epoch: string | undefined) => Started;

export class SupervisedWorld<Started extends IdleInstance> extends ClusterWorld {
  /** All starts of the application, in order. */
  readonly instances: Started[] = [];
  readonly supervisors: Map<Member, Supervisor> = new Map();
  readonly #start: Start<Started>;
  readonly #latencyMs: number | undefined;

  constructor(
    options: Pick<ClusterWorldOptions, 'seed'> & Partial<ClusterWorldOptions>,
    start: Start<Started>,
    trace: (line: string) => void = () => {},
  ) {
    const storage = { snapshotThreshold: 200, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
    super({ nodes: 3, ...storage, fileLatencyMs: () => 0.3, latencyMs: () => 0.5, ...options }, trace);
    this.#start = start;
    this.#latencyMs = options.hasDefaultTimes === true ? undefined : 20;
  }

  /** Starts the supervisor of a machine whose node is running. It ends with the node's process. */
  supervise(member: Member, options: Partial<SupervisorOptions> = {}): Supervisor {
    const { host, address, node } = member;
    const { electionTimeoutMs } = timingOf({ address, directory: '', latencyMs: this.#latencyMs });
    const supervisor = new Supervisor({
      ...{ host, address, application: 'app', listen: undefined, isEverywhere: false, maxRestarts: Infinity },
      logger: this.logger(`${member.machine} supervisor`),
      times: leaseTimeouts(electionTimeoutMs),
      leader: () => node!.leader?.address,
      start: epoch => {
        const instance = this.#start(member, epoch);
        this.instances.push(instance);
        return instance;
      },
      onChange() {},
      ...options,
    });
    this.supervisors.set(member, supervisor);
    return supervisor;
  }

  /** Resolves with the first instance that accepts connections among those after the first `count`. */
  async serving(count: number): Promise<Started> {
    let found: Started | undefined;
    await this.until(() => (found = this.instances.slice(count).find(one => one.isServing)) !== undefined, 'a start');
    return found!;
  }

  async until(isSo: () => boolean, what: string, limitMs = 120_000): Promise<void> {
    for (const endMs = this.scheduler.nowMs + limitMs; !isSo(); await this.sleep(10)) {
      if (this.scheduler.nowMs > endMs) throw new Error(`not within ${limitMs} ms: ${what}`);
    }
  }

  othersThan(member: Member): string[] {
    return this.members.filter(other => other !== member).map(({ machine }) => machine);
  }
}
