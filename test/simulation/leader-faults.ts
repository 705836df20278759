/**
 * Sequences of faults around a change of the leader, which independent random faults would rarely produce:
 *
 * - Leadership moves from A to B and back.
 * - A leader is deposed and does not know it yet.
 * - The leader loses its quorum, also while several lock holders in a row are not committed.
 * - The leader is partitioned during a request, and the partition heals before the request ends.
 */

import { WireConnection } from '../../src/client/transport/connection.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import type { ClusterWorld, Member } from './cluster-world.ts';

const TRANSFER_MS = 500;
/** Calls in flight usually finish within this time. */
const IDLE_MS = 50;
const POLL_MS = 5;
/** Long enough for an election, and for clients to find the new leader. */
const SUSPENDED_MS = 2000;

type Crowd = (member: Member, onlyQueues?: boolean) => () => void;

export class LeaderFaults {
  readonly #world: ClusterWorld;
  readonly #random: SeededRandom;
  readonly #count: (what: string) => void;
  readonly #crowd: Crowd;
  #onRequest: (() => void) | undefined = undefined;
  /** The member whose applications are idle. When they wake up, they still assume that an earlier leader is current. */
  #idle: Member | undefined = undefined;

  /** `crowd` sends new clients to a member, until the function that it returns is called. */
  constructor(world: ClusterWorld, random: SeededRandom, count: (what: string) => void, crowd: Crowd) {
    this.#crowd = crowd;
    this.#world = world;
    this.#random = random;
    this.#count = count;
  }

