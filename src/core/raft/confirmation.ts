/**
 * Confirms that this node is still the leader after it has executed a read, by a lease, by the reader's evidence, or by a round of
 * probes to other voters. `reads.ts` tracks the rounds and the lease.
 *
 * A round normally probes only enough voters for a majority, choosing the fastest responders. Two kinds of rounds probe all
 * voters to measure their speed again: the first round after each heartbeat, and the round that follows a round left unanswered
 * for `PROBE_ALL_AFTER_MS`.
 */

import type { RaftServer } from './configuration.ts';
import type { RaftState } from './core.ts';
import { provesLeadership, type FollowerEvidence } from './evidence.ts';
import { PeerProgress } from './progress.ts';
import { majorityOf } from './quorum.ts';
import { ReadRounds } from './reads.ts';
import type { LogIndex, RequestId, ServerId } from './types.ts';

/**
 * If a probe round is unanswered for this long, the leader probes all voters. The host checks the clock at the same interval, so
 * an unresponsive voter causes a single read delay of at most twice this time.
 */
export const PROBE_ALL_AFTER_MS = 10;

/**
 * A probed voter is replaced only by a voter that responds this many times faster. Alternating between equally fast voters makes
 * both slower, because their caches go cold.
 */
const VOTER_SWITCH_FACTOR = 2;

function isStillFastest(chosen: readonly PeerProgress[], voters: readonly PeerProgress[], needed: number): boolean {
  let count = 0;
  let slowestChosenMs = 0;
  let quickestOtherMs = Infinity;
  for (const voter of voters) {
    if (chosen.includes(voter)) {
      count++;
      slowestChosenMs = Math.max(slowestChosenMs, voter.probeLatencyMs);
    } else {
      quickestOtherMs = Math.min(quickestOtherMs, voter.probeLatencyMs);
    }
  }
  return count === needed && chosen.length === needed && slowestChosenMs < VOTER_SWITCH_FACTOR * quickestOtherMs;
}

export class LeadershipConfirmation {
  readonly #core: RaftState;
  readonly #progress: ReadonlyMap<ServerId, PeerProgress>;
  readonly #leader: { readonly firstIndex: LogIndex };
  readonly #reads: ReadRounds;
  /** The number of the newest round that probed all voters. */
  #lastFullRound = 0;
  /** Whether the next round must probe all voters. */
  #mustProbeAll = true;
  /** The fastest voters. A round probes only these unless it must probe all voters. */
  #fastestVoters: readonly PeerProgress[] = [];

  constructor(
    core: RaftState,
    progress: ReadonlyMap<ServerId, PeerProgress>,
    leader: { readonly firstIndex: LogIndex },
  ) {
    this.#core = core;
    this.#progress = progress;
    this.#leader = leader;
    this.#reads = new ReadRounds(core.term, core.settings.leases);
  }

  read(request: RequestId): void {
    const core = this.#core;
    if (this.hasLease(core.nowMs)) {
      core.emit({ kind: 'readFinished', request, confirmed: true });
      this.#reads.recordLeaseRead(core.nowMs);
      return;
    }
    this.#reads.add(request, core.nowMs);
    this.#startNextRound();
  }

