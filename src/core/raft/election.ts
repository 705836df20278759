/**
 * Elections (Raft paper, section 5.2; dissertation, sections 4.2.3 and 9.6; raft and disk spec section 6.3).
 *
 * Candidates: after an election timeout a candidate first asks for pre-votes, even if its last election failed (design rules,
 * "Pre-vote and quorum"). A node that is unfit to lead waits longer, so that it is elected only if no other voter can be.
 *
 * Voters: a node refuses to vote while it has a leader. It also refuses for one election timeout after it last heard from a
 * leader, even if it has seen a higher term since, because that leader's lease may depend on it (design rules, "Leases"). A node
 * that has just started does not know whether a lease depends on it, so it grants no votes, even to itself, for one election
 * timeout. Only an election that the leader itself requested overrides these refusals. A leader that has announced its
 * resignation, or campaigns in a later term, no longer counts as a leader.
 */

import { SeededRandom } from '../../base/lib/random.ts';
import type { RaftState, RoleTransitions } from './core.ts';
import { leadershipRank } from './features.ts';
import { RESIGNATION_INDEX, type RequestVote, type RequestVoteResult, type TimeoutNow } from './messages.ts';
import { majorityOf } from './quorum.ts';
import type { RaftPeer, ServerId, Term } from './types.ts';

/** After a node has granted a vote, it ignores `campaign` for this long, so that the other candidate can win. */
const VOTE_GRACE_MS = 100;
/** A candidate that was refused a vote, or a follower whose leader has resigned, waits only this fraction of its timeout. */
const SHORT_TIMEOUT_FRACTION = 1 / 3;
/** A voter whose writes take at least this long grants no pre-vote in the first election timeouts without a leader. */
const MIN_SLOW_VOTE_MS = 1000;
const ABSTENTION_TIMEOUTS = 3;

/**
 * A node that may not know the latest term skips a random number of terms below this limit (design rules, "Skipped terms"). The
 * limit is low so that a member that missed thousands of restarts still accepts the term (see `messageError`).
 */
const MAX_SKIPPED_TERMS = 1000;

/** The leader that this node last heard from, and when. */
interface LastLeader {
  readonly leader: RaftPeer;
  readonly term: Term;
  readonly atMs: number;
  readonly hasResigned: boolean;
}

export class Election {
  readonly #core: RaftState;
  readonly #transitions: RoleTransitions;
  readonly #random: SeededRandom;
  #phase: 'preVote' | 'vote' | 'takeover' = 'preVote';
  readonly #votesReceived = new Set<ServerId>();
  #timeoutMs = 0;
  #lastContactMs = 0;
  /** Whether `compensateLateTick` has already extended the timeout since the timer was last restarted. */
  #hasCompensatedLateTick = false;
  #rejectVotesUntilMs = -Infinity;
  /** When this node last granted a vote or a pre-vote. */
  #lastGrantMs = -Infinity;
  #lastLeader: LastLeader | undefined = undefined;
  /** A TimeoutNow deferred until this node's log is durable. C leaders send TimeoutNow without waiting for durability. */
  #pendingTimeoutNow: { readonly from: RaftPeer; readonly message: TimeoutNow } | undefined = undefined;
  /** Whether a received snapshot is currently replacing the log. */
  isInstalling = false;
  /** Whether this node has stepped down by itself, as for lack of a quorum, and has neither followed a leader nor started a term since. */
  hasGivenUp = false;

  constructor(core: RaftState, transitions: RoleTransitions) {
    this.#core = core;
    this.#transitions = transitions;
    this.#random = new SeededRandom(core.settings.seed);
  }

  start(): void {
    const core = this.#core;
    this.randomizeTimer();
    // A node in term 0 has never followed a leader, so no lease depends on it.
    if (core.term > 0 && core.settings.mayOweLease)
      this.#rejectVotesUntilMs = core.nowMs + core.settings.electionTimeoutMs;
    this.leadIfOnlyVoter();
  }

  /** Makes a sole voter the leader without waiting for an election timeout, unless `witness.isHeld` blocks it. */
  leadIfOnlyVoter(): void {
    const core = this.#core;
    const { configurations } = core;
    if (!configurations.isOnlyVoter || core.witness.isHeld) return;
    // The bootstrap node leads term 1 without an election, as in C dqlite. Any later start needs a new term: another node
    // may have led even if the configuration now lists only this node, or this directory may be an older copy.
    if (core.log.lastIndex <= 1 && core.term <= 1) this.#transitions.becomeLeader();
    // An uncommitted change may have made this node the only voter. The leader that made the change may still hold a
    // lease that depends on this node, so wait for one election timeout. If the change is committed, that leader has
    // stepped down. If this node has voted for itself in this term, it has waited already.
    else if (configurations.isChanging && core.votedFor !== core.id) this.#timeoutMs = core.settings.electionTimeoutMs;
    else this.#startElection(false);
  }

