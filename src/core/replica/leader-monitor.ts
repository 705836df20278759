/**
 * Detects that the leader's process or machine is down, long before the election timeout (design rules, "Dead leaders").
 *
 * A busy leader may be silent for seconds and should not be replaced, but its operating system still accepts connections. So when
 * the leader's connection breaks, or the leader misses two heartbeats, this node connects to the leader's address. If the
 * connection is refused or times out, the leader is down. This node then forgets the leader, so that it can vote for another
 * candidate, and campaigns after a short random delay.
 */

import type { Random, Timer } from '../../base/host/types.ts';
import type { RaftPeer } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';

export interface LeaderMonitorOptions {
  readonly heartbeatMs: number;
  readonly electionTimeoutMs: number;
  readonly random: Random;
  /** Resolves with whether `address` accepts a connection within the timeout. See `Host.accepts`. */
  readonly accepts: (address: string, timeoutMs: number) => Promise<boolean>;
}

/** Added to two heartbeat intervals, because timers may be late. */
export const EXTRA_SILENCE_MS = 100;
/** The leader's address must accept a connection within this time. It is longer than a round trip to another continent. */
export const CONNECT_TIMEOUT_MS = 400;
/** `#allowedSilenceMs` shrinks by this factor while heartbeats arrive. It doubles if a silent leader is alive. */
const SILENCE_DECAY = 0.8;
/**
 * The delay between a broken connection and the check. When a process exits, the operating system closes its listening socket
 * slightly later than its connections.
 */
export const CHECK_DELAY_MS = 10;
/** The first campaign begins within this time, so that two followers rarely campaign at the same moment. */
const FIRST_CAMPAIGN_MS = 100;
/** The second campaign follows after 1 to 2 times this delay. The delay doubles for each later campaign. */
const NEXT_CAMPAIGN_MS = 150;

export class LeaderMonitor {
  readonly #loop: RaftLoop;
  readonly #options: LeaderMonitorOptions;
  /** The leader being watched. Set only after its address has accepted a connection. */
  #leader: RaftPeer | undefined = undefined;
  /** How long the leader may be silent before this node checks whether it is down. */
  #allowedSilenceMs = 0;
  #timer: Timer | undefined = undefined;
  /** Whether `#timer` is pending, and only waits for the allowed silence to end. */
  #isTimingSilence = false;

  constructor(loop: RaftLoop, options: LeaderMonitorOptions) {
    this.#loop = loop;
    this.#options = options;
  }

  /**
   * Schedules early campaigns after startup. An existing leader makes contact before they begin. If all members start together,
   * there is no leader, and they need not wait for an election timeout.
   */
  start(): void {
    const { raft, clock } = this.#loop;
    if (raft.leader !== undefined || raft.usesLeases) return;
    const { electionTimeoutMs } = this.#options;
    // If a lease may depend on its previous run, this node grants no votes for one election timeout. Wait that long.
    const waitMs = raft.mayOweLease ? electionTimeoutMs : this.#minAllowedSilenceMs;
    const endMs = clock.monotonicMs() + 2 * electionTimeoutMs;
    this.#scheduleCampaigns(waitMs + this.#randomDelay(FIRST_CAMPAIGN_MS), NEXT_CAMPAIGN_MS, endMs);
  }

  /** Must be called when the known leader changes, or becomes unknown. */
  leaderChanged(): void {
    const { raft } = this.#loop;
    this.#leader = undefined;
    if (raft.leader === undefined) return;
    this.#timer?.cancel();
    // With leases, no leader may be replaced before the election timeout.
    if (raft.leader.id !== raft.id && !raft.usesLeases) void this.#startWatching(raft.leader);
  }

