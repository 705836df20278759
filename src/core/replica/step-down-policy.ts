/**
 * Decides when a leader that still has a quorum gives up leadership (design rules, "Stepping down"). Each disk rule needs evidence
 * that another voter would do better, so leadership does not circulate if all voters share a fault.
 *
 * These functions are pure: `step-down.ts` collects the facts, keeps the memory, and carries out the action.
 */

import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { LOW_SPACE_BYTES, RESERVE_BYTES } from '../../base/lib/disk-limits.ts';
import { leadershipRank, majorityOf } from '../raft/index.ts';
import type { LogIndex, PeerProgress, RaftPeer, StepDownReason } from '../raft/index.ts';
import { SLOW_FACTOR, SLOW_PERIOD_MS, SLOW_WRITE_MS } from './disk-monitor.ts';

/** Overdue commits must last this much longer, so that followers can report a hang that has just begun. */
export const BLOCKING_MS = 1500;
/** A backlog that drains at least this fast is load on a thin link, which the next leader would get too. */
const SATURATED_LINK_BYTES_PER_MS = 50;
/** The pause between handovers, which abort open transactions. It grows in case leading is what makes a node slow. */
const HANDOVER_BACKOFF = { firstMs: 10_000, maxMs: 600_000 };

type ReportedFact = 'peer' | 'state' | 'match' | 'disk' | 'isDamaged' | 'countsForQuorum' | 'isVersionKnown';

export interface VoterFacts extends Readonly<Pick<PeerProgress, ReportedFact>> {
  /** The time since its last reply, or else since this leader was elected. */
  readonly silentMs: number;
  /** The size of the entries that it is missing, or 0 while `quorumWaitMs` is below `BLOCKING_MS`. */
  readonly lagBytes: number;
}

export interface LeaderFacts extends Pick<VoterFacts, 'disk' | 'isDamaged'> {
  readonly nowMs: number;
  readonly electionTimeoutMs: number;
  readonly voterCount: number;
  /** The other voters. */
  readonly followers: readonly VoterFacts[];
  readonly commitIndex: LogIndex;
  readonly storedIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly hasCommittedInTerm: boolean;
  /** The age of the oldest uncommitted entry, or of the oldest read probe that no majority has answered if that is older. */
  readonly quorumWaitMs: number;
  /** Describes what is wrong with the disk or the page file. */
  readonly fault: string | undefined;
  readonly isHung: boolean;
  /** The wait after which a disk counts as hung. */
  readonly hangMs: number;
  /** How long the log has been stalled. */
  readonly stallMs: number;
  readonly hasLongWrite: boolean;
  /** Whether this leader is transferring leadership because it is starved. */
  readonly isHandingOver: boolean;
  /** Whether a full disk has made it reject a write within an election timeout. */
  readonly rejectsWrites: boolean;
}

interface HandoverHistory {
  readonly recentHandovers: number;
  readonly nextHandoverMs: number;
}

export interface StepDownMemory {
  readonly lastTickMs: number;
  /** The entry with which a leader whose disk hangs tests the disks of its followers. */
  readonly testEntry: { readonly index: LogIndex; readonly atMs: number } | undefined;
  /** The largest number of bytes that a follower has been missing since commits or reads became slow. */
  readonly peakLagBytes: number;
  /** For how long `blocksOtherMajority` has been true. */
  readonly blockingForMs: number;
  /** Grows while a follower's disk is far faster than this node's, and shrinks otherwise. */
  readonly slowerForMs: number;
  readonly diskBackoff: HandoverHistory;
  readonly starvationBackoff: HandoverHistory;
}

export type StepDownAction =
  | { readonly kind: 'resign'; readonly reason: StepDownReason; readonly detail: string }
  | { readonly kind: 'transfer'; readonly reason: StepDownReason; readonly detail: string; readonly to: RaftPeer }
  | { readonly kind: 'transferToAny'; readonly reason: StepDownReason }
  /** The caller proposes an entry, stores it as `testEntry`, and asks again. */
  | { readonly kind: 'testFollowers' };

