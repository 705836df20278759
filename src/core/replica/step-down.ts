/**
 * Decides when a leader that still has a quorum gives up leadership (design rules, "Slow disks"). Each disk rule needs evidence
 * that another voter would do better, so leadership does not circulate if all voters share a fault.
 */

import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { LOW_SPACE_BYTES, RESERVE_BYTES } from '../../base/lib/disk-limits.ts';
import { leadershipRank, majorityOf, voters } from '../raft/index.ts';
import type { LogIndex, PeerProgress, ServerId } from '../raft/index.ts';
import { SLOW_PERIOD_MS, SLOW_WRITE_MS, type DiskMonitor } from './disk-monitor.ts';
import { responsiveVoters, type FollowerMonitor } from './followers.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { FinishCallback } from './raft-requests.ts';
import type { SpaceAdmission } from './space-admission.ts';

/** A slow leader hands over to a voter whose disk is this many times as fast. */
const SLOW_FACTOR = 10;
/** Overdue commits must last this much longer, so that followers can report a hang that has just begun. */
const BLOCKING_MS = 1500;
/** A backlog that drains at least this fast is load on a thin link, which the next leader would get too. */
const SATURATED_LINK_BYTES_PER_MS = 50;
/** The pause between handovers, which abort open transactions. It grows in case leading is what makes a node slow. */
const HANDOVER_BACKOFF = { firstMs: 10_000, maxMs: 600_000 };

interface LeadingNode extends RaftLoop {
  readonly disk: DiskMonitor;
  readonly admission: Pick<SpaceAdmission, 'lastRejection'>;
  /** A description of the damage to the page file, if any. */
  readonly pageDamage: string | undefined;
  transferLeadership(target: ServerId, finished: FinishCallback): void;
}

class HandoverBackoff {
  #recentHandovers = 0;
  #nextHandoverMs = -Infinity;

