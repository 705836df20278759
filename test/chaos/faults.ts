/**
 * Concurrent faults on the machines of a cluster, chosen from a seed:
 *
 * - Processes are killed, paused and gracefully restarted. Machines lose power, or stay down long enough to be
 *   replaced.
 * - Links between machines, or to clients, silently drop packets in one or both directions.
 * - Disks are lost, so that a node starts with an empty directory.
 * - Data directories are replaced with older copies.
 * - Machines change addresses, sometimes to an address that another machine had.
 * - Leadership moves to an application's node and back, or that node misses an election and wakes up as the partition
 *   heals.
 *
 * They stay within the cluster's durability guarantee: at any time, at most one voter has lost acknowledged entries.
 * Another disk is destroyed only after the cluster has three up-to-date voters again.
 */

import { administer, DqliteError, type Cluster } from '../../src/client/index.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { ApplicationMachine } from './application-machine.ts';
import { CMachine } from './c-machine.ts';
import { CLIENTS, type Lan, type Link } from './lan.ts';
import type { Machine } from './machine.ts';

export interface FaultsOptions {
  readonly lan: Lan;
  readonly machines: readonly Machine[];
  readonly random: SeededRandom;
  readonly note: (line: string) => void;
  readonly count: (what: string) => void;
  /** Resolves when a write sent after this call is acknowledged. Rejects on timeout. */
  readonly written: () => Promise<void>;
}

const ADMIN_MS = 2000;
const LEADER_MS = 500;
/** The other nodes replace a silent leader within this time. */
const ELECTION_MS = 7000;
/** How many voters must have their data before one of them may lose its disk. */
const VOTERS = 3;

const sleep = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, ms));

export class Faults {
  readonly #options: FaultsOptions;
  readonly #underWay = new Set<Promise<void>>();
  /** The maximum number of machines with a process fault at the same time. */
  #maxBusy = 0;
  /** The last machine whose node lost its data or its membership, until it has regained both. */
  #unsettled: { readonly machine: Machine; readonly needsCalm: boolean } | undefined = undefined;
  #failure: Error | undefined = undefined;

  constructor(options: FaultsOptions) {
    this.#options = options;
  }

