/**
 * A seeded run of two voters with a witness, and sometimes a third machine (`npm run sim -- --kind witness`). Clients
 * use every node that believes it leads. These faults overlap at random:
 *
 * - The store is down, slow, flaky, effective after the timeout, emptied, expiring, unmounted, copied or not atomic.
 * - Machines and the network have kills, power failures, pauses, full disks, partitions, a flapping link and false
 *   suspicions. Both machines can be down, and some runs use leases.
 * - The operator starts an old copy of a directory, replaces a machine, runs `recover` and restarts the excluded node,
 *   runs a version without a witness, moves the witness, and grows and shrinks the cluster.
 *
 * No acknowledged write may be lost, no read may be stale, and no term may have two leaders. Whenever the faults end,
 * the cluster must become protected again. Writes must then resume within 2 s of a kill, and 8 s of any other loss.
 *
 * One run in seven also has the readers of the evidence simulation. `npm run stress -- mutants-witness` removes
 * safeguards, and this simulation must notice each.
 */

import { createHash } from 'node:crypto';
import { Client } from '../../../src/client/client.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor, type Disk } from '../../../src/base/simulation/index.ts';
import { EvidenceReader, withSampler } from '../evidence/reader.ts';
import { Violation } from '../history.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';
import { STORE_FAULTS } from './store.ts';
import { LOCATION, WitnessWorld, type Machine } from './world.ts';

export const DEFAULT_WITNESS_FAULTS = 8;
/** The promised failover times with the default timeouts. */
const AFTER_KILL_MS = 2000;
const AFTER_SILENCE_MS = 8000;
/** Log messages that are counted. After some, the node may be killed within this many milliseconds. */
const EVENTS: Readonly<Record<string, number>> = {
  'this node continues without the other voter': 20,
  'the witness is armed': 20,
  'configuration changed': 150,
  'this node waits for another machine': 0,
};

interface WitnessOptions extends SimulationOptions {
  /** The only fault to inject, besides those of the store. */
  readonly fault?: string;
}

