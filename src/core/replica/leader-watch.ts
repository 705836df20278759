/**
 * Notices that the leader's process or machine is down long before the election timeout (design rules, "Dead leaders").
 *
 * A leader that is only busy may be silent for seconds, and should not be replaced. But its operating system accepts
 * connections meanwhile. So when the leader's connection breaks, or the leader has missed two heartbeats, this node
 * connects to its address. If that is refused, or is not answered, the leader is down. Then this node forgets it, which
 * allows a vote for another one, and campaigns after a short random time.
 */

import type { Random, Timer } from '../../base/host/types.ts';
import type { RaftPeer } from '../raft/index.ts';
import type { CoreLoop } from './core-loop.ts';

export interface LeaderWatchOptions {
  readonly heartbeatMs: number;
  readonly electionTimeoutMs: number;
  readonly random: Random;
  /** See `Host.accepts`. */
  readonly accepts: (address: string, timeoutMs: number) => Promise<boolean>;
}

/** Added to two heartbeat intervals, because timers may be late. */
export const EXTRA_SILENCE_MS = 100;
/**
 * The leader's address must accept a connection within this time. It is longer than a round trip to another continent.
 */
export const RESPONSE_MS = 400;
/** Each check of a busy leader doubles `#silenceMs`. While heartbeats arrive again, it shrinks by this factor. */
const SILENCE_DECAY = 0.8;
/**
 * The pause between a broken connection and the check. When a process ends, the system closes its connections first,
 * and the socket that it listens on a moment later.
 */
export const CHECK_DELAY_MS = 10;
/** The first campaign begins within this time, so that two followers rarely campaign at the same moment. */
const FIRST_CAMPAIGN_MS = 100;
/** The second campaign follows after 1 to 2 times this long. The pause doubles before each further one. */
const NEXT_CAMPAIGN_MS = 150;

export class LeaderWatch {
  readonly #loop: CoreLoop;
  readonly #options: LeaderWatchOptions;
  /** The leader, once its address has accepted a connection. */
  #leader: RaftPeer | undefined = undefined;
  /** After this silence of the leader, this node checks whether it is down. */
  #silenceMs = 0;
  #timer: Timer | undefined = undefined;

  constructor(loop: CoreLoop, options: LeaderWatchOptions) {
    this.#loop = loop;
    this.#options = options;
  }

  /**
   * This node has started. If a member leads, it hears of it soon. If all members start together, none leads, so none
   * needs to wait for an election timeout.
   */
  started(): void {
    const { raft, clock } = this.#loop;
    if (raft.leader !== undefined || raft.usesLeases) return;
    const { electionTimeoutMs } = this.#options;
    // Members that were stopped together grant no votes at first.
    const waitMs = raft.mayOweLease ? electionTimeoutMs : this.#shortestSilenceMs;
    const endMs = clock.monotonicMs() + 2 * electionTimeoutMs;
    this.#campaign(waitMs + this.#random(FIRST_CAMPAIGN_MS), NEXT_CAMPAIGN_MS, endMs);
  }

  /** This node knows another leader, or none. */
  leaderChanged(): void {
    const { raft } = this.#loop;
    this.#leader = undefined;
    if (raft.leader === undefined) return;
    this.#timer?.cancel();
    // With leases, no leader may be replaced before the election timeout.
    if (raft.leader.id !== raft.id && !raft.usesLeases) void this.#begin(raft.leader);
  }

  /** A connection to another member broke. */
  unreachable(peer: bigint): void {
    if (this.#leader?.id === peer) this.#after(CHECK_DELAY_MS, () => this.#check());
  }

  stop(): void {
    this.#leader = undefined;
    this.#timer?.cancel();
  }

  /**
   * Watches a leader only if its address accepts a connection now. Behind some proxies and firewalls it never does, so
   * that a live leader would look dead.
   */
  async #begin(leader: RaftPeer): Promise<void> {
    const isReachable = await this.#options.accepts(leader.address, RESPONSE_MS);
    if (!isReachable || this.#loop.isStopped || this.#loop.raft.leader !== leader) return;
    this.#leader = leader;
    this.#silenceMs = this.#shortestSilenceMs;
    this.#listen();
  }

  get #shortestSilenceMs(): number {
    return 2 * this.#options.heartbeatMs + EXTRA_SILENCE_MS;
  }

  #listen(): void {
    const { raft, clock } = this.#loop;
    const silentMs = clock.monotonicMs() - raft.leaderHeardMs;
    if (silentMs >= this.#silenceMs) return this.#check();
    this.#silenceMs = Math.max(this.#shortestSilenceMs, SILENCE_DECAY * this.#silenceMs);
    this.#after(Math.max(0, this.#silenceMs - silentMs), () => this.#listen());
  }

  #check(): void {
    const leader = this.#leader;
    if (leader === undefined) return;
    const { raft, clock } = this.#loop;
    const heardMs = raft.leaderHeardMs;
    void this.#options.accepts(leader.address, RESPONSE_MS).then(isThere => {
      if (this.#loop.isStopped || this.#leader !== leader) return;
      if (isThere || raft.leaderHeardMs !== heardMs) {
        // Ask a busy leader, or one with slow heartbeats, less often.
        if (isThere) this.#silenceMs = Math.min(2 * this.#silenceMs, this.#options.electionTimeoutMs);
        this.#after(this.#silenceMs, () => this.#listen());
        return;
      }
      this.#loop.logger.warn({ leader: leader.address }, 'the leader is gone: another one is elected');
      this.#loop.guardedStep({ kind: 'leaderGone', leader: leader.id });
      const endMs = clock.monotonicMs() + this.#options.electionTimeoutMs;
      this.#campaign(this.#random(FIRST_CAMPAIGN_MS), NEXT_CAMPAIGN_MS, endMs);
    });
  }

  /**
   * Asks for votes again and again until there is a leader, but only until `endMs`. After that, the core campaigns at
   * its election timeout.
   */
  #campaign(delayMs: number, nextMs: number, endMs: number): void {
    this.#after(delayMs, () => {
      const { raft, clock } = this.#loop;
      if (raft.leader !== undefined || clock.monotonicMs() >= endMs) return;
      this.#loop.step({ kind: 'campaign' });
      this.#campaign(nextMs + this.#random(nextMs), 2 * nextMs, endMs);
    });
  }

  #random(limitMs: number): number {
    return this.#options.random.uint32() % limitMs;
  }

  #after(delayMs: number, work: () => void): void {
    this.#timer?.cancel();
    this.#timer = this.#loop.clock.setTimer(delayMs, () => {
      if (!this.#loop.isStopped) this.#loop.guard(work);
    });
  }
}