  /**
   * Injects faults for a while. Resolves when they have ended, and all machines are running and connected. Rejects on a
   * violation.
   */
  async storm(durationMs: number): Promise<void> {
    const { machines, random } = this.#options;
    const kinds = [this.#kill, this.#kill, this.#powerOff, this.#pause, this.#pause, this.#restart, this.#restart];
    kinds.push(this.#isolate, this.#isolate, this.#isolate, this.#isolate, this.#halve, this.#transfer, this.#beAway);
    kinds.push(this.#killProcess, this.#killProcess, this.#depose, this.#depose, this.#returnLeadership);
    const losses = [this.#wipe, this.#wipe, this.#move, this.#move, this.#restore];
    kinds.push(...losses);
    const endMs = performance.now() + durationMs;
    // Usually keep a majority running, so that clients can write.
    const few = Math.floor((machines.length - 1) / 2);
    this.#maxBusy = random.pick([few, few, few, machines.length]);
    const maxPauseMs = random.pick([1000, 2500, 5000]);
    // Begin with a loss while the cluster is healthy. Later it can rarely afford to lose a disk.
    let choice = losses;
    while (performance.now() < endMs && this.#failure === undefined) {
      const work = random.pick(choice).call(this);
      choice = kinds;
      const tracked = work.catch((error: unknown) => void (this.#failure ??= error as Error));
      this.#underWay.add(tracked);
      void tracked.then(() => this.#underWay.delete(tracked));
      await sleep(random.below(maxPauseMs));
    }
    await Promise.all(this.#underWay);
    if (this.#failure !== undefined) throw this.#failure;
  }

  /** Called when the cluster reports that it has recovered from all losses. */
  settled(): void {
    this.#unsettled = undefined;
  }

  /** Applies a fault to a machine that has no other fault. Does nothing if there is no such machine. */
  async #with(what: string, work: (machine: Machine) => Promise<void>, chosen?: Machine): Promise<void> {
    const { machines, note, count } = this.#options;
    const machine = chosen ?? (await this.#someone());
    if (machine.isBusy || machines.filter(({ isBusy }) => isBusy).length >= this.#maxBusy) return;
    machine.isBusy = true;
    note(`${machine.name}: ${what}`);
    count(what);
    await work(machine);
    note(`${machine.name}: ${what}: over`);
    machine.isBusy = false;
  }

  /** Picks a machine, often the leader. */
  async #someone(): Promise<Machine> {
    const { machines, random } = this.#options;
    const other = random.pick(machines);
    return random.chance(0.5) ? other : ((await this.#leader()) ?? other);
  }

  async #leader(): Promise<Machine | undefined> {
    try {
      const { address } = await this.admin.leader({ timeoutMs: LEADER_MS });
      return this.#options.machines.find(machine => machine.address === address);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return undefined;
    }
  }

  #kill(): Promise<void> {
    return this.#with('killed', async machine => {
      await machine.kill();
      await this.#wait(5000);
      await machine.start();
    });
  }

  get #application(): ApplicationMachine {
    const { machines, random } = this.#options;
    return random.pick(machines.filter(machine => machine instanceof ApplicationMachine));
  }

  /** Kills one process of an application. If it ran the node, the other process takes over the directory. */
  #killProcess(): Promise<void> {
    const { random } = this.#options;
    const machine = this.#application;
    const work = async (): Promise<void> => {
      const number = random.below(2);
      await machine.endProcess(number, random.pick(['SIGKILL', 'SIGKILL', 'SIGTERM'] as const));
      await this.#wait(3000);
      machine.startProcess(number);
    };
    return this.#with('a process ended', work, machine);
  }

  /**
   * The node of an application leads, and misses the next election. When it wakes up, the partition heals in the middle of
   * its requests. New connections then work before TCP retransmits on the old ones, so it still believes that it leads.
   */
  #depose(): Promise<void> {
    const { lan, machines } = this.#options;
    const machine = this.#application;
    const links = machines.filter(other => other !== machine).map(({ name }) => ({ from: name, to: machine.name }));
    const work = async (): Promise<void> => {
      await this.#handOver(machine.id);
      machine.pause();
      await lan.cut(links);
      await sleep(ELECTION_MS);
      machine.resume();
      await this.#wait(500);
      await lan.mend(links);
    };
    return this.#with('deposed', work, machine);
  }

  /** Leadership goes to the node of an application, and back. */
  async #returnLeadership(): Promise<void> {
    const { count, machines } = this.#options;
    const former = await this.#leader();
    if (former === undefined || machines.some(({ isBusy }) => isBusy)) return;
    count('leadership returned');
    await this.#handOver(this.#application.id);
    await this.#wait(1000);
    await this.#handOver(former.id);
  }

  /** The machine loses power, so its peers are not notified. */
  #powerOff(): Promise<void> {
    const { lan } = this.#options;
    return this.#with('without power', async machine => {
      await lan.power(machine.name, false);
      await machine.kill();
      await this.#wait(8000);
      await lan.power(machine.name, true);
      await machine.start();
    });
  }