export async function simulateWitness(options: WitnessOptions): Promise<SimulationReport> {
  const simulation = new WitnessSimulation(options);
  const failure = await simulation.run().then(
    () => undefined,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  return { seed: options.seed, failure, hash: simulation.hash, counts: simulation.counts };
}

class WitnessSimulation {
  readonly counts: Record<string, number> = {};
  readonly #options: WitnessOptions;
  readonly #hash = createHash('sha256');
  readonly #world: WitnessWorld;
  readonly #random: SeededRandom;
  readonly #copies = new Map<Machine, Disk>();
  /** The nodes that are changing the witness. */
  readonly #setting = new Set<unknown>();
  #location = LOCATION;
  #hasFaults = false;
  /** The machine that has the only copy of the data since its peer was replaced. */
  #survivor: Machine | undefined = undefined;
  /** Whether the witness has protected the cluster since it was last set. Earlier copies cannot always be recognized. */
  #mayCopy = false;

  constructor(options: WitnessOptions) {
    const { seed } = options;
    this.#options = options;
    const settings = { seed, leases: seed % 3 === 0, snapshotThreshold: seed % 4 === 0 ? 16 : undefined };
    this.#world = new WitnessWorld(settings, line => this.#note(line));
    this.#random = this.#world.random;
  }

  get hash(): string {
    return this.#hash.copy().update(String(this.#world.scheduler.eventCount)).digest('hex');
  }

  run(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    return world.run(async () => {
      if (world.options.leases === true) this.#count('runs with leases');
      await this.#settle();
      await world.startClients();
      const readers = this.#options.seed % 7 === 6 ? this.#startReaders() : [];
      for (let step = this.#options.steps ?? DEFAULT_WITNESS_FAULTS; step > 0; step--) {
        if (!this.#hasFaults && random.chance(0.25)) await this.#loseMachine();
        this.#hasFaults = true;
        if (random.chance(0.5)) this.#disturbStore();
        const name = this.#options.fault ?? random.pick(Object.keys(this.#faults));
        this.#note(`trying: ${name}`);
        if ((await this.#faults[name]!(random.pick(world.members))) !== false) this.#count(name);
        await world.sleep(random.float() * random.pick([100, 2000, 8000]));
        this.#copy();
        const next = random.float();
        if (next < 0.5) await this.#settle();
        else if (next < 0.75) this.#mendOne();
      }
      await this.#settle();
      world.stopClients();
      for (const reader of readers) reader.stop();
      if (readers.length > 0) this.#count('runs with read evidence');
      await world.verify();
      this.counts['acknowledged writes'] = world.history.acknowledged;
      this.counts['reads'] = world.history.reads;
      if (random.chance(0.2)) await this.#restoreSurvivor();
    });
  }

  /** Starts a reader for each machine, which takes its evidence from that machine's node, and can always reach the other nodes. */
  #startReaders(): EvidenceReader[] {
    const world = this.#world;
    const servers = world.machines.map(({ address }) => address);
    return world.machines.map(machine => {
      const host = withSampler(world.clientHost, machine.address, async () => machine.replica?.readEvidence());
      const db = Client.create({ servers, database: world.history.name }, host);
      return new EvidenceReader(
        world,
        db,
        world.history,
        randomStreamFor(this.#options.seed, machine.name),
        world.paceMs,
      );
    });
  }

  /** Each fault returns false if it is not possible now. */
  readonly #faults: Readonly<Record<string, (machine: Machine) => unknown>> = {
    kill: machine => machine.end('kill'),
    'power failure': machine => machine.end('crash'),
    'planned stop': machine => machine.close(),
    pause: ({ host }) => host.processor.pause(this.#random.float() * 10_000),
    partition: machine => this.#isolate(machine),
    'one-way partition': machine => this.#world.network.block(machine.name, this.#peerOf(machine).name),
    'both down, one back': async machine => {
      for (const member of this.#world.members) member.end(this.#random.pick(['kill', 'crash']));
      await this.#world.sleep(this.#random.below(2000));
      this.#start(machine);
    },
    'flapping link': async machine => {
      for (let flap = 0; flap < 4; flap++) {
        this.#isolate(machine);
        await this.#world.sleep(this.#random.below(3000));
        this.#world.network.heal();
        await this.#world.sleep(this.#random.below(3000));
      }
    },
    'false suspicion': machine => {
      if (this.#random.chance(0.7)) this.#isolate(machine);
      const suspicious = this.#random.chance(0.5) ? [machine] : this.#world.members;
      for (const { replica } of suspicious) replica?.guardedStep({ kind: 'peerLost' });
    },
    'change during a claim': machine => this.#changeDuringClaim(machine),
    transfer: () => void this.#world.leader?.node?.handover(),
    'full disk': ({ host, node }) => node !== undefined && void (host.files.disk.capacity = host.files.disk.usedBytes),
    'store emptied': async machine => {
      // The loser of a claim must not win it afterwards.
      if (this.#random.chance(0.6)) {
        this.#world.store.faults.set(machine.name, 'down');
        this.#isolate(machine);
        await this.#world.sleep(this.#random.below(6000));
        this.#world.store.faults.delete(machine.name);
      }
      this.#world.store.expire(this.#location, this.#random.chance(0.5) ? 1 : this.#random.float());
    },
    'store copied': machine => this.#copyStore(machine),
    'store not atomic': machine => this.#breakAtomicity(machine),
    'peer lost during a change': async () => {
      const { leader, store, members } = this.#world;
      if (leader === undefined || members.length !== 2) return false;
      store.decisionsResume = this.#world.sleep(this.#random.pick([0, 4000, 15_000]));
      const id = this.#random.pick(members).replica?.raft.id ?? 0n;
      leader.replica!.changeMembership({ kind: 'assign', id, role: 'standby' }, () => {});
      await this.#world.sleep(this.#random.below(2500));
      this.#isolate(leader);
      return store.decisionsResume;
    },
    'old copy': machine => this.#restoreCopy(machine),
    'old copy that comes to lead': async machine => {
      if (!this.#restoreCopy(machine)) return false;
      const world = this.#world;
      world.store.faults.set(machine.name, this.#random.pick(STORE_FAULTS));
      this.#start(this.#peerOf(machine));
      await world.sleep(this.#random.below(10_000));
      if (world.leader !== machine) void world.leader?.node?.handover();
      await world.sleep(this.#random.below(2000));
      return this.#isolate(machine);
    },
    'machine replaced': machine => {
      if (!this.#isQuiet) return false;
      this.#survivor = this.#peerOf(machine);
      this.#wipe(machine);
      return this.#start(machine);
    },
    recover: machine => this.#recover(machine),
    'old version': async machine => {
      if (!this.#isQuiet) return false;
      if (this.#random.chance(0.5)) await machine.close();
      machine.end('kill');
      machine.isOldVersion = true;
      this.#start(machine);
      return this.#world.sleep(this.#random.below(10_000));
    },
    'witness moved or turned off': () => this.#move(),
    'third machine': () => this.#growOrShrink(),
  };

  /** Whether two voters have all data, and no claim can still take effect. */
  get #isQuiet(): boolean {
    const { members, isProtected, store } = this.#world;
    if (
      members.length !== 2 ||
      !isProtected ||
      members[0]!.state!.location !== this.#location ||
      store.pendingCreates > 0
    )
      return false;
    const key = String(Number.MAX_SAFE_INTEGER - members[0]!.replica!.raft.configurationIndex);
    const names = [...store.at(this.#location).stored.keys()];
    return names.some(name => name.endsWith(`${key}.armed`)) && !names.some(name => name.endsWith(`${key}.decision`));
  }

  /** Without other faults, the cluster must recover from the loss of either machine within the promised time. */
  async #loseMachine(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    if (!(await this.#isAtRest())) return;
    const [machine, how] = [random.pick(world.members), random.pick(['kill', 'crash', 'partition', 'pause'] as const)];
    this.#count(`timed failovers after a ${how}`);
    if (how === 'partition') this.#isolate(machine);
    else if (how === 'pause') machine.host.processor.pause(AFTER_SILENCE_MS + 1000);
    else machine.end(how);
    await world.writes(how === 'kill' && world.options.leases !== true ? AFTER_KILL_MS : AFTER_SILENCE_MS);
  }

  /** Waits until the leases and requests that began during the faults have ended. The store may have been emptied unnoticed. */
  async #isAtRest(): Promise<boolean> {
    const { store, members } = this.#world;
    await this.#world.sleep(5500);
    const hasStoreId = [...store.at(this.#location).stored.keys()].some(name => name.endsWith('/id'));
    if (store.remountedDuringTest.size > 0) return false;
    return this.#isQuiet && hasStoreId && !members.some(({ replica }) => this.#setting.has(replica));
  }

  #disturbStore(): void {
    const [{ members, store }, random] = [this.#world, this.#random];
    const fault = random.pick(STORE_FAULTS);
    for (const { name } of random.chance(0.5) ? members : [random.pick(members)]) store.faults.set(name, fault);
    this.#count(`store ${fault}`);
  }

  /** The voters have a minute to notice the copy. */
  async #copyStore(machine: Machine): Promise<void> {
    const world = this.#world;
    await this.#settle();
    await this.#isAtRest();
    world.store.copyFor(machine.name, this.#location);
    world.paceMs = 4000;
    await world.sleep(60_000);
    world.paceMs = 300;
    await this.#splitAndSuspect(machine);
  }

  /** The voters test the store at their start, and distrust it until they restart again. */
  async #breakAtomicity(machine: Machine): Promise<void> {
    const world = this.#world;
    await this.#settle();
    await this.#isAtRest();
    for (const member of world.members) member.end('kill');
    for (const member of world.members) {
      world.store.faults.set(member.name, 'racy');
      this.#start(member);
    }
    await world.sleep(10_000);
    await this.#splitAndSuspect(machine);
    for (const member of world.members) member.end('kill');
  }

  /** Lets both sides of a partition claim at the same time, and then repairs the store. */
  async #splitAndSuspect(machine: Machine): Promise<void> {
    this.#isolate(machine);
    for (const { replica } of this.#world.members) replica?.guardedStep({ kind: 'peerLost' });
    await this.#world.sleep(AFTER_SILENCE_MS);
    this.#world.store.faults.clear();
    this.#hasFaults = true;
  }

  async #changeDuringClaim(machine: Machine): Promise<boolean> {
    const { leader, store } = this.#world;
    if (leader === undefined || this.#world.members.length !== 2) return false;
    const peer = this.#peerOf(leader);
    const id = peer.replica?.raft.id;
    if (id === undefined) return false;
    if (this.#random.chance(0.5)) store.faults.set(leader.name, this.#random.pick(STORE_FAULTS));
    if (this.#random.chance(0.5)) this.#isolate(machine);
    leader.replica!.changeMembership({ kind: 'assign', id, role: 'standby' }, () => {});
    await this.#world.sleep(this.#random.pick([0, 15, 100]));
    this.#isolate(machine);
    peer.replica?.guardedStep({ kind: 'peerLost' });
    return true;
  }

  #copy(): void {
    const machine = this.#random.pick(this.#world.members);
    const isPlain = this.#world.members.length === 2 && this.#survivor === undefined && !machine.isOldVersion;
    if (!this.#mayCopy || !isPlain || (this.#copies.has(machine) && this.#random.chance(0.5))) return;
    this.#copies.set(machine, machine.copy());
  }

  /** The peer has all data, and is often down or cut off when the old copy starts. */
  #restoreCopy(machine: Machine): boolean {
    const copy = this.#copies.get(machine);
    if (copy === undefined || !this.#isQuiet) return false;
    this.#copies.delete(machine);
    machine.replaceDisk(copy);
    this.#world.forgetLeaders();
    if (this.#random.chance(0.6)) this.#peerOf(machine).end('crash');
    this.#start(machine);
    return true;
  }

  /** Restores the machine that has continued alone from a copy made before. Its writes are lost, so it must not lead. */
  async #restoreSurvivor(): Promise<void> {
    const world = this.#world;
    if (!(await this.#isAtRest())) return;
    const machine = this.#random.pick(world.members);
    const copy = machine.copy();
    this.#peerOf(machine).end('crash');
    await world.until(() => world.leader === machine && machine.replica!.raft.isOnlyVoter, 'the takeover');
    await world.sleep(2000);
    machine.replaceDisk(copy);
    this.#start(machine);
    if (await world.reaches(() => world.leader !== undefined, 15_000)) throw new Violation('an old copy leads alone');
    this.#count('old copy of the survivor');
  }

  /** The other voter keeps running. It reaches the store again after `recover`, unless that has warned. */
  async #recover(machine: Machine): Promise<boolean> {
    if (!this.#isQuiet) return false;
    const [world, peer] = [this.#world, this.#peerOf(machine)];
    this.#hasFaults = false;
    world.store.faults.set(peer.name, 'down');
    machine.end('kill');
    const warnings = await machine.recover();
    this.#forgetCopies();
    if (warnings.length > 0) this.#count('recover with a warning');
    if (warnings.length > 0) peer.end('kill');
    world.store.faults.delete(peer.name);
    this.#start(machine);
    peer.isExcluded = true;
    await world.sleep(6000);
    if (warnings.length === 0 && this.#random.chance(0.5)) {
      peer.end('kill');
      this.#start(peer);
      this.#count('excluded node restarted');
      await world.sleep(6000);
    }
    this.#wipe(peer);
    this.#hasFaults = true;
    return true;
  }

  async #move(): Promise<boolean> {
    const { leader } = this.#world;
    if (leader === undefined || leader.isOldVersion) return false;
    const location = this.#random.pick([undefined, LOCATION, '/other']);
    this.#forgetCopies();
    await Promise.race([this.#set(leader, location), this.#world.sleep(this.#random.below(3000))]);
    return true;
  }

  #set({ replica }: Machine, location: string | undefined): Promise<void> {
    if (this.#setting.has(replica)) return this.#world.sleep(1000);
    this.#setting.add(replica);
    return replica!.witness
      .set(location)
      .finally(() => this.#setting.delete(replica))
      .catch((error: unknown) => {
        if (!(error instanceof DqliteError) && (error as Error).name !== 'FileError') this.#world.violated(error);
      });
  }

  /** Adds a third machine, or removes any one of three, without waiting for completion. */
  async #growOrShrink(): Promise<boolean> {
    const world = this.#world;
    this.#forgetCopies();
    if (this.#survivor !== undefined) return false;
    if (world.members.length === 2) {
      world.members = world.machines;
      for (const machine of world.members) if (!machine.isRunning) this.#start(machine);
      return true;
    }
    await this.#settle();
    const machine = this.#random.pick(world.members);
    const { id } = machine.replica!.raft;
    await machine.close();
    const isRemoved = (): boolean =>
      world.leader?.replica!.raft.committedConfiguration.servers.every(server => server.id !== id) === true;
    while (!(await world.reaches(isRemoved, 500)))
      world.leader?.replica!.changeMembership({ kind: 'remove', id }, () => {});
    world.members = world.members.filter(member => member !== machine);
    this.#wipe(machine);
    this.#count('shrunk to two');
    return true;
  }

  #mendOne(): void {
    const [world, random] = [this.#world, this.#random];
    random.pick([
      () => world.network.heal(),
      () => world.store.faults.clear(),
      () => this.#start(random.pick(world.members)),
    ])();
  }

  /** Ends all faults, and waits until the cluster is protected. */
  async #settle(): Promise<void> {
    const world = this.#world;
    this.#note('settling');
    this.#hasFaults = false;
    world.network.heal();
    world.store.faults.clear();
    for (const machine of world.members) {
      machine.host.files.heal();
      if (machine.isOldVersion) machine.end('kill');
      machine.isOldVersion = false;
      this.#start(machine);
    }
    // Long waits are cheaper with fewer calls.
    const slowDown = world.scheduler.schedule(5000, () => (world.paceMs = 4000));
    await this.#overrideIfAlone();
    while (!(await world.reaches(() => world.isProtected, 5000))) {
      this.#restartRemounted();
      const { leader } = world;
      if (leader?.replica!.witness.isTurnedOff === true)
        await Promise.race([this.#set(leader, LOCATION), world.sleep(10_000)]);
      else
        await world.until(() => world.isProtected || world.leader?.replica!.witness.isTurnedOff === true, 'protection');
    }
    slowDown.cancel();
    world.paceMs = 300;
    this.#location = world.leader!.state!.location;
    [this.#survivor, this.#mayCopy] = [undefined, true];
    this.#copy();
  }

  /** A share that disappears and returns within one round of the atomicity test fails it. The node distrusts it until a restart. */
  #restartRemounted(): void {
    for (const machine of this.#world.machines) {
      if (!this.#world.store.remountedDuringTest.delete(machine.name) || !this.#world.members.includes(machine))
        continue;
      machine.end('kill');
      this.#start(machine);
      this.#count('restarts after a remount during the atomicity test');
    }
  }

  /** A node that has not taken over before its peer's disk was lost waits for ever, until the operator overrides that. */
  async #overrideIfAlone(): Promise<void> {
    const [world, survivor] = [this.#world, this.#survivor];
    const isPast = (): boolean =>
      world.isProtected || (world.leader !== undefined && world.leader.replica!.raft.isOnlyVoter);
    if (survivor === undefined || (await world.reaches(isPast, 45_000))) return;
    if (survivor.state !== undefined && survivor.state.protection !== 'waiting') return;
    survivor.end('kill');
    await survivor.recover();
    this.#count('recover after a wait');
    this.#forgetCopies();
    this.#wipe(this.#peerOf(survivor));
    for (const machine of world.members) this.#start(machine);
  }

  #forgetCopies(): void {
    this.#copies.clear();
    this.#mayCopy = false;
  }

  #wipe(machine: Machine): void {
    machine.replaceDisk(undefined);
    machine.isOldVersion = false;
    this.#forgetCopies();
    this.#world.forgetLeaders();
  }

  #peerOf(machine: Machine): Machine {
    return this.#world.members.find(member => member !== machine)!;
  }

  #isolate(machine: Machine): void {
    const others = this.#world.machines.filter(other => other !== machine).map(({ name }) => name);
    this.#world.network.partition([machine.name], others);
  }

  #start(machine: Machine): void {
    machine.start().catch((error: unknown) => this.#world.violated(error));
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
    const [, name, message = ''] = /^(n\d) \w+: (.*)$/.exec(what) ?? [];
    const delayMs = EVENTS[message];
    if (delayMs === undefined) return;
    this.counts[`"${message}"`] = (this.counts[`"${message}"`] ?? 0) + 1;
    if (delayMs === 0 || !this.#hasFaults || this.#random.chance(0.85)) return;
    const machine = this.#random.chance(0.7)
      ? members.find(member => member.name === name)
      : this.#random.pick(members);
    scheduler.schedule(this.#random.float() * delayMs, () => {
      if (!this.#hasFaults || machine?.node === undefined) return;
      this.#count('ended during a change');
      machine.end(this.#random.pick(['kill', 'crash']));
    });
  }
}