  /** Restarts the timer with a new random timeout between one and two election timeouts. */
  randomizeTimer(): void {
    const { electionTimeoutMs } = this.#core.settings;
    this.#timeoutMs = electionTimeoutMs + this.#random.float() * electionTimeoutMs;
    this.restartTimer();
  }

  /** Records a message from the leader of the current term, and restarts the election timer. */
  heardFromLeader(leader: RaftPeer): void {
    this.#lastLeader = { leader, term: this.#core.term, atMs: this.#core.nowMs, hasResigned: false };
    this.hasGivenUp = false;
    this.restartTimer();
  }

  /** Returns whether a leader other than this peer has sent a message within the last election timeout. */
  hasOtherLeader({ id, address }: RaftPeer): boolean {
    const { nowMs, settings } = this.#core;
    const lastLeader = this.#lastLeader;
    if (lastLeader === undefined || nowMs - lastLeader.atMs >= settings.electionTimeoutMs) return false;
    return lastLeader.leader.id !== id || lastLeader.leader.address !== address;
  }

  /** Restarts the timer with the same timeout. Called when the leader shows it is alive, or this node grants a vote. */
  restartTimer(): void {
    this.#lastContactMs = this.#core.nowMs;
    this.#hasCompensatedLateTick = false;
  }

  /**
   * Extends the election timeout after a late tick: this node was suspended, and so was the leader if it shares the machine. The
   * timeout is extended only once per contact with the leader, because a CPU-starved node, whose ticks are all late, must still
   * notice that its leader is down (design rules, "Late ticks").
   */
  compensateLateTick(ms: number): void {
    if (!this.#hasCompensatedLateTick) this.#lastContactMs += ms;
    this.#hasCompensatedLateTick = true;
  }

  tick(): void {
    const core = this.#core;
    const overdueMs = core.nowMs - this.#lastContactMs - this.#timeoutMs;
    if (core.role === 'leader' || overdueMs < 0) return;
    if (overdueMs < this.#campaignDelayMs) {
      core.setLeader(undefined);
    } else if (this.#mayCampaign) {
      this.#startPreVote();
    } else {
      // This node cannot be elected now, but another candidate may need its vote. So forget the silent leader.
      this.randomizeTimer();
      core.setLeader(undefined);
    }
  }

  get leaderHeardMs(): number {
    return this.#lastLeader?.atMs ?? -Infinity;
  }

  /** Forgets a leader known to be down, so that this node can vote for another one. Does nothing with leases. */
  forgetLeader(leader: ServerId): void {
    const core = this.#core;
    if (core.settings.leases || core.role !== 'follower' || core.leader?.id !== leader) return;
    this.#lastLeader = undefined;
    core.setLeader(undefined);
  }

  /** Asks for pre-votes without waiting for the election timeout, unless this node has just granted a vote. */
  campaign(): void {
    const core = this.#core;
    if (core.role === 'leader' || core.leader !== undefined || core.nowMs - this.#lastGrantMs < VOTE_GRACE_MS) return;
    if (this.#mayCampaign && this.#campaignDelayMs === 0) this.#startPreVote();
  }

  /** The head start that this node gives to fitter voters before its first campaign. */
  get #campaignDelayMs(): number {
    const core = this.#core;
    if (core.role === 'candidate' || core.configurations.isOnlyVoter) return 0;
    return Math.max(leadershipRank(core), Number(this.hasGivenUp)) * core.settings.electionTimeoutMs;
  }

  get #mayCampaign(): boolean {
    const { configurations, witness, isLogDurable } = this.#core;
    return (
      configurations.mayLead && isLogDurable && !this.isInstalling && !(witness.isHeld && configurations.isOnlyVoter)
    );
  }

  /**
   * Starts a term that this node leads without an election, because the witness has chosen it. The peer cannot win any term
   * without this node's vote, but it may hold a lease, so this node first waits for that lease to expire.
   */
  takeOver(): void {
    const core = this.#core;
    const { leases, electionTimeoutMs } = core.settings;
    if ((core.role === 'candidate' && this.#phase === 'takeover') || !this.#mayCampaign) return;
    const leaseEndMs = Math.max(this.#rejectVotesUntilMs, leases ? this.leaderHeardMs + electionTimeoutMs : -Infinity);
    if (core.nowMs < leaseEndMs) return;
    this.#startTerm(this.#random.below(MAX_SKIPPED_TERMS));
    this.#phase = 'takeover';
  }

  #startPreVote(): void {
    const core = this.#core;
    core.setRole('candidate');
    core.setLeader(undefined);
    this.randomizeTimer();
    this.#phase = 'preVote';
    this.#votesReceived.clear();
    this.#requestVotes(false);
    this.#countVote(core.id);
  }

  /** Starts an election in a new term, with a vote for this node. */
  #startElection(disruptLeader: boolean): void {
    const core = this.#core;
    // The successor of a resigned leader may already have votes in the next term.
    const isNextTermTaken = this.#lastLeader?.hasResigned === true && this.#lastLeader.term === core.term;
    const mayReuseTerm = core.configurations.isOnlyVoter || core.mayBeOldCopy;
    this.#startTerm(mayReuseTerm ? this.#random.below(MAX_SKIPPED_TERMS) : Number(isNextTermTaken));
    this.#phase = 'vote';
    this.#votesReceived.clear();
    this.#requestVotes(disruptLeader);
  }

  #startTerm(skipped: number): void {
    const core = this.#core;
    this.hasGivenUp = false;
    core.setTerm(core.term + 1 + skipped, core.id);
    core.setRole('candidate');
    core.setLeader(undefined);
    this.randomizeTimer();
  }

  #requestVotes(disruptLeader: boolean): void {
    const core = this.#core;
    for (const { id, address } of core.configurations.voters) {
      if (id !== core.id) this.#requestVote({ id, address }, disruptLeader);
    }
  }

