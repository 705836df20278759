/**
 * The consensus core: a pure, synchronous state machine. `types.ts` lists its inputs, its outputs and what it needs
 * from the host. This file passes each input to `Election`, `Follower` or, while this node leads, `Leader`, and changes
 * roles. All of them share the state in `RaftState`.
 */

import { assert } from '../../base/lib/assert.ts';
import { NO_CAPABILITIES, type Capabilities } from './capabilities.ts';
import { encodeConfiguration, type Configuration } from './configuration.ts';
import { RaftState, type RoleTransitions } from './core.ts';
import { Election } from './election.ts';
import { evidenceOf, type FollowerEvidence } from './evidence.ts';
import { Follower } from './follower.ts';
import { Leader } from './leader.ts';
import type { InstallSnapshot, RaftMessage } from './messages.ts';
import { messageError } from './message-validation.ts';
import type { LoadedState, RaftOptions } from './options.ts';
import type { RaftLog } from './raft-log.ts';
import type {
  DiskReport,
  WitnessDecision,
  RaftEntry,
  LogIndex,
  RaftInput,
  RaftOutput,
  RaftPeer,
  RaftRole,
  PeerSender,
  ServerId,
  SnapshotInfo,
  StepDownReason,
  Term,
} from './types.ts';
import type { Witness } from './witness.ts';

/** Returns the warning about a peer whose cluster has none of the members that this node knows. Such a peer is ignored. */
const unknownClusterMessage = (peer: RaftPeer, self: ServerId): string =>
  'its cluster has a member with the address of this node, but this node knows none of the other members. If they were all ' +
  'replaced while this node was down, this node must rejoin: stop it, move its directory aside, and start it with ' +
  `"dqlite-node serve --join ${peer.address}" and its usual options. If that is a different cluster, remove the member from it: ` +
  `"dqlite-node cluster -s ${peer.address} remove ${self}"`;

/** The message kinds from which a node learns of a new leader. TimeoutNow is accepted only from the leader already being followed. */
const LEADER_MESSAGE_KINDS = { appendEntries: true, readProbe: true, installSnapshot: true };

/**
 * Every member keeps this much recent entry data in memory, so that a new leader can usually update followers without reading its
 * disk. Keeping more would cost a page fault or a cache miss for each new entry.
 */
const RECENT_ENTRY_BYTES = 256 * 1024;