export interface StepDownDecision {
  readonly memory: StepDownMemory;
  readonly action?: StepDownAction;
}

const NO_BACKOFF: HandoverHistory = { recentHandovers: 0, nextHandoverMs: -Infinity };

export const INITIAL_MEMORY: StepDownMemory = {
  lastTickMs: 0,
  testEntry: undefined,
  peakLagBytes: 0,
  blockingForMs: 0,
  slowerForMs: 0,
  diskBackoff: NO_BACKOFF,
  starvationBackoff: NO_BACKOFF,
};

/** Returns the memory after a tick at which this node does not lead, or no voter could take over. */
export function skipTick(memory: StepDownMemory, nowMs: number): StepDownMemory {
  return { ...memory, lastTickMs: nowMs, testEntry: undefined, blockingForMs: 0, slowerForMs: 0 };
}

export function decideOnTick(facts: LeaderFacts, before: StepDownMemory): StepDownDecision {
  const intervalMs = Math.min(facts.nowMs - before.lastTickMs, facts.electionTimeoutMs);
  const lags = distantVoters(facts).map(({ lagBytes }) => lagBytes);
  const peakLagBytes = facts.quorumWaitMs < BLOCKING_MS ? 0 : Math.max(before.peakLagBytes, ...lags);
  const isBlocking = blocksOtherMajority(facts, peakLagBytes);
  const blockingForMs = isBlocking ? before.blockingForMs + Math.min(intervalMs, BLOCKING_MS / 3) : 0;
  const testEntry = facts.isHung ? before.testEntry : undefined;
  const memory = { ...before, lastTickMs: facts.nowMs, testEntry, peakLagBytes, blockingForMs };
  const detail = 'too few of the voters that it reaches store its entries in time';
  if (blockingForMs >= BLOCKING_MS) return { memory, action: { kind: 'resign', reason: 'blocked-majority', detail } };
  // A new leader has no transactions to lose, and the cluster has already waited for its predecessor.
  if (!facts.hasCommittedInTerm && majorityNeedsUnwritable(facts, isWritable))
    return { memory, action: { kind: 'resign', reason: 'unwritable-voters', detail } };
  return facts.isHung ? decideOnHungDisk(facts, memory) : decideOnWorseDisk(facts, memory, intervalMs);
}

/** Gives up leadership, because the machine of another voter may be less busy. Followers report nothing that would show it. */
export function decideOnStarvation(facts: LeaderFacts, memory: StepDownMemory): StepDownDecision {
  // A transfer needs a majority. Late ticks postpone the other checks, while heartbeats keep the followers from voting.
  if (!reachesMajority(facts) || majorityNeedsUnwritable(facts, voter => canVote(facts, voter))) {
    const detail = 'it gets too little CPU time, and too few voters store its entries';
    return { memory, action: { kind: 'resign', reason: 'starved-without-quorum', detail } };
  }
  // A transfer waits for a stalled write. `isHung` would come too late, because it counts only part of each pause.
  const isStalled = facts.stallMs >= facts.hangMs / 2;
  const action: StepDownAction = isStalled
    ? { kind: 'resign', reason: 'starved', detail: 'it gets too little CPU time, and its log is stalled' }
    : { kind: 'transferToAny', reason: 'starved' };
  // A follower that is ahead does not share the stall, so there is no reason to back off.
  if (isStalled && (facts.isHandingOver || hasFollowerAhead(facts, workingVoters(facts)))) return { memory, action };
  if (facts.isHandingOver) return { memory };
  const starvationBackoff = afterHandover(memory.starvationBackoff, facts.nowMs);
  return starvationBackoff === undefined ? { memory } : { memory: { ...memory, starvationBackoff }, action };
}

// --- Groups of voters -------------------------------------------------------------------------------------------

const isWritable = ({ disk, countsForQuorum }: VoterFacts): boolean => countsForQuorum && disk.state !== 'unwritable';

/** A voter that needs an election timeout to store its vote cannot take part in an election. */
const canVote = ({ electionTimeoutMs }: LeaderFacts, voter: VoterFacts): boolean =>
  isWritable(voter) && (voter.disk.latencyMs ?? 0) < electionTimeoutMs;