  #requestVote(voter: RaftPeer, disruptLeader: boolean): void {
    const core = this.#core;
    const preVote = this.#phase === 'preVote';
    core.send(voter, {
      kind: 'requestVote',
      term: preVote ? core.term + 1 : core.term,
      candidate: core.id,
      lastIndex: core.log.lastIndex,
      lastTerm: core.log.lastTerm,
      disruptLeader,
      preVote,
    });
  }

  #countVote(voter: ServerId): void {
    const core = this.#core;
    this.#votesReceived.add(voter);
    const { voters } = core.configurations;
    if (voters.filter(({ id }) => this.#votesReceived.has(id)).length < majorityOf(voters.length)) return;
    if (this.#phase === 'preVote') this.#startElection(false);
    else this.#transitions.becomeLeader();
  }

  /** Counts the candidate's vote for itself, now that term and vote are durable. */
  termStored(): void {
    const core = this.#core;
    if (core.role !== 'candidate' || core.votedFor !== core.id) return;
    if (this.#phase === 'vote') this.#countVote(core.id);
    else if (this.#phase === 'takeover') this.#transitions.becomeLeader();
  }

  onRequestVote(from: RaftPeer, message: RequestVote): void {
    const core = this.#core;
    const granted = this.#decideVote(message);
    if (granted) this.#lastGrantMs = core.nowMs;
    if (granted && !message.preVote) {
      if (core.votedFor === undefined) core.setTerm(core.term, message.candidate);
      this.restartTimer();
    }
    // A pre-vote response echoes the term of the request, unless this node's term is higher. Sending the higher term
    // lets an outdated candidate learn of it.
    const term = message.preVote ? Math.max(message.term, core.term) : core.term;
    core.send(from, { kind: 'requestVoteResult', term, granted, preVote: message.preVote });
    // The sender may have refused this node's pre-vote while it still had a leader. If it cannot get this node's vote either,
    // both would wait for another timeout.
    if (this.#awaitsPreVoteOf(from) && this.#isBehind(message)) this.#requestVote(from, false);
  }

  #awaitsPreVoteOf({ id }: RaftPeer): boolean {
    return this.#core.role === 'candidate' && this.#phase === 'preVote' && !this.#votesReceived.has(id);
  }

  /** Returns whether the candidate's log is less up to date than this node's. */
  #isBehind(message: RequestVote): boolean {
    const { lastTerm, lastIndex } = this.#core.log;
    return message.lastTerm < lastTerm || (message.lastTerm === lastTerm && message.lastIndex < lastIndex);
  }

  /** Returns whether to grant the vote. Adopts the candidate's higher term, except in a pre-vote or while a leader may be alive. */
  #decideVote(message: RequestVote): boolean {
    const core = this.#core;
    if (!message.disruptLeader && this.#mayHaveLiveLeader(message)) return false;
    if (message.preVote && this.#leavesVoteToOthers) return false;
    if (!message.preVote && message.term > core.term) this.#transitions.becomeFollower(message.term, undefined);
    // Do not check whether the candidate or this node is a voter. This node may be missing the entry that made them voters,
    // and without its vote there might never be a leader (dissertation, section 4.1). C dqlite differs: non-voters never
    // vote.
    if (this.isInstalling || message.term < core.term) return false;
    if (!message.preVote && core.votedFor !== undefined && core.votedFor !== message.candidate) return false;
    return !this.#isBehind(message);
  }

  /** A candidate that needs a very slow voter would hold up the voters that can elect a leader without it. */
  get #leavesVoteToOthers(): boolean {
    const { disk, nowMs, settings } = this.#core;
    const isVerySlow = (disk.latencyMs ?? 0) >= Math.max(MIN_SLOW_VOTE_MS, settings.electionTimeoutMs / 3);
    return isVerySlow && nowMs - this.leaderHeardMs < ABSTENTION_TIMEOUTS * settings.electionTimeoutMs;
  }

  /** Returns whether there may be a live leader that the candidate would replace. */
  #mayHaveLiveLeader({ candidate, term }: RequestVote): boolean {
    const { role, leader, nowMs, settings } = this.#core;
    if (role === 'leader' || nowMs < this.#rejectVotesUntilMs) return true;
    const lastLeader = this.#lastLeader;
    if (lastLeader === undefined || lastLeader.hasResigned) return false;
    // If the leader itself asks for votes in a later term, it no longer leads.
    if (lastLeader.leader.id === candidate && term > lastLeader.term) return false;
    return leader !== undefined || nowMs - lastLeader.atMs < settings.electionTimeoutMs;
  }

  onRequestVoteResult(from: RaftPeer, message: RequestVoteResult): void {
    const core = this.#core;
    if (core.role !== 'candidate' || !core.configurations.voters.some(({ id }) => id === from.id)) return;
    const isPreVote = this.#phase === 'preVote';
    const asked = isPreVote ? core.term + 1 : core.term;
    if (message.term > asked) {
      this.#transitions.becomeFollower(message.term, undefined);
      return;
    }
    if (message.term < asked) return;
    if (message.preVote !== undefined && message.preVote !== isPreVote) return;
    if (message.granted) this.#countVote(from.id);
    // A refusal after a successful pre-vote suggests a split vote, so the election will probably not succeed.
    else if (this.#phase === 'vote') this.#shortenTimeout();
  }

  #shortenTimeout(): void {
    if (this.#timeoutMs < this.#core.settings.electionTimeoutMs) return;
    this.#timeoutMs *= SHORT_TIMEOUT_FRACTION;
    this.restartTimer();
  }

  /** Handles the leader's request to take over: starts an election without a pre-vote, as soon as this node's log is durable. */
  onTimeoutNow(from: RaftPeer, message: TimeoutNow): void {
    const core = this.#core;
    this.#pendingTimeoutNow = undefined;
    const isFollowing = core.role === 'follower' && core.leader?.id === from.id && message.term === core.term;
    if (message.lastIndex === RESIGNATION_INDEX) return this.#onResignation(from, message.term, isFollowing);
    if (!isFollowing || this.isInstalling || !core.configurations.isVoter) return;
    if (core.log.lastIndex !== message.lastIndex || core.log.lastTerm !== message.lastTerm) return;
    if (core.isLogDurable) this.#startElection(true);
    else this.#pendingTimeoutNow = { from, message };
  }

  /** The successor's request for a vote restores the usual timeout. If none arrives, this node campaigns soon. */
  #onResignation(from: RaftPeer, term: Term, isFollowing: boolean): void {
    const lastLeader = this.#lastLeader;
    if (lastLeader?.leader.id !== from.id || lastLeader.term !== term) return;
    this.#lastLeader = { ...lastLeader, hasResigned: true };
    // If this node's disk is slow, the successor's may be too, and it must store its term before it asks for votes.
    const { disk, settings } = this.#core;
    const isFast = 2 * (disk.latencyMs ?? 0) < settings.electionTimeoutMs * SHORT_TIMEOUT_FRACTION;
    if (isFollowing && isFast) this.#shortenTimeout();
  }

  /** Retries the deferred TimeoutNow, if any. Called after a write or a truncation has become durable. */
  onStored(): void {
    const pending = this.#pendingTimeoutNow;
    if (pending !== undefined) this.onTimeoutNow(pending.from, pending.message);
  }
}