  tryBegin(nowMs: number): boolean {
    if (nowMs < this.#nextHandoverMs) return false;
    if (nowMs > this.#nextHandoverMs + HANDOVER_BACKOFF.maxMs) this.#recentHandovers = 0;
    this.#nextHandoverMs = nowMs + backoffDelayMs(HANDOVER_BACKOFF, this.#recentHandovers++);
    return true;
  }
}

const isWritable = ({ disk, countsForQuorum }: PeerProgress): boolean => countsForQuorum && disk.state !== 'unwritable';

export class StepDownPolicy {
  readonly #node: LeadingNode;
  readonly #followers: FollowerMonitor;
  readonly #electionTimeoutMs: number;
  #lastTickMs = 0;
  /** The entry with which a leader whose disk hangs tests the disks of its followers. */
  #testEntry: { readonly index: LogIndex; readonly atMs: number } | undefined = undefined;
  /** The largest number of bytes that a follower has been missing since commits became slow. */
  #peakLagBytes = 0;
  /** For how long `#blocksOtherMajority` has been true. */
  #blockingForMs = 0;
  /** Grows while a follower's disk is far faster than this node's, and shrinks otherwise. */
  #slowerForMs = 0;
  readonly #diskBackoff = new HandoverBackoff();
  readonly #starvationBackoff = new HandoverBackoff();

  constructor(node: LeadingNode, followers: FollowerMonitor, electionTimeoutMs: number) {
    this.#node = node;
    this.#followers = followers;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  tick(): void {
    const { clock, disk, raft } = this.#node;
    const nowMs = clock.monotonicMs();
    const intervalMs = Math.min(nowMs - this.#lastTickMs, this.#electionTimeoutMs);
    this.#lastTickMs = nowMs;
    const { progress } = raft;
    // A second voter cannot take over before its promotion is committed.
    const hasFollowers = progress !== undefined && !raft.isOnlyVoter && voters(raft.committedConfiguration).length > 1;
    if (!hasFollowers || !disk.isHung) this.#testEntry = undefined;
    if (!hasFollowers) {
      this.#slowerForMs = this.#blockingForMs = 0;
      return;
    }
    const followers = voters(raft.configuration).flatMap(({ id }) => progress.get(id) ?? []);
    const responsive = responsiveVoters(raft, nowMs - this.#electionTimeoutMs);
    const working = responsive.filter(follower => this.#canWrite(follower));
    const isBlocking = this.#blocksOtherMajority(working, followers.length - responsive.length, nowMs);
    this.#blockingForMs = isBlocking ? this.#blockingForMs + Math.min(intervalMs, BLOCKING_MS / 3) : 0;
    // A new leader has no transactions to lose, and the cluster has already waited for its predecessor.
    const isNew = raft.log.termAt(raft.commitIndex) !== raft.term;
    if (this.#blockingForMs >= BLOCKING_MS || (isNew && this.#quorumProblem(nowMs, isWritable) === 'unwritable'))
      this.#resign('too few of the voters that it reaches store its entries in time');
    else if (disk.isHung) this.#resignIfFollowerWrites(working, nowMs);
    else this.#handOverIfWorse(working, intervalMs, nowMs);
  }

  /** Gives up leadership, because the machine of another voter may be less busy. Followers report nothing that would show it. */
  onStarved(nowMs: number): void {
    const { logger, raft } = this.#node;
    if (raft.role !== 'leader' || raft.isOnlyVoter) return;
    // A transfer needs a majority. Late ticks postpone the other checks, while heartbeats keep the followers from voting.
    if (this.#quorumProblem(nowMs, follower => this.#canWrite(follower)) !== undefined)
      return this.#resign('it gets too little CPU time, and too few voters store its entries');
    if (!this.#starvationBackoff.tryBegin(nowMs)) return;
    logger.warn({}, 'this node gets too little processor time to lead: it hands over');
    this.#node.transferLeadership(0n, () => {});
  }

  /**
   * Returns `silent` if no majority has replied for an election timeout. Returns `unwritable` if the majority needs a voter that
   * cannot write, while the other voters might form one without it.
   */
  #quorumProblem(nowMs: number, canWrite: (follower: PeerProgress) => boolean): 'silent' | 'unwritable' | undefined {
    const { configuration, progress } = this.#node.raft;
    const all = voters(configuration);
    const majority = majorityOf(all.length);
    const followers = all.flatMap(({ id }) => progress?.get(id) ?? []);
    // A voter that has yet to reply to a new leader is not silent until the timeout has passed.
    const reachable = followers.filter(({ lastReplyMs }) => nowMs - lastReplyMs < this.#electionTimeoutMs);
    const silent = followers.length - reachable.length;
    if (all.length - silent < majority) return 'silent';
    const working = reachable.filter(canWrite).length;
    return 1 + working < majority && working + silent >= majority ? 'unwritable' : undefined;
  }

  /** A voter that needs an election timeout to store its vote cannot take part in an election. */
  #canWrite(follower: PeerProgress): boolean {
    return isWritable(follower) && (follower.disk.latencyMs ?? 0) < this.#electionTimeoutMs;
  }

  /** A follower may not have noticed yet that its disk hangs too, so it must first store a new entry. */
  #resignIfFollowerWrites(working: readonly PeerProgress[], nowMs: number): void {
    const { disk, raft } = this.#node;
    if (working.length === 0) {
      this.#testEntry = undefined;
      return;
    }
    if (this.#testEntry === undefined) {
      this.#node.step({ kind: 'propose', entries: [{ type: 'barrier', data: new Uint8Array(8) }] });
      this.#testEntry = { index: raft.log.lastIndex, atMs: nowMs };
    }
    const { index, atMs } = this.#testEntry;
    // A follower that is behind may need entries from the hung disk. By this time it would have reported a hang of its own.
    const isOverdue = nowMs - atMs > disk.hangMs + this.#electionTimeoutMs;
    const hungMs = disk.hangMs + nowMs - atMs;
    const faster = working.filter(follower => SLOW_FACTOR * (follower.disk.latencyMs ?? 0) <= hungMs);
    if (!faster.some(({ match }) => isOverdue || match >= index)) return;
    disk.startProbation();
    this.#resign(disk.fault!.message);
  }

  /**
   * Whether commits are overdue because the quorum includes voters that cannot write or have a slow link to this node, while the
   * other voters might form a majority. Its followers vote for nobody else while they hear from this node.
   */
  #blocksOtherMajority(working: readonly PeerProgress[], silent: number, nowMs: number): boolean {
    const { disk, log, raft } = this.#node;
    const commitWaitMs = this.#followers.lagMs({ match: raft.commitIndex }, nowMs);
    if (commitWaitMs < BLOCKING_MS) {
      this.#peakLagBytes = 0;
      return false;
    }
    const lagging = working.filter(({ state, match }) => state === 'pipeline' && match <= raft.commitIndex);
    const distant = lagging.filter(follower => (follower.disk.latencyMs ?? Infinity) < SLOW_WRITE_MS);
    this.#peakLagBytes = Math.max(this.#peakLagBytes, ...distant.map(({ match }) => log.bytesAfter(match)));
    const transferMs = distant.length === 0 ? 0 : this.#peakLagBytes / SATURATED_LINK_BYTES_PER_MS;
    const count = voters(raft.configuration).length;
    const majority = majorityOf(count);
    // Silent voters alone are left to the core's quorum check, which allows for a pause of this process.
    if (count - silent < majority || commitWaitMs < Math.max(disk.hangMs, transferMs)) return false;
    return 1 + working.length - distant.length < majority && working.length + silent >= majority;
  }

  #handOverIfWorse(working: readonly PeerProgress[], intervalMs: number, nowMs: number): void {
    const { disk, engine, pageDamage, raft } = this.#node;
    const candidates = working
      .filter(({ state }) => state === 'pipeline')
      .toSorted((a, b) => leadershipRank(a) - leadershipRank(b) || b.match - a.match);
    const fault = disk.fault?.message ?? pageDamage;
    const better = candidates.find(follower => leadershipRank(follower) < leadershipRank(raft));
    if (fault !== undefined && better !== undefined) return this.#handOver(better, fault, nowMs);
    const roomier = this.#findVoterWithSpace(candidates, nowMs);
    if (roomier !== undefined) return this.#handOver(roomier, 'it rejects writes for lack of disk space', nowMs);

    // The latency samples can all fall between the stalls of a disk. A stall counts if a follower does not share it.
    const isFollowerAhead = candidates.some(({ match }) => match > raft.storedIndex);
    const latencyMs = Math.max(raft.disk.latencyMs ?? 0, isFollowerAhead ? disk.stallMs : 0);
    const faster = candidates.find(
      follower => leadershipRank(follower) === 0 && SLOW_FACTOR * (follower.disk.latencyMs ?? Infinity) <= latencyMs,
    );
    if (faster === undefined || latencyMs < SLOW_WRITE_MS) {
      this.#slowerForMs = Math.max(0, this.#slowerForMs - intervalMs);
    } else if (this.#slowerForMs >= SLOW_PERIOD_MS) {
      this.#handOver(faster, `a sync takes ${latencyMs} ms, against ${faster.disk.latencyMs} ms on a follower`, nowMs);
    } else if (engine.writeRunners?.isBusy !== true) {
      // A long write loads only the leader's disk, and would load the next leader's just as much.
      this.#slowerForMs += intervalMs;
    }
  }

  /** While this node rejects writes for lack of space, returns a voter that might accept them as the leader. */
  #findVoterWithSpace(candidates: readonly PeerProgress[], nowMs: number): PeerProgress | undefined {
    const { admission, raft } = this.#node;
    const sinceMs = nowMs - this.#electionTimeoutMs;
    if ((admission.lastRejection?.atMs ?? -Infinity) < sinceMs) return undefined;
    // A healthy follower may reach the silent voters, and then would not need the full ones.
    if (this.#quorumProblem(nowMs, isWritable) === 'unwritable') return candidates[0];
    if (raft.disk.isExhausted !== true) return undefined;
    // A voter that is unwritable although it has much space has another fault.
    return responsiveVoters(raft, sinceMs).find(
      ({ match, disk: { isExhausted, spareBytes = Infinity } }) =>
        match === raft.log.lastIndex &&
        isExhausted !== true &&
        spareBytes > RESERVE_BYTES &&
        spareBytes < LOW_SPACE_BYTES,
    );
  }

  #handOver({ peer }: PeerProgress, reason: string, nowMs: number): void {
    const { disk, logger, raft } = this.#node;
    if (!this.#diskBackoff.tryBegin(nowMs)) return;
    logger.warn({ reason, to: peer.address }, 'this node gives up leadership');
    disk.startProbation();
    const { term } = raft;
    this.#node.transferLeadership(peer.id, error => {
      // A transfer waits for this node's own log writes, which may be too slow for its timeout.
      const isDelayedByDisk = error !== undefined && raft.term === term && raft.storedIndex < raft.log.lastIndex;
      if (isDelayedByDisk) this.#node.step({ kind: 'resign' });
    });
  }

  #resign(reason: string): void {
    this.#node.logger.warn({ reason }, 'this node gives up leadership');
    this.#node.step({ kind: 'resign' });
  }
}