export class Raft {
  readonly #core: RaftState;
  readonly #election: Election;
  readonly #follower: Follower;
  #leader: Leader | undefined = undefined;
  #lastTickMs = 0;
  readonly #transitions: RoleTransitions = {
    becomeFollower: (term, leader) => this.#becomeFollower(term, leader),
    stepDown: reason => this.#stepDown(reason),
    becomeLeader: () => this.#becomeLeader(),
  };

  constructor(options: RaftOptions, state: LoadedState) {
    this.#core = new RaftState(options, state);
    this.#election = new Election(this.#core, this.#transitions);
    this.#follower = new Follower(this.#core, this.#election, this.#transitions);
  }

  get id(): ServerId {
    return this.#core.settings.id;
  }

  get address(): string {
    return this.#core.settings.address;
  }

  get log(): RaftLog {
    return this.#core.log;
  }

  get role(): RaftRole {
    return this.#core.role;
  }

  get term(): Term {
    return this.#core.term;
  }

  get votedFor(): ServerId | undefined {
    return this.#core.votedFor;
  }

  /** The index of the last entry that is both known to be committed and durable on this node. */
  get commitIndex(): LogIndex {
    return this.#core.commitIndex;
  }

  get storedIndex(): LogIndex {
    return this.#core.storedIndex;
  }

  /** The configuration in use: the newest in the log, committed or not (Raft dissertation, section 4.1). */
  get configuration(): Configuration {
    return this.#core.configurations.current;
  }

  get configurationIndex(): LogIndex {
    return this.#core.configurations.currentIndex;
  }

  get witness(): Readonly<
    Pick<Witness, 'index' | 'peer' | 'decision' | 'isArmed' | 'isBound' | 'hasCaughtUp' | 'isHeld' | 'mayArm'>
  > {
    return this.#core.witness;
  }

  get committedConfiguration(): Configuration {
    return this.#core.configurations.committed;
  }

  get committedConfigurationIndex(): LogIndex {
    return this.#core.configurations.committedIndex;
  }

  /** The leader that this node follows, or this node itself; undefined if none is known. */
  get leader(): RaftPeer | undefined {
    return this.#core.leader;
  }

  /** On a follower, the highest commit index received from the current leader; 0 if none was received in this term. */
  get leaderCommit(): LogIndex {
    return this.#follower.leaderCommit;
  }

  /** See `Follower.reportedCommit`. */
  get reportedCommit(): LogIndex | undefined {
    return this.#follower.reportedCommit;
  }

  /** See `RaftState.conflict`. */
  get conflict(): RaftState['conflict'] {
    return this.#core.conflict;
  }

  get usesLeases(): boolean {
    return this.#core.settings.leases;
  }

  /** Whether this node grants no votes until an election timeout after its start. */
  get mayOweLease(): boolean {
    return this.#core.settings.mayOweLease;
  }

  /** When this node last heard from its leader. */
  get leaderHeardMs(): number {
    return this.#election.leaderHeardMs;
  }

  /** Whether `propose` would append entries now. */
  get canPropose(): boolean {
    return this.#leader?.canPropose === true;
  }

  /** Whether this node is the only voter. It then needs no other node to become leader or to commit. */
  get isOnlyVoter(): boolean {
    return this.#core.configurations.isOnlyVoter;
  }

  /** The index of the barrier that began this leadership; undefined if this node does not lead. */
  get barrierIndex(): LogIndex | undefined {
    return this.#leader?.firstIndex;
  }

  /** Whether this node replicates to other members. Always true on a non-leader, because it may be elected. */
  get hasPeers(): boolean {
    return this.#core.role !== 'leader' || this.#leader?.hasPeers === true;
  }

  /** What all members support. Returns the same object until the members or their features change. */
  get capabilities(): Capabilities {
    return this.#leader?.capabilities ?? NO_CAPABILITIES;
  }

  /** Set while this node's databases are damaged, so that the leader replaces them (design rules, "Repair"). */
  get isDamaged(): boolean {
    return this.#core.isDamaged;
  }

  set isDamaged(isDamaged: boolean) {
    this.#core.isDamaged = isDamaged;
  }

  get disk(): DiskReport {
    return this.#core.disk;
  }

  /** On a leader, whether a member is still waiting for the announcement of the latest commit. See `announce`. */
  get hasUnannouncedCommit(): boolean {
    return this.#leader?.hasUnannouncedCommit === true;
  }

  /** On a leader, the oldest entry to keep on disk for the members that are receiving a snapshot. */
  get oldestNeededIndex(): LogIndex | undefined {
    return this.#leader?.oldestNeededIndex;
  }

  /** Returns whether this node holds a leader lease at `nowMs`. The lease confirms reads executed before that time. */
  hasLease(nowMs: number): boolean {
    return this.#leader?.confirmation.hasLease(nowMs) === true;
  }

  /** This node's evidence for the reads that have already begun (`evidence.ts`). */
  get evidence(): FollowerEvidence | undefined {
    return evidenceOf(this.#core);
  }

  /** Returns whether this node leads, and the evidence confirms a read that began before the voter gave it. */
  acceptsEvidence(evidence: FollowerEvidence): boolean {
    return this.#leader?.confirmation.acceptsEvidence(evidence) === true;
  }

  /** On a leader, when the oldest read probe that no majority has answered was sent. */
  get unconfirmedSinceMs(): number | undefined {
    return this.#leader?.confirmation.unconfirmedSinceMs;
  }

  /** On a leader, the replication state of each member that receives the log. */
  get progress(): Leader['progress'] | undefined {
    return this.#leader?.progress;
  }

  /**
   * Drops the data of the oldest entry in memory and returns that entry; undefined if the data is still needed. It is
   * needed until the entry is applied and durable, and afterwards for members that are behind, as far as `maxCacheBytes`
   * allows. Call this after applying entries until it returns undefined.
   */
  evictOldestData(appliedIndex: LogIndex): RaftEntry | undefined {
    const { log, storedIndex, settings } = this.#core;
    const index = log.firstCachedIndex;
    if (index > appliedIndex || index > storedIndex) return undefined;
    if (this.hasPeers && log.dataBytes <= settings.maxCacheBytes) {
      if (log.dataBytes <= RECENT_ENTRY_BYTES || this.#leader?.isMissingOnMember(index) === true) return undefined;
    }
    return log.evictOldestData();
  }

  /** Handles one input and returns the outputs, which the host must execute in order. `nowMs` is a fresh monotonic clock reading. */
  // oxlint-disable-next-line max-lines-per-function -- a list: one case for each input
  step(input: RaftInput, nowMs: number): RaftOutput[] {
    const core = this.#core;
    core.beginStep(nowMs);
    switch (input.kind) {
      case 'start':
        this.#lastTickMs = nowMs;
        core.witness.isHeld = input.isHeld === true;
        this.#election.start();
        break;
      case 'release':
        if (!core.witness.isHeld) break;
        core.witness.isHeld = false;
        if (core.leader === undefined) this.#election.leadIfOnlyVoter();
        break;
      case 'found':
        this.#bootstrap(input.snapshot);
        break;
      case 'tick':
        this.#tick(nowMs);
        break;
      case 'received':
        if (this.#shouldAccept(input.from, input.message)) this.#dispatchMessage(input.from, input.message);
        break;
      case 'membersRead':
        this.#onMembersRead(input.from, input.servers);
        break;
      case 'leaderGone':
        this.#election.forgetLeader(input.leader);
        break;
      case 'campaign':
        this.#election.campaign();
        break;
      case 'unreachable':
        this.#leader?.onUnreachable(input.peer);
        break;
      case 'propose':
        this.#leader?.propose(input.entries);
        break;
      case 'change':
        if (this.#leader === undefined) core.finishRequest(input.request, 'notLeader');
        else this.#leader.changeMembership(input.request, input.change);
        break;
      case 'checkRemainingQuorum':
        if (this.#leader === undefined) core.finishRequest(input.request, 'notLeader');
        else this.#leader.checkRemainingQuorum(input.request, input.change);
        break;
      case 'transfer':
        if (this.#leader === undefined) core.finishRequest(input.request, 'notLeader');
        else this.#leader.transferLeadership(input.request, input.target, input.reason ?? 'requested');
        break;
      case 'transferVote':
        this.#leader?.transferVote(input.target);
        break;
      case 'resign':
        if (!core.configurations.isOnlyVoter) this.#leader?.resign(input.reason ?? 'requested');
        break;
      case 'read':
        if (this.#leader === undefined) {
          core.emit({ kind: 'readFinished', request: input.request, confirmed: false });
        } else {
          this.#leader.confirmation.read(input.request);
        }
        break;
      case 'hurry':
        this.#leader?.confirmation.probeAllIfOverdue();
        break;
      case 'bind':
        core.witness.bind(input.index, input.term);
        break;
      case 'arm':
        core.witness.arm(input.index);
        break;
      case 'peerLost':
        core.witness.peerLost();
        break;
      case 'witnessAnswered':
        this.#onWitnessResponse(input.index, input.decision);
        break;
      case 'willClose':
        core.witness.willClose();
        break;
      case 'closeFailed':
        this.#leader?.onWitnessCloseResult(false);
        break;
      case 'notArmed':
        this.#leader?.onWitnessCloseResult(!core.witness.isBound);
        break;
      case 'witnessUsed':
        core.witness.wasConfigured = true;
        break;
      case 'renew':
        if (this.#leader === undefined) core.finishRequest(input.request, 'notLeader');
        else this.#leader.renewConfiguration(input.request);
        break;
      case 'wantCommits':
        core.requestCommitAnnouncements(input.isWanted);
        break;
      case 'announce':
        this.#leader?.announceCommit(input.index);
        break;
      case 'termStored':
        if (core.termStored()) this.#election.termStored();
        break;
      case 'stored':
        if (!core.onStored(input.index)) break;
        if (this.#leader === undefined) {
          this.#follower.onStored();
          this.#election.onStored();
        } else {
          this.#leader.onStored();
        }
        break;
      case 'storeFailed':
        this.#onStoreFailed();
        break;
      case 'storeRecovered':
        core.storeFailed = false;
        // Append the barrier again, because it may be among the entries that could not be written.
        this.#leader?.appendBarrier();
        break;
      case 'diskChanged':
        core.disk = input.disk;
        break;
      case 'truncated':
        core.onTruncated();
        this.#election.onStored();
        break;
      case 'entriesRead':
        this.#leader?.entriesRead(input.peer, input.firstIndex, input.entries);
        break;
      case 'demoted':
        // Ignore a demotion that this leader made in the current term: `core.demotion` was set when its barrier was appended.
        if (this.#leader === undefined || input.index < this.#leader.firstIndex) {
          core.demotion = { server: input.server, index: input.index };
        }
        break;
      case 'shrunk':
        core.lastShrinkIndex = Math.max(core.lastShrinkIndex, input.index);
        break;
      case 'shrinkingProbed':
        this.#leader?.shrinkingProbed(input.peer, input.probe, input.canShrink);
        break;
      case 'snapshotTaken':
        core.snapshot = input.snapshot;
        core.log.compact(input.firstIndex);
        break;
      case 'snapshotSent':
        this.#leader?.snapshotSent(input.peer, true);
        break;
      case 'snapshotNotSent':
        this.#leader?.snapshotSent(input.peer, false);
        break;
      case 'snapshotOffered':
        if (this.#shouldAccept(input.from, input.message)) {
          this.#follower.snapshotOffered(input.from, input.message);
        }
        break;
      case 'snapshotProgress':
        this.#follower.snapshotProgress(input.from);
        break;
      case 'snapshotSyncing':
        this.#follower.snapshotSyncing(input.from);
        break;
      case 'snapshotReceived':
        this.#follower.snapshotReceived(input.from, input.message);
        break;
      case 'snapshotNotReceived':
        this.#follower.snapshotNotReceived(input.from, input.message);
        break;
      case 'snapshotInstalled':
        this.#follower.snapshotInstalled();
        break;
    }
    if (core.witness.hasWonClaim) this.#takeOver();
    return core.endStep();
  }

  #onWitnessResponse(index: LogIndex, decision: WitnessDecision | undefined): void {
    const core = this.#core;
    if (!core.witness.onStoreResponse(index, decision)) return;
    if (core.witness.isBound) this.#leader?.onWitnessCloseResult(decision === 'closed');
    // The peer has won the claim and will take over. Step down now, so that clients need not wait for the quorum check.
    if (this.#leader !== undefined && core.witness.isClaimed && !core.witness.hasWonClaim)
      this.#stepDown('witness-claimed');
  }

  /** Advances the takeover; called after every input until this node is the only voter. A leader keeps its term. */
  #takeOver(): void {
    if (this.#leader === undefined) this.#election.takeOver();
    else this.#leader.takeOver(this.#core.witness.peer!.id);
  }

  #bootstrap(snapshot: SnapshotInfo | undefined): void {
    const core = this.#core;
    assert(core.log.lastIndex === 0 && core.term <= 1, 'only a node without a log founds a cluster');
    const configuration: Configuration = { servers: [{ ...core.self, role: 'voter' }] };
    // An earlier attempt, interrupted by a crash, may have stored term 1 already.
    if (core.term === 0) core.setTerm(1, undefined);
    if (snapshot === undefined) {
      core.append([{ term: 1, type: 'change', data: encodeConfiguration(configuration) }]);
      core.useConfiguration(1, configuration);
    } else core.snapshotInstalled(snapshot);
    this.#becomeLeader();
  }

  #tick(nowMs: number): void {
    const { heartbeatMs } = this.#core.settings;
    const lateMs = nowMs - this.#lastTickMs - heartbeatMs;
    this.#lastTickMs = nowMs;
    if (lateMs > heartbeatMs) {
      this.#election.compensateLateTick(lateMs);
      this.#leader?.compensateLateTick(lateMs);
    }
    this.#core.tick();
    if (this.#leader === undefined) this.#election.tick();
    else this.#leader.tick();
  }

  /**
   * Returns whether to handle a message. Any process that can connect can claim to be a member, but an unknown sender may
   * also be a new member that this node's log does not list yet. For an unknown sender:
   * 1. Ignore it if this node is the leader or the only voter, or has heard from another leader within an election timeout.
   * 2. Otherwise accept `LEADER_MESSAGE_KINDS`.
   * 3. Accept other kinds only if `mayBeMember` returns true.
   */
  #shouldAccept(from: PeerSender, message: RaftMessage): boolean {
    const core = this.#core;
    // After winning the witness's decision, this node waits for the peer's lease to expire. Any response could extend it.
    if (core.witness.hasWonClaim) return false;
    const reason = messageError(from, message, core.term);
    if (reason !== undefined) {
      core.emit({ kind: 'violation', peer: from.id, reason });
      return false;
    }
    const { configurations } = core;
    const isFromLeader = message.kind in LEADER_MESSAGE_KINDS;
    if (configurations.includesServer(from.id, isFromLeader ? from.address : undefined)) return true;
    if (core.role === 'leader' || configurations.isOnlyVoter || this.#election.hasOtherLeader(from)) return false;
    if (isFromLeader || core.mayBeMember(from)) return true;
    // Never vote for a candidate of another cluster: it could win with this vote and overwrite committed entries there.
    if (message.kind === 'requestVote') core.emit({ kind: 'readMembers', from });
    return false;
  }

  /** Handles a peer's member list. The peer belongs to this cluster if the list has the peer and a known member besides this node. */
  #onMembersRead(from: RaftPeer, servers: readonly RaftPeer[]): void {
    const core = this.#core;
    const isMember = servers.some(({ id, address }) => id === from.id && address === from.address);
    if (isMember && core.configurations.canPrecede({ servers })) core.addVerifiedMember(from);
    else core.emit({ kind: 'violation', peer: from.id, reason: unknownClusterMessage(from, core.id) });
  }

  #dispatchMessage(from: PeerSender, message: Exclude<RaftMessage, InstallSnapshot>): void {
    const core = this.#core;
    switch (message.kind) {
      case 'requestVote':
        this.#election.onRequestVote(from, message);
        return;
      case 'requestVoteResult':
        this.#election.onRequestVoteResult(from, message);
        return;
      case 'appendEntries':
        core.lastDqliteNodeLeader = from.isSameCluster === true ? from.id : undefined;
        this.#follower.onAppendEntries(from, message);
        return;
      case 'readProbe':
        this.#follower.onReadProbe(from, message);
        return;
      case 'timeoutNow':
        this.#election.onTimeoutNow(from, message);
        return;
      case 'appendEntriesResult':
      case 'readProbeResult':
        // This node sends requests only to members, so it adopts a higher term only from a member's response.
        if (message.term > core.term && core.configurations.includesServer(from.id)) {
          this.#becomeFollower(message.term, undefined);
        }
        if (this.#leader === undefined || message.term !== core.term) return;
        if (message.kind === 'appendEntriesResult') this.#leader.onAppendResult(from, message);
        else this.#leader.onProbeResult(from, message);
        return;
    }
  }

  #onStoreFailed(): void {
    const core = this.#core;
    // Followers may have stored the failed entries, so step down instead of reusing their indexes in this term.
    const mustEnd = core.role === 'candidate' || this.#leader?.hasSentUnstored === true;
    if (mustEnd) this.#stepDown('failed-append');
    core.dropUnstored();
    if (this.#leader === undefined) this.#follower.storeFailed();
    else this.#leader.onUnstoredEntriesDropped();
    // A leader without peers keeps leading, unless dropping the entries undid the removal of other members. It then has
    // peers again, and must step down too.
    if (this.#leader?.hasPeers === true) this.#stepDown('failed-append');
  }

  #stepDown(reason: StepDownReason): void {
    this.#becomeFollower(this.#core.term, undefined, reason);
  }

  #becomeFollower(term: Term, leader: RaftPeer | undefined, reason?: StepDownReason): void {
    const core = this.#core;
    const ended = this.#leader;
    if (ended !== undefined && term === core.term) this.#election.hasGivenUp = true;
    if (term > core.term) core.setTerm(term, undefined);
    this.#leader = undefined;
    this.#follower.reset();
    this.#election.randomizeTimer();
    core.setRole('follower', ended && (reason ?? ended.transferReason ?? 'higher-term'));
    core.setLeader(leader);
    ended?.end();
  }

  #becomeLeader(): void {
    const core = this.#core;
    assert(this.#leader === undefined && !core.storeFailed, 'a leader is elected once, and can write');
    core.setRole('leader');
    core.setLeader(core.self);
    core.conflict = undefined;
    this.#leader = new Leader(core, this.#transitions);
    this.#leader.appendBarrier();
  }
}
