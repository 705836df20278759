/**
 * Decides when the other of two voters counts as lost (design rules, "Witness"). A false alarm causes a takeover but loses no
 * data. The leader reacts sooner than the follower, so that a broken link does not change the leader.
 */

import type { Timer } from '../../../base/host/types.ts';
import type { DiskReport, LogIndex, RaftPeer } from '../../raft/index.ts';
import { CONNECT_TIMEOUT_MS, CHECK_DELAY_MS, EXTRA_SILENCE_MS } from '../leader-monitor.ts';
import type { WitnessContext } from './context.ts';

/**
 * After this many election timeouts of silence, a peer is lost even if it accepts connections. The leader must claim before
 * its quorum check fails. The follower must lead before a supervisor gives up, after two timeouts.
 */
const LEADER_SILENCE_TIMEOUTS = 2 / 3;
const FOLLOWER_SILENCE_TIMEOUTS = 1.5;
/** A follower that responds but stores no entries for this many election timeouts is lost too. Its disk may be full. */
const STALL_TIMEOUTS = 2;

/** The time per write from which one copy is better than two. It is lower for a node that has given up leadership. */
const MAX_LATENCY_MS = { healthy: 3000, impaired: 1000, unwritable: 0 };

/** Returns whether a member's disk is too slow for a pair, in which every commit waits for it. */
export const isUnfitForPair = ({ state, latencyMs = 0 }: DiskReport): boolean => latencyMs >= MAX_LATENCY_MS[state];

export class PeerMonitor {
  readonly peer: RaftPeer;
  readonly #context: WitnessContext;
  readonly #onLost: () => void;
  readonly #startMs: number;
  /** When the peer was last heard from as a leader, or as a follower that is not stalled. */
  #lastHeardMs: number;
  /** The value of `#lastHeardMs` when the peer was found to be lost. */
  #heardMsWhenLost: number | undefined = undefined;
  #lastTickMs: number;
  /** How long this process was paused since it last heard from the peer. Only the first pause counts. */
  #pausedMs = 0;
  /** While the follower is behind: its match index, and the time since which that index has not advanced. */
  #stall: { readonly match: LogIndex; readonly sinceMs: number } | undefined = undefined;
  /** Whether the peer's address has ever accepted a connection. Behind some proxies and firewalls it never does. */
  #hasAcceptedConnection = false;
  #isChecking = false;
  #isTestingDisk = false;
  #timer: Timer | undefined = undefined;
  #isStopped = false;

  /** `lost` is called when the peer is found to be lost, and then at every tick until it is back, if this node can write. */
  constructor(context: WitnessContext, peer: RaftPeer, lost: () => void) {
    this.peer = peer;
    this.#context = context;
    this.#onLost = lost;
    this.#startMs = this.#lastHeardMs = this.#lastTickMs = context.nowMs;
    void this.#tryConnect();
  }

  get isLost(): boolean {
    return this.#heardMsWhenLost === this.#lastHeardMs;
  }

  tick(): void {
    const { nowMs, options } = this.#context;
    const lateMs = nowMs - this.#lastTickMs - options.heartbeatMs;
    this.#lastTickMs = nowMs;
    this.#updateHeardTime();
    if (lateMs > options.heartbeatMs && this.#pausedMs === 0) this.#pausedMs = lateMs;
    const silentMs = nowMs - this.#lastHeardMs - this.#pausedMs;
    const allowedTimeouts = this.#isLeader ? LEADER_SILENCE_TIMEOUTS : FOLLOWER_SILENCE_TIMEOUTS;
    if (this.isLost || this.#hasDiskFailed || silentMs >= allowedTimeouts * options.electionTimeoutMs)
      this.#declareLost();
    else if (silentMs >= 2 * options.heartbeatMs + EXTRA_SILENCE_MS) this.#checkPeerAlive(0, 2 * options.heartbeatMs);
  }

  /** Handles a broken connection. Both voters notice it at once, so the leader's head start is only one heartbeat. */
  onUnreachable(): void {
    if (!this.isLost) this.#checkPeerAlive(CHECK_DELAY_MS, this.#context.options.heartbeatMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  get #isLeader(): boolean {
    return this.#context.node.raft.role === 'leader';
  }

  /** Whether the follower holds up commits and reports a faulty disk, while this node's disk keeps up. */
  get #hasDiskFailed(): boolean {
    const { node, options, nowMs } = this.#context;
    const { disk, progress } = node.raft;
    const limitMs = options.electionTimeoutMs / 3;
    const peer = progress?.get(this.peer.id);
    if (peer === undefined || !isUnfitForPair(peer.disk) || (disk.latencyMs ?? 0) >= limitMs) return false;
    return nowMs - (this.#stall?.sinceMs ?? nowMs) >= limitMs;
  }

  #updateHeardTime(): void {
    const { node, options, nowMs } = this.#context;
    const progress = node.raft.progress?.get(this.peer.id);
    let heardMs = node.raft.leaderHeardMs;
    if (progress === undefined || progress.match >= node.raft.storedIndex) this.#stall = undefined;
    else if (this.#stall?.match !== progress.match) this.#stall = { match: progress.match, sinceMs: nowMs };
    const isStalled = nowMs - (this.#stall?.sinceMs ?? nowMs) >= STALL_TIMEOUTS * options.electionTimeoutMs;
    // Over a congested link, the match index keeps advancing however long each commit takes.
    const holdsUpLeader = isStalled || this.#hasDiskFailed || node.hasSlowLink;
    if (progress?.countsForQuorum === true && !holdsUpLeader) heardMs = progress.lastReplyMs;
    if (heardMs <= this.#lastHeardMs) return;
    // Test the address again, because the peer may have been down when monitoring began.
    if (!this.#hasAcceptedConnection && (this.isLost || this.#lastHeardMs === this.#startMs)) void this.#tryConnect();
    this.#lastHeardMs = heardMs;
    this.#pausedMs = 0;
  }

  /** Checks whether the peer's process or machine is down. A follower then waits `headStartMs`, so that the leader acts first. */
  #checkPeerAlive(delayMs: number, headStartMs: number): void {
    if (this.#isChecking) return;
    this.#isChecking = true;
    this.#schedule(delayMs, () => {
      this.#updateHeardTime();
      const heardMs = this.#lastHeardMs;
      void this.#tryConnect().then(isAccepted =>
        this.#schedule(isAccepted || this.#isLeader ? 0 : headStartMs, () => {
          this.#isChecking = false;
          this.#updateHeardTime();
          if (!isAccepted && this.#hasAcceptedConnection && this.#lastHeardMs === heardMs) this.#declareLost();
        }),
      );
    });
  }

  async #tryConnect(): Promise<boolean> {
    const isAccepted = await this.#context.options.accepts(this.peer.address, CONNECT_TIMEOUT_MS);
    this.#hasAcceptedConnection ||= isAccepted;
    return isAccepted;
  }

  /** Tests the disk first: a node that wins the witness and then cannot write would lock out its peer. */
  #declareLost(): void {
    const { node } = this.#context;
    this.#heardMsWhenLost = this.#lastHeardMs;
    if (this.#isTestingDisk) return;
    this.#isTestingDisk = true;
    void node.disk.canWrite().then(canWrite => {
      this.#isTestingDisk = false;
      if (canWrite && this.isLost && !this.#isStopped) node.guard(this.#onLost);
    });
  }

  #schedule(delayMs: number, work: () => void): void {
    const { node } = this.#context;
    if (!this.#isStopped) this.#timer = node.clock.setTimer(delayMs, () => node.guard(work));
  }
}