/** A voter that has yet to reply to a new leader is not silent until the timeout has passed. */
const reachableVoters = ({ followers, electionTimeoutMs }: LeaderFacts): VoterFacts[] =>
  followers.filter(({ silentMs }) => silentMs < electionTimeoutMs);

/** These have replied to this leader. */
const respondingVoters = (facts: LeaderFacts): VoterFacts[] =>
  reachableVoters(facts).filter(({ isVersionKnown }) => isVersionKnown);

const workingVoters = (facts: LeaderFacts): VoterFacts[] =>
  respondingVoters(facts).filter(voter => canVote(facts, voter));

/** These have stored no uncommitted entry although their disks are fast, so their links may be slow. */
const distantVoters = (facts: LeaderFacts): VoterFacts[] =>
  workingVoters(facts).filter(
    ({ state, match, disk }) =>
      state === 'pipeline' && match <= facts.commitIndex && (disk.latencyMs ?? Infinity) < SLOW_WRITE_MS,
  );

const hasFollowerAhead = ({ storedIndex }: LeaderFacts, voters: readonly VoterFacts[]): boolean =>
  voters.some(({ match }) => match > storedIndex);

// --- Majority rules ---------------------------------------------------------------------------------------------

function reachesMajority(facts: LeaderFacts): boolean {
  const silent = facts.followers.length - reachableVoters(facts).length;
  return facts.voterCount - silent >= majorityOf(facts.voterCount);
}

/** Whether this leader's majority needs a voter that cannot write, while the other voters might form one without it. */
function majorityNeedsUnwritable(facts: LeaderFacts, canWrite: (voter: VoterFacts) => boolean): boolean {
  const majority = majorityOf(facts.voterCount);
  const reachable = reachableVoters(facts);
  const silent = facts.followers.length - reachable.length;
  const writing = reachable.filter(canWrite).length;
  return reachesMajority(facts) && 1 + writing < majority && writing + silent >= majority;
}

function isQuorumOverdue(facts: LeaderFacts, peakLagBytes: number): boolean {
  const transferMs = distantVoters(facts).length === 0 ? 0 : peakLagBytes / SATURATED_LINK_BYTES_PER_MS;
  return facts.quorumWaitMs >= Math.max(BLOCKING_MS, facts.hangMs, transferMs);
}

/** Whether commits or reads are overdue while a voter's link is slow. The leader of a pair then turns to its witness. */
export function waitsForSlowLink(facts: LeaderFacts, { peakLagBytes }: StepDownMemory): boolean {
  // If this node has not stored the entry either, the disks may share a hang that the voter has yet to report.
  if (facts.lastIndex > facts.commitIndex && facts.storedIndex <= facts.commitIndex) return false;
  return distantVoters(facts).length > 0 && isQuorumOverdue(facts, peakLagBytes);
}

/**
 * Whether commits or reads are overdue because the quorum includes voters that cannot write or have a slow link to this node,
 * while the other voters might form a majority. Its followers vote for nobody else while they hear from this node.
 */
function blocksOtherMajority(facts: LeaderFacts, peakLagBytes: number): boolean {
  const majority = majorityOf(facts.voterCount);
  const silent = facts.followers.length - respondingVoters(facts).length;
  const working = workingVoters(facts).length;
  const distant = distantVoters(facts).length;
  if (!isQuorumOverdue(facts, peakLagBytes)) return false;
  // Silent voters alone are left to the core's quorum check, which allows for a pause of this process.
  return facts.voterCount - silent >= majority && 1 + working - distant < majority && working + silent >= majority;
}

// --- The leader's disk ------------------------------------------------------------------------------------------