  /** Must be called when a connection to another member breaks. */
  onUnreachable(peer: bigint): void {
    if (this.#leader?.id === peer) this.#schedule(CHECK_DELAY_MS, () => this.#checkLeaderAlive());
  }

  /** Moves the timer to the deadline that the latest heartbeat has set, so that it does not wake an idle process to do that. */
  tick(): void {
    if (this.#leader === undefined || !this.#isTimingSilence) return;
    if (this.#allowedSilenceMs === this.#minAllowedSilenceMs) this.#checkSilence();
  }

  stop(): void {
    this.#leader = undefined;
    this.#timer?.cancel();
  }

  /**
   * Starts watching a leader, but only if its address accepts a connection now. Behind some proxies and firewalls the address
   * never does, and a live leader would look dead.
   */
  async #startWatching(leader: RaftPeer): Promise<void> {
    const isReachable = await this.#options.accepts(leader.address, CONNECT_TIMEOUT_MS);
    if (!isReachable || this.#loop.isStopped || this.#loop.raft.leader !== leader) return;
    this.#leader = leader;
    this.#allowedSilenceMs = this.#minAllowedSilenceMs;
    this.#checkSilence();
  }

  get #minAllowedSilenceMs(): number {
    return 2 * this.#options.heartbeatMs + EXTRA_SILENCE_MS;
  }

  #checkSilence(): void {
    const { raft, clock } = this.#loop;
    const silentMs = clock.monotonicMs() - raft.leaderHeardMs;
    this.#isTimingSilence = false;
    this.#timer?.cancel();
    if (silentMs >= this.#allowedSilenceMs) return this.#checkLeaderAlive();
    this.#allowedSilenceMs = Math.max(this.#minAllowedSilenceMs, SILENCE_DECAY * this.#allowedSilenceMs);
    this.#schedule(Math.max(0, this.#allowedSilenceMs - silentMs), () => this.#checkSilence());
    this.#isTimingSilence = true;
  }

  #checkLeaderAlive(): void {
    const leader = this.#leader;
    if (leader === undefined) return;
    const { raft, clock } = this.#loop;
    const heardMs = raft.leaderHeardMs;
    void this.#options.accepts(leader.address, CONNECT_TIMEOUT_MS).then(isAlive => {
      if (this.#loop.isStopped || this.#leader !== leader) return;
      if (isAlive || raft.leaderHeardMs !== heardMs) {
        // Back off, so that a busy leader, or a leader with slow heartbeats, is checked less often.
        if (isAlive) this.#allowedSilenceMs = Math.min(2 * this.#allowedSilenceMs, this.#options.electionTimeoutMs);
        this.#schedule(this.#allowedSilenceMs, () => this.#checkSilence());
        return;
      }
      this.#loop.logger.warn({ leader: leader.address }, 'the leader is gone: another one is elected');
      this.#loop.guardedStep({ kind: 'leaderGone', leader: leader.id });
      const endMs = clock.monotonicMs() + this.#options.electionTimeoutMs;
      this.#scheduleCampaigns(this.#randomDelay(FIRST_CAMPAIGN_MS), NEXT_CAMPAIGN_MS, endMs);
    });
  }

  /** Campaigns repeatedly until there is a leader or `endMs` is reached. After that, only the core's election timeout starts campaigns. */
  #scheduleCampaigns(delayMs: number, nextMs: number, endMs: number): void {
    this.#schedule(delayMs, () => {
      const { raft, clock } = this.#loop;
      if (raft.leader !== undefined || clock.monotonicMs() >= endMs) return;
      this.#loop.step({ kind: 'campaign' });
      this.#scheduleCampaigns(nextMs + this.#randomDelay(nextMs), 2 * nextMs, endMs);
    });
  }

  #randomDelay(limitMs: number): number {
    return this.#options.random.uint32() % limitMs;
  }

  #schedule(delayMs: number, work: () => void): void {
    this.#isTimingSilence = false;
    this.#timer?.cancel();
    this.#timer = this.#loop.clock.setTimer(delayMs, () => {
      if (!this.#loop.isStopped) this.#loop.guard(work);
    });
  }
}