  /** Returns whether a lease proves that no other leader was elected before `nowMs`. */
  hasLease(nowMs: number): boolean {
    const core = this.#core;
    if (core.commitIndex < this.#leader.firstIndex) return false;
    const { isOnlyVoter, isVoter } = core.configurations;
    if (isOnlyVoter) return true;
    if (!this.#reads.extendsLease || !this.#canUseLeases) return false;
    return this.#reads.hasLease(this.#otherVoters(), isVoter, nowMs, core.settings.electionTimeoutMs);
  }

  /** Returns whether a voter's evidence confirms a read that began before the voter gave it. */
  acceptsEvidence(evidence: FollowerEvidence): boolean {
    const core = this.#core;
    return core.commitIndex >= this.#leader.firstIndex && provesLeadership(core, this.#progress, evidence);
  }

  /**
   * Whether all voters run dqlite-node, including those of the committed configuration while a change is uncommitted. A C
   * node that once received TimeoutNow keeps setting `disruptLeader` in later terms, so it can be elected despite a lease.
   */
  get #canUseLeases(): boolean {
    const { current, committed, isChanging } = this.#core.configurations;
    const supportsLeases = ({ id, role }: RaftServer): boolean =>
      role !== 'voter' || id === this.#core.id || this.#progress.get(id)?.electionTimeoutMs !== undefined;
    return current.servers.every(supportsLeases) && (!isChanging || committed.servers.every(supportsLeases));
  }

  /** When the oldest unanswered round was sent. */
  get unconfirmedSinceMs(): number | undefined {
    return this.#reads.oldestRound?.sentMs;
  }

  /** Resends probes that may have been lost, and renews the lease. */
  tick(): void {
    const { nowMs, settings } = this.#core;
    this.#mustProbeAll = true;
    const number = this.#reads.nextProbeIfDue(nowMs, settings.heartbeatMs, settings.electionTimeoutMs);
    if (number !== undefined) this.#sendProbes(number);
  }

  /** Probes all voters if the oldest round has been unanswered for `PROBE_ALL_AFTER_MS`. */
  probeAllIfOverdue(): void {
    const { nowMs } = this.#core;
    const { oldestRound } = this.#reads;
    if (
      oldestRound === undefined ||
      oldestRound.number <= this.#lastFullRound ||
      nowMs - oldestRound.sentMs < PROBE_ALL_AFTER_MS
    )
      return;
    // Reset the response times, so that later rounds probe the voters that respond first.
    for (const progress of this.#progress.values()) progress.probeLatencyMs = Infinity;
    this.#sendProbes(this.#reads.nextProbe(nowMs));
  }

  /** Probes all voters, and returns the number of the probe. */
  probeAll(): number {
    const number = this.#reads.nextProbe(this.#core.nowMs);
    this.#mustProbeAll = true;
    this.#sendProbes(number);
    return number;
  }

  /** Handles a voter's response to the probe with this number. */
  onProbeResult(progress: PeerProgress, number: number): void {
    if (!this.#reads.wasSent(number)) return;
    // A very late response still confirms reads. It extends no lease, and the voter does not count as fast.
    const sentMs = this.#reads.sentAt(number) ?? -Infinity;
    progress.probeLatencyMs = this.#core.nowMs - sentMs;
    progress.ackedProbe = Math.max(progress.ackedProbe, number);
    // A voter with a different election timeout, or a C node, does not count towards the lease.
    if (progress.electionTimeoutMs === Math.round(this.#core.settings.electionTimeoutMs)) {
      progress.leaseFromMs = Math.max(progress.leaseFromMs, sentMs);
    }
    this.completeConfirmedReads();
  }

  /** Answers the reads that are confirmed. Must be called after each commit. */
  completeConfirmedReads(): void {
    const core = this.#core;
    // Before the barrier is committed, this node does not know which entries earlier leaders have committed.
    if (this.#reads.oldestRound === undefined || core.commitIndex < this.#leader.firstIndex) return;
    const confirmed = this.#reads.complete(this.#otherVoters(), core.configurations.isVoter);
    for (const request of confirmed) core.emit({ kind: 'readFinished', request, confirmed: true });
    if (confirmed.length > 0) this.#startNextRound();
  }

  /** Disables leases for the rest of this term. Must be called before TimeoutNow is sent. */
  endLeases(): void {
    this.#reads.endLeases();
  }

  /** Fails all waiting reads. Called when this node stops being the leader. */
  end(): void {
    for (const request of this.#reads.drain()) this.#core.emit({ kind: 'readFinished', request, confirmed: false });
  }

  #startNextRound(): void {
    const number = this.#reads.nextRound(this.#core.nowMs);
    if (number !== undefined) this.#sendProbes(number);
  }

  #sendProbes(number: number): void {
    const core = this.#core;
    for (const { peer } of this.#votersToProbe(number)) core.send(peer, { kind: 'readProbe', term: core.term, number });
    this.completeConfirmedReads();
  }

  /** Returns the voters to probe in the round with this number. */
  #votersToProbe(number: number): readonly PeerProgress[] {
    const others = this.#otherVoters();
    const own = this.#core.configurations.isVoter ? 1 : 0;
    const needed = majorityOf(others.length + own) - own;
    if (!this.#mustProbeAll) {
      if (!isStillFastest(this.#fastestVoters, others, needed)) {
        const answering = others.filter(({ probeLatencyMs }) => probeLatencyMs < Infinity);
        this.#fastestVoters = answering.sort((a, b) => a.probeLatencyMs - b.probeLatencyMs).slice(0, needed);
      }
      if (this.#fastestVoters.length === needed) return this.#fastestVoters;
    }
    this.#mustProbeAll = false;
    this.#lastFullRound = number;
    return others;
  }

  /** Returns the other voters' progress. One that fails `countsForQuorum` is treated as never having responded. */
  #otherVoters(): PeerProgress[] {
    const core = this.#core;
    const others: PeerProgress[] = [];
    for (const { id, address } of core.configurations.voters) {
      if (id === core.id) continue;
      const progress = this.#progress.get(id);
      others.push(progress?.countsForQuorum === true ? progress : new PeerProgress({ id, address }, 1));
    }
    return others;
  }
}
