/** `dqlite-node run` on two machines with a witness. The application fails over only if its own machine is lost. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { administer, connect } from '../../src/client/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { checkCounts, isAlive, SupervisedMachine } from '../support/supervision/machine.ts';
import type { Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { Lan } from './lan.ts';
import { RECOVERY_MS, rounds, type PairOptions } from './pair.ts';
import { between } from './pair-faults.ts';
import { startStore } from './witness-store.ts';

const NAMES = ['m1', 'm2'];
/** Longer than a supervisor runs the application without a lease. */
const KEEPS_RUNNING_MS = 8000;

interface Fault {
  readonly name: string;
  readonly victim: 'active' | 'standby';
  /** Whether the standby's node leads, as it can for 30 s after an election. */
  readonly standbyLeads: boolean;
  /** Resolves with a function that ends the fault. */
  readonly inject: (victim: SupervisedMachine) => Promise<() => unknown>;
}

export class PairApplicationChaos {
  readonly counts: Record<string, number> = {};
  readonly #scope: Scope;
  readonly #options: PairOptions;
  readonly #acknowledged: number[] = [];
  #machines: readonly SupervisedMachine[] = [];
  #isOver = false;

  constructor(scope: Scope, options: PairOptions) {
    this.#scope = scope;
    this.#options = options;
  }

  async run(): Promise<void> {
    const { folder, store, leases } = this.#options;
    const lan = await Lan.create(NAMES);
    const { location } = await startStore(store, this.#scope, lan, folder);
    const args = ['--insecure', '--witness', location, ...(leases ? ['--leases'] : [])];
    this.#machines = NAMES.map(name => {
      const place = { directory: path.join(folder, name), host: lan.address(name), prefix: ['ip', ...lan.place(name)] };
      return new SupervisedMachine(this.#scope, { name, port: 9001, args, ...place });
    });
    try {
      for (const machine of this.#machines) {
        machine.start(this.#machines);
        void this.#request(machine);
      }
      await this.#settled();
      for (const fault of rounds(this.#faults(lan), this.#options)) await this.#round(fault);
      this.counts['acknowledged writes'] = this.#acknowledged.length;
    } finally {
      this.#isOver = true;
      for (const { name, children } of this.#machines) {
        writeFileSync(path.join(folder, `${name}.log`), children.map(({ stderr }) => stderr).join('\n'));
      }
    }
  }

  #faults(lan: Lan): Fault[] {
    const end = async (victim: SupervisedMachine, signal: NodeJS.Signals): Promise<() => unknown> => {
      victim.supervisor.signal(signal);
      await victim.supervisor.end();
      return () => victim.start(this.#machines);
    };
    const losses: Record<string, Fault['inject']> = {
      killed: victim => end(victim, 'SIGKILL'),
      stopped: victim => end(victim, 'SIGTERM'),
      async 'loses power'(victim) {
        await lan.power(victim.name, false);
        const start = await end(victim, 'SIGKILL');
        return () => lan.power(victim.name, true).then(start);
      },
    };
    const partition = async (): Promise<() => unknown> => {
      const links = between(this.#machines[0]!, this.#machines[1]!);
      await lan.cut(links);
      return () => lan.mend(links);
    };
    return [
      ...Object.entries(losses).flatMap(([what, inject]): Fault[] => [
        { name: `active machine ${what}`, victim: 'active', standbyLeads: false, inject },
        { name: `standby ${what}`, victim: 'standby', standbyLeads: false, inject },
        { name: `leading standby ${what}`, victim: 'standby', standbyLeads: true, inject },
      ]),
      // The leader claims first, so the application stays where it is.
      { name: 'partition', victim: 'standby', standbyLeads: false, inject: partition },
    ];
  }

  async #round({ name, victim, standbyLeads, inject }: Fault): Promise<void> {
    const { active, standby, pid } = await this.#settled();
    const admin = administer({ servers: this.#servers });
    const { address } = standbyLeads ? standby : active;
    if ((await admin.leader()).address !== address) {
      await admin.transfer((await admin.servers()).find(server => server.address === address)!.id);
      await this.#settled();
    }
    this.counts[name] = (this.counts[name] ?? 0) + 1;
    const [lost, survivor] = victim === 'active' ? [active, standby] : [standby, active];
    const startMs = performance.now();
    const end = await inject(lost);
    const writes = async (): Promise<boolean> => {
      const answer = await this.#add(survivor, 500);
      return answer?.n !== undefined && answer.machine === survivor.name;
    };
    await until(writes, `the application writes on ${survivor.name} after: ${name}`, RECOVERY_MS);
    this.#options.report(`${name}: the application writes again after ${Math.round(performance.now() - startMs)} ms`);
    if (victim === 'standby') await sleep(startMs + KEEPS_RUNNING_MS - performance.now());
    await end();
    const after = await this.#settled();
    if (victim === 'standby') assert.equal(after.pid, pid, `the application was restarted after: ${name}`);
    const acknowledged = [...this.#acknowledged];
    await using db = await connect({ servers: this.#servers, database: 'app.db' });
    checkCounts(await db.query('SELECT n, epoch FROM counts ORDER BY rowid'), acknowledged);
  }

  async #add(machine: SupervisedMachine, timeoutMs: number): Promise<{ n?: number; machine: string } | undefined> {
    const answer = await machine.ask('/add', timeoutMs).catch(() => undefined);
    if (answer?.n !== undefined) this.#acknowledged.push(answer.n);
    return answer;
  }

  async #request(machine: SupervisedMachine): Promise<void> {
    for (; !this.#isOver; await sleep(100)) await this.#add(machine, 2000);
  }

  /** Waits until the pair is protected, and exactly one instance is alive. */
  async #settled(): Promise<{ active: SupervisedMachine; standby: SupervisedMachine; pid: number }> {
    for (const endMs = performance.now() + RECOVERY_MS; ; await sleep(200)) {
      const { witness, problems, applications: [status] = [] } = await clusterStatus(nodejsHost(), this.#servers);
      const states = status?.machines.map(({ state }) => state).toSorted();
      const alive = this.#machines.flatMap(({ starts }) => starts).filter(({ pid }) => isAlive(pid));
      const isOne = alive.length === 1 && alive[0]!.epoch === status?.epoch && states!.join() === 'running,standby';
      if (isOne && witness?.state === 'protected' && problems.length === 0) {
        const [active, standby] = this.#servers[0] === status.active ? this.#machines : this.#machines.toReversed();
        return { active: active!, standby: standby!, pid: alive[0]!.pid };
      }
      assert.ok(performance.now() < endMs, `the pair did not recover: ${JSON.stringify({ problems, states, alive })}`);
    }
  }

  get #servers(): string[] {
    return this.#machines.map(({ address }) => address);
  }
}