  /** Whether a leader has been deposed and has not noticed yet. */
  get #hasTwoLeaders(): boolean {
    return this.#world.members.filter(({ node }) => node?.isLeader === true).length > 1;
  }

  /** Must be called when an application sends a write. */
  requestBegins(): void {
    this.#onRequest?.();
  }

  /** Leadership moves from A to B and back. Usually B does not learn that it was deposed, and its applications miss both changes. */
  async returnLeadership(): Promise<void> {
    const [first, second] = await this.#leaderAndSuccessor();
    if (first === undefined || second === undefined) return;
    this.#idle = this.#random.chance(0.8) ? second : undefined;
    await this.#world.sleep(IDLE_MS);
    if (await this.#transfer(first, second)) await this.#return(first, second);
    this.#idle = undefined;
  }

  async #return(first: Member, second: Member): Promise<void> {
    await this.#world.sleep(this.#random.below(this.#random.pick([5, 200])));
    const isReturned = await (this.#random.chance(0.2) ? this.#transfer(second, first) : this.#depose(second, first));
    if (isReturned) this.#count('leadership returned');
  }

  /** Another node leads, and the former leader does not learn of it for a while. */
  async deposeLeader(): Promise<void> {
    const [leader, successor] = await this.#leaderAndSuccessor();
    if (leader !== undefined && successor !== undefined) await this.#depose(leader, successor);
  }

  /** The leader's machine is cut off and suspended. When it resumes, its successor has written, and it still believes that it leads. */
  async suspendLeader(): Promise<void> {
    const world = this.#world;
    const [leader] = await this.#leaderAndSuccessor();
    if (leader === undefined) return;
    world.trace(`${leader.machine} is cut off and suspended`);
    const others = world.members.filter(member => member !== leader).map(({ machine }) => machine);
    world.network.partition([leader.machine], [...others, 'clients']);
    // Otherwise a remote client would keep the lock until the leader has stepped down.
    for (const { host } of world.members) host.net.resetConnections();
    leader.host.processor.suspend(SUSPENDED_MS);
    await world.sleep(SUSPENDED_MS);
    if (this.#hasTwoLeaders) this.#count('deposed without knowing it');
    await world.sleep(this.#random.below(400));
    world.network.heal();
  }

  /** The leader loses its quorum. Until it steps down, it accepts requests that it cannot commit. */
  async loseMajority(): Promise<void> {
    const { network, members } = this.#world;
    const [leader] = await this.#leaderAndSuccessor();
    if (leader === undefined) return;
    this.#world.trace(`${leader.machine} loses its majority`);
    this.#count('majorities lost');
    const others = members.filter(member => member !== leader).map(({ machine }) => machine);
    network.partition([leader.machine], others);
    const leave = this.#crowd(leader);
    await this.#until(() => leader.node?.isLeader !== true, 2000);
    leave();
    network.heal();
  }

  /** The leader loses its majority while transactions queue for the lock, so that several of them are undone. */
  async cutOffHolders(): Promise<void> {
    const { network, members } = this.#world;
    const [leader] = await this.#leaderAndSuccessor();
    if (leader === undefined) return;
    const leave = this.#crowd(leader, true);
    await this.#world.sleep(10 + this.#random.below(40));
    this.#world.trace(`${leader.machine} loses its majority while transactions queue`);
    const others = members.filter(member => member !== leader).map(({ machine }) => machine);
    network.partition([leader.machine], others);
    leave();
    await this.#until(() => leader.node?.isLeader !== true, 2000);
    network.heal();
  }

  /** The leader is lost in the middle of a request. If a partition is the cause, that heals before the request ends. */
  async interruptRequest(): Promise<void> {
    const world = this.#world;
    const random = this.#random;
    await this.#leaderAndSuccessor();
    await Promise.race([new Promise<void>(resolve => (this.#onRequest = resolve)), world.sleep(1000)]);
    await world.sleep(random.float() * random.pick([2, 2, 8]));
    const leader = world.leader();
    if (leader === undefined) return;
    const how = random.pick(['kill', 'kill', 'reset', 'reset', 'cut off', 'cut off', 'mute'] as const);
    world.trace(`${leader.machine} is lost during a request: ${how}`);
    this.#count(`interrupted requests: ${how}`);
    if (how === 'kill') return leader.end('kill');
    if (how === 'reset') return leader.host.net.resetConnections();
    const others = [...world.members.filter(member => member !== leader).map(({ machine }) => machine), 'clients'];
    for (const other of others) world.network.block(leader.machine, other);
    if (how === 'cut off') for (const other of others) world.network.block(other, leader.machine);
    await world.sleep(random.float() * random.pick([100, 1000, 1000, 8000]));
    world.network.heal();
  }

  /** Restores the network and the nodes, so that there is soon a leader and a voter that can succeed it. */
  async #leaderAndSuccessor(): Promise<[Member | undefined, Member | undefined]> {
    const world = this.#world;
    world.network.heal();
    for (const member of world.members) if (!member.isRunning) await world.answered(member.start(), 'a start');
    await this.#until(() => world.leader() !== undefined && !this.#hasTwoLeaders, 2000);
    // Clients find that leader meanwhile.
    await world.sleep(this.#random.below(500));
    const leader = world.leader();
    const voters = world.members.filter(member => member !== leader && member.node?.role === 'voter');
    return [leader, voters.length === 0 ? undefined : this.#random.pick(voters)];
  }

  /** The leader transfers leadership while its port is unreachable. Its outgoing connections still work. */
  async #depose(leader: Member, successor: Member): Promise<boolean> {
    const { network } = this.#world;
    // The successor must have acknowledged all entries before the port closes.
    let isWatching = true;
    const watch = (): void => {
      if (!isWatching) return;
      if (successor.node?.leader?.id === leader.id) return void this.#world.scheduler.schedule(0.1, watch);
      this.#world.trace(`nobody reaches the port of ${leader.machine}`);
      network.blockIncoming(leader.machine);
    };
    watch();
    const isDeposed = await this.#transfer(leader, successor);
    isWatching = false;
    if (this.#hasTwoLeaders) this.#count('deposed without knowing it');
    // Others write meanwhile.
    await this.#world.sleep(this.#random.below(150));
    this.#idle = undefined;
    await this.#world.sleep(this.#random.below(this.#random.pick([300, 1000])));
    network.heal();
    return isDeposed;
  }

  /** Resolves with whether the successor leads. The request goes to the leader from its own machine. */
  async #transfer(leader: Member, successor: Member): Promise<boolean> {
    this.#world.trace(`${successor.machine} is to lead after ${leader.machine}`);
    const ask = async (): Promise<void> => {
      const connection = await WireConnection.open(leader.host.net, leader.address, TRANSFER_MS);
      await connection.call({ kind: 'transfer', id: successor.id }).finally(() => connection.close());
    };
    ask().catch((error: unknown) => {
      if (!(error instanceof DqliteError)) this.#world.violated(error as Error);
    });
    return this.#until(() => successor.node?.isLeader === true, TRANSFER_MS);
  }

  async #until(isSo: () => boolean, limitMs: number): Promise<boolean> {
    for (let waitedMs = 0; !isSo() && waitedMs < limitMs; waitedMs += POLL_MS) await this.#world.sleep(POLL_MS);
    return isSo();
  }

  /** Resolves when the applications of a member may continue. */
  async whileIdle(member: Member): Promise<void> {
    await this.#until(() => this.#idle !== member, Infinity);
  }
}