/** A follower may not have noticed yet that its disk hangs too, so it must first store a new entry. */
function decideOnHungDisk(facts: LeaderFacts, memory: StepDownMemory): StepDownDecision {
  const { nowMs, hangMs, electionTimeoutMs } = facts;
  const working = workingVoters(facts);
  if (working.length === 0) return { memory: { ...memory, testEntry: undefined } };
  if (memory.testEntry === undefined) return { memory, action: { kind: 'testFollowers' } };
  const { index, atMs } = memory.testEntry;
  // A follower that is behind may need entries from the hung disk. By this time it would have reported a hang of its own.
  const isOverdue = nowMs - atMs > hangMs + electionTimeoutMs;
  const faster = working.filter(({ disk }) => SLOW_FACTOR * (disk.latencyMs ?? 0) <= hangMs + nowMs - atMs);
  if (!faster.some(({ match }) => isOverdue || match >= index)) return { memory };
  return { memory, action: { kind: 'resign', reason: 'hung-disk', detail: facts.fault! } };
}

function decideOnWorseDisk(facts: LeaderFacts, memory: StepDownMemory, intervalMs: number): StepDownDecision {
  const transfer = ({ peer }: VoterFacts, reason: StepDownReason, detail: string): StepDownDecision => {
    const diskBackoff = afterHandover(memory.diskBackoff, facts.nowMs);
    if (diskBackoff === undefined) return { memory };
    return { memory: { ...memory, diskBackoff }, action: { kind: 'transfer', reason, detail, to: peer } };
  };
  const candidates = workingVoters(facts)
    .filter(({ state }) => state === 'pipeline')
    .toSorted((a, b) => leadershipRank(a) - leadershipRank(b) || b.match - a.match);
  const better = candidates.find(voter => leadershipRank(voter) < leadershipRank(facts));
  if (facts.fault !== undefined && better !== undefined) return transfer(better, 'faulty-disk', facts.fault);
  const roomier = facts.rejectsWrites ? findVoterWithSpace(facts, candidates) : undefined;
  if (roomier !== undefined) return transfer(roomier, 'full-disk', 'it rejects writes for lack of disk space');

  // The latency samples can all fall between the stalls of a disk. A stall counts if a follower does not share it.
  const latencyMs = Math.max(facts.disk.latencyMs ?? 0, hasFollowerAhead(facts, candidates) ? facts.stallMs : 0);
  const faster = candidates.find(
    voter => leadershipRank(voter) === 0 && SLOW_FACTOR * (voter.disk.latencyMs ?? Infinity) <= latencyMs,
  );
  const { slowerForMs } = memory;
  if (faster === undefined || latencyMs < SLOW_WRITE_MS)
    return { memory: { ...memory, slowerForMs: Math.max(0, slowerForMs - intervalMs) } };
  if (slowerForMs >= SLOW_PERIOD_MS)
    return transfer(
      faster,
      'slow-disk',
      `a sync takes ${latencyMs} ms, against ${faster.disk.latencyMs} ms on a follower`,
    );
  // A long write loads only the leader's disk, and would load the next leader's just as much.
  return { memory: facts.hasLongWrite ? memory : { ...memory, slowerForMs: slowerForMs + intervalMs } };
}

/** Returns a voter that might, as the leader, accept the writes that this node has no space for. */
function findVoterWithSpace(facts: LeaderFacts, candidates: readonly VoterFacts[]): VoterFacts | undefined {
  // A healthy follower may reach the silent voters, and then would not need the full ones.
  if (majorityNeedsUnwritable(facts, isWritable)) return candidates[0];
  if (facts.disk.isExhausted !== true) return undefined;
  // A voter that is unwritable although it has much space has another fault.
  return respondingVoters(facts).find(
    ({ match, disk: { isExhausted, spareBytes = Infinity } }) =>
      match === facts.lastIndex && isExhausted !== true && spareBytes > RESERVE_BYTES && spareBytes < LOW_SPACE_BYTES,
  );
}

/** Returns undefined if it is too early for another handover. */
function afterHandover(
  { recentHandovers, nextHandoverMs }: HandoverHistory,
  nowMs: number,
): HandoverHistory | undefined {
  if (nowMs < nextHandoverMs) return undefined;
  const count = nowMs > nextHandoverMs + HANDOVER_BACKOFF.maxMs ? 0 : recentHandovers;
  return { recentHandovers: count + 1, nextHandoverMs: nowMs + backoffDelayMs(HANDOVER_BACKOFF, count) };
}