  /** The machine is down long enough that others take over its role, and it may be removed. */
  #beAway(): Promise<void> {
    return this.#with('away', async machine => {
      await machine.kill();
      await sleep(10_000);
      await this.#wait(10_000);
      await machine.start();
    });
  }

  #pause(): Promise<void> {
    return this.#with('paused', async machine => {
      machine.pause();
      await this.#wait(8000);
      machine.resume();
    });
  }

  #restart(): Promise<void> {
    return this.#with('restarted', async machine => {
      await machine.stop();
      this.#options.note(`${machine.name}: stopped`);
      if (this.#options.random.chance(0.5)) machine.backUp();
      await machine.start();
    });
  }

  #wipe(): Promise<void> {
    return this.#lose('wiped', false, async machine => {
      await machine.kill();
      machine.wipe();
      await this.#wait(3000);
      await machine.start();
    });
  }

  #move(): Promise<void> {
    const { lan, random } = this.#options;
    return this.#lose('moved', false, async machine => {
      await (random.chance(0.5) ? machine.stop() : machine.kill());
      await lan.move(machine.name);
      await machine.start();
    });
  }

  /**
   * Restores an older copy of the node's directory. The entries that it has acknowledged since must be on a majority that
   * excludes it.
   */
  #restore(): Promise<void> {
    const { written, note } = this.#options;
    return this.#lose('restored', true, async machine => {
      await machine.kill();
      try {
        if (machine.hasBackup) {
          await written();
          machine.restore();
        }
      } catch (error) {
        note(`${machine.name}: keeps its directory: ${String(error)}`);
      }
      await machine.start();
    });
  }

  /** Applies a fault that costs a machine its data or its vote, if the cluster can tolerate that. */
  async #lose(what: string, needsCalm: boolean, work: (machine: Machine) => Promise<void>): Promise<void> {
    if (this.#unsettled?.needsCalm === true || !(await this.#areIntact())) return;
    const chosen = await this.#someone();
    if (chosen instanceof CMachine) return;
    const lose = async (machine: Machine): Promise<void> => {
      // Two concurrent calls may have waited for the same response.
      if (this.#unsettled !== undefined) return;
      this.#unsettled = { machine, needsCalm };
      await work(machine);
    };
    await this.#with(what, lose, chosen);
  }

  /**
   * Whether enough voters have their data, and the machine that lost its data is a member again. The member list may come from
   * a leader that was just replaced. It is never older than the last loss, because it includes the new member.
   */
  async #areIntact(): Promise<boolean> {
    const { machines } = this.#options;
    try {
      const members = await this.admin.servers({ timeoutMs: ADMIN_MS });
      const ids = machines.map(({ id }) => id);
      const voters = members.filter(({ role }) => role === 'voter');
      const lost = this.#unsettled?.machine;
      const isBack = lost === undefined || (!lost.isBusy && members.some(({ id }) => id === lost.id));
      if (!isBack || voters.length < VOTERS || !voters.every(({ id }) => ids.includes(id))) return false;
      this.#unsettled = undefined;
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return false;
    }
  }

  get admin(): Cluster {
    return administer({ servers: this.#options.machines.map(({ address }) => address) });
  }

  /** Partitions a machine from the others, in one direction or both. */
  async #isolate(): Promise<void> {
    const { machines, random, count } = this.#options;
    const { name } = await this.#someone();
    const way = random.pick(['from', 'to', 'from and to'] as const);
    const share = random.pick([0.5, 1]);
    const others = machines.map(machine => machine.name).filter(other => other !== name && random.chance(share));
    if (random.chance(0.3)) others.push(CLIENTS);
    count(way === 'from and to' ? 'isolated' : 'isolated one way');
    const links = others.flatMap(other => [
      ...(way === 'to' ? [] : [{ from: name, to: other }]),
      ...(way === 'from' ? [] : [{ from: other, to: name }]),
    ]);
    await this.#cutLinks(`nothing gets ${way} ${name}; others: ${others.join()}`, links);
  }

  async #halve(): Promise<void> {
    const { machines, random, count } = this.#options;
    const names = machines.map(({ name }) => name);
    const half = names.filter(() => random.chance(0.5));
    const others = names.filter(name => !half.includes(name));
    count('halved');
    const links = half.flatMap(one =>
      others.flatMap(other => [
        { from: one, to: other },
        { from: other, to: one },
      ]),
    );
    await this.#cutLinks(`${half.join()} and ${others.join()} are apart`, links);
  }

  /** Often for longer than an election takes. */
  async #cutLinks(what: string, links: readonly Link[]): Promise<void> {
    const { lan, random, note } = this.#options;
    note(what);
    await lan.cut(links);
    await this.#wait(random.pick([1000, 15_000]));
    await lan.mend(links);
    note(`over: ${what}`);
  }

  async #transfer(): Promise<void> {
    const { note, count } = this.#options;
    note('another node is to lead');
    count('handed over');
    await this.#handOver(undefined);
  }

  /** Without an id the leader chooses. */
  async #handOver(id: bigint | undefined): Promise<void> {
    try {
      await this.admin.transfer(id ?? 0n, { timeoutMs: ADMIN_MS });
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
    }
  }

  #wait(maxMs: number): Promise<void> {
    return sleep(this.#options.random.below(maxMs));
  }
}
