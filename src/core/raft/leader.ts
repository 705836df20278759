/**
 * Replication, commitment, membership changes and transfers of one leadership. A `Leader` exists while this node leads a term.
 *
 * Invariants
 * 1. The leader commits an entry by counting replicas only if the entry belongs to the current term (Raft paper,
 *    section 5.4.2) and is durable on its own disk.
 * 2. At most one membership change is uncommitted, and none begins before an entry of this term is committed.
 * 3. A leader that is not a voter of its configuration does not count itself (dissertation, section 4.2.2).
 * 4. Once a transfer has been requested, the leader appends nothing until the transfer has failed.
 * 5. A configuration changes one vote, except in `transferVote`, whose entry is durable here before any member gets it.
 */

import { capabilitiesOf, NO_CAPABILITIES, type Capabilities } from './capabilities.ts';
import { encodeConfiguration, findServer, withRole, type Configuration, type RaftServer } from './configuration.ts';
import { LeadershipConfirmation } from './confirmation.ts';
import type { RaftState, RoleTransitions } from './core.ts';
import { leadershipRank } from './features.ts';
import { changedConfiguration, changeError } from './membership.ts';
import { RESIGNATION_INDEX, type AppendEntriesResult, type ReadProbeResult } from './messages.ts';
import { PeerProgress } from './progress.ts';
import { Promotion } from './promotion.ts';
import { QuorumChecks } from './quorum-checks.ts';
import { majorityOf, reachedByMajority } from './quorum.ts';
import { abandonStalledRepairs, beginRepair } from './repair.ts';
import { LogReplicator } from './replicator.ts';
import { encodeDemotion, nextVoterRestoreChange } from './restoration.ts';
import type {
  MembershipChange,
  RaftEntry,
  LogIndex,
  RaftPeer,
  ProposedEntry,
  RaftErrorCode,
  RequestId,
  ServerId,
  StepDownReason,
} from './types.ts';

interface RequestedChange {
  readonly request: RequestId;
  readonly change: MembershipChange;
}

interface LeadershipTransfer {
  readonly reason: StepDownReason;
  readonly request: RequestId;
  readonly target: ServerId;
  readonly startMs: number;
  isTimeoutNowSent: boolean;
}

const BARRIER_DATA = new Uint8Array(8);
/** The request id of membership changes that the leader starts on its own. The host's ids start at 1. */
const INTERNAL_REQUEST: RequestId = 0;

export class Leader {
  readonly #core: RaftState;
  readonly #transitions: RoleTransitions;
  readonly #replicator: LogReplicator;
  /** The index of the barrier, the first entry of this term. `#leadWithoutBarrier` sets it to the last index instead. */
  firstIndex: LogIndex;
  readonly confirmation: LeadershipConfirmation;
  readonly #quorumChecks: QuorumChecks;
  readonly #progress = new Map<ServerId, PeerProgress>();
  /** What all members support. The object is replaced whenever the members or their feature words change. */
  capabilities: Capabilities = NO_CAPABILITIES;
  #lastQuorumCheckMs: number;
  /** Whether `compensateLateTick` has already postponed the next quorum check. Each check is postponed at most once. */
  #hasCompensatedLateTick = false;
  /** The request whose change is in the log but not committed. */
  #changeRequest: RequestId | undefined = undefined;
  /** A change that waits until the barrier is committed. */
  #changeAwaitingBarrier: RequestedChange | undefined = undefined;
  /** A change that waits for the witness to close the current configuration (that is, to rule out a takeover in it). */
  #changeAwaitingWitness: RequestedChange | undefined = undefined;
  #promotion: Promotion | undefined = undefined;
  #transfer: LeadershipTransfer | undefined = undefined;

  constructor(core: RaftState, transitions: RoleTransitions) {
    this.#core = core;
    this.#transitions = transitions;
    this.firstIndex = core.log.lastIndex + 1;
    this.#replicator = new LogReplicator(core, this.firstIndex);
    this.confirmation = new LeadershipConfirmation(core, this.#progress, this);
    this.#quorumChecks = new QuorumChecks(core, this.#progress, this.confirmation);
    this.#lastQuorumCheckMs = core.nowMs;
    this.#syncProgress();
  }

  /** Appends a barrier, whose commit also commits the entries of earlier terms. The host applies those entries before the barrier. */
  appendBarrier(): void {
    this.#append([{ type: 'barrier', data: BARRIER_DATA }]);
  }

  /** Whether any other member receives the log. */
  get hasPeers(): boolean {
    return this.#progress.size > 0;
  }

  /** Whether followers may have entries that are not durable on this node. If so, this term must not reuse their indexes. */
  get hasSentUnstored(): boolean {
    return this.hasPeers || this.#replicator.sentIndex > this.#core.storedIndex;
  }

  get canPropose(): boolean {
    return !this.#core.storeFailed && this.#transfer === undefined;
  }

  /** Whether a member that asked for commit announcements has not been sent the latest commit index. */
  get hasUnannouncedCommit(): boolean {
    for (const progress of this.#progress.values())
      if (progress.needsCommitAnnounced(this.#core.commitIndex)) return true;
    return false;
  }

  /** Whether a member that receives the log has not acknowledged this entry. */
  isMissingOnMember(index: LogIndex): boolean {
    for (const { match } of this.#progress.values()) if (match < index) return true;
    return false;
  }

  get progress(): ReadonlyMap<ServerId, PeerProgress> {
    return this.#progress;
  }

  /** The oldest entry that any member will need once it has installed the snapshot that it is receiving. */
  get oldestNeededIndex(): LogIndex | undefined {
    let oldest: LogIndex | undefined;
    for (const { state, snapshotIndex } of this.#progress.values()) {
      if (state === 'snapshot') oldest = Math.min(oldest ?? Infinity, snapshotIndex + 1);
    }
    return oldest;
  }

  propose(entries: readonly ProposedEntry[]): void {
    if (!this.canPropose || entries.length === 0) return;
    const last = entries.findLastIndex(({ shrinks }) => shrinks === true);
    if (last !== -1) this.#core.lastShrinkIndex = this.#core.log.lastIndex + 1 + last;
    this.#append(entries);
  }

  tick(): void {
    const core = this.#core;
    const { electionTimeoutMs } = core.settings;
    if (!this.#checkQuorum()) return;
    abandonStalledRepairs(core, this.#progress);
    if (this.canPropose && beginRepair(core, this.#progress)) this.appendBarrier();
    for (const progress of this.#progress.values()) this.#replicator.heartbeat(progress);
    this.confirmation.tick();
    this.#quorumChecks.tick();
    const promotion = this.#promotion;
    const promoted = promotion && this.#progress.get(promotion.server);
    // A C member may be silent while it writes a snapshot, so silence in that state does not fail the promotion.
    const heardMs = promoted === undefined || promoted.state === 'snapshot' ? core.nowMs : promoted.lastReplyMs;
    if (promotion?.hasFailed(core.nowMs, heardMs) === true) this.#failPromotion('noConnection');
    const transfer = this.#transfer;
    if (transfer !== undefined && core.nowMs - transfer.startMs >= electionTimeoutMs) {
      this.#transfer = undefined;
      core.finishRequest(transfer.request, 'noConnection');
      // A pending promotion was blocked by the transfer. Check it now, because a server that has caught up meanwhile
      // sends no further response.
      if (this.#promotion !== undefined) this.#advancePromotion(this.#progress.get(this.#promotion.server));
    }
    this.#resetStandbysWithLostEntries();
    this.#restoreVoter();
  }

  /** Demotes a voter that has lost acknowledged entries to a spare, and later promotes it again. */
  #restoreVoter(): void {
    const core = this.#core;
    if (!this.canPropose || this.#isChangingMembership || core.commitIndex < this.firstIndex) return;
    const change = nextVoterRestoreChange(core.configurations, this.#progress, core.demotion);
    // Try the promotion only once: if the member is down, each attempt blocks other membership changes for a while.
    core.demotion = undefined;
    if (change === undefined) return;
    this.changeMembership(INTERNAL_REQUEST, change);
  }

  /** Appends a barrier that records the demotion of `server`, so that any later leader knows to promote it again. */
  #recordDemotion(server: ServerId): void {
    const core = this.#core;
    core.emit({ kind: 'lostEntries', peer: server });
    this.#append([{ type: 'barrier', data: encodeDemotion(server) }]);
    core.demotion = { server, index: core.log.lastIndex };
  }

  /** Resets the progress of each standby that has lost entries, such as a former voter restored from an old copy. */
  #resetStandbysWithLostEntries(): void {
    for (const [id, { hasLostEntries }] of this.#progress) {
      if (!hasLostEntries || findServer(this.#core.configurations.current, id)?.role !== 'standby') continue;
      this.#progress.delete(id);
      this.#syncProgress();
    }
  }

  /** Postpones the next quorum check, at most once, because this node could not receive replies while it was suspended. */
  compensateLateTick(ms: number): void {
    if (!this.#hasCompensatedLateTick) this.#lastQuorumCheckMs += ms;
    this.#hasCompensatedLateTick = true;
  }

  /** Commits what a majority has stored, after more of this node's own log has become durable. */
  onStored(): void {
    if (this.#replicator.releaseIfStored())
      for (const progress of this.#progress.values()) this.#replicator.replicate(progress);
    this.#advanceCommit();
    this.#advanceTransfer();
  }

  onAppendResult(from: RaftPeer, message: AppendEntriesResult): void {
    const progress = this.#recordReply(from, message.features);
    if (progress === undefined) return;
    if (message.rejected > 0) {
      this.#replicator.onRejected(progress, message.rejected, message.lastIndex);
      return;
    }
    const hasAdvanced = this.#replicator.onAccepted(progress, message.lastIndex);
    if (!hasAdvanced) return;
    this.#advanceCommit();
    this.#advancePromotion(progress);
    this.#advanceTransfer();
  }

  onProbeResult(from: RaftPeer, message: ReadProbeResult): void {
    const progress = this.#recordReply(from, message.features);
    if (progress === undefined) return;
    if (message.number === 0) this.#replicator.onLivenessProbeResult(progress);
    this.confirmation.onProbeResult(progress, message.number);
    this.#quorumChecks.onProbeResult();
  }

  announceCommit(index: LogIndex): void {
    for (const progress of this.#progress.values()) this.#replicator.announceCommit(progress, index);
  }

  onUnreachable(peer: ServerId): void {
    const progress = this.#progress.get(peer);
    if (progress !== undefined) this.#replicator.onUnreachable(progress);
  }

  shrinkingProbed(peer: ServerId, probe: number, canShrink: boolean | undefined): void {
    this.#progress.get(peer)?.shrinkSupport.probeFinished(probe, canShrink, this.#core.nowMs);
    this.#updateCapabilities();
  }

  entriesRead(peer: ServerId, firstIndex: LogIndex, entries: readonly RaftEntry[]): void {
    const progress = this.#progress.get(peer);
    if (progress !== undefined) this.#replicator.entriesRead(progress, firstIndex, entries);
  }

  snapshotSent(peer: ServerId, isSent: boolean): void {
    const progress = this.#progress.get(peer);
    if (progress !== undefined) this.#replicator.snapshotSent(progress, isSent);
  }

  checkRemainingQuorum(request: RequestId, change: MembershipChange): void {
    const error = this.#changeError(change);
    if (error === undefined) this.#quorumChecks.start(request, change.id);
    else this.#core.finishRequest(request, error);
  }

  changeMembership(request: RequestId, change: MembershipChange): void {
    const core = this.#core;
    const error = this.#changeError(change);
    if (error !== undefined) {
      core.finishRequest(request, error);
    } else if (core.commitIndex < this.firstIndex) {
      // A change before the first commit of a term could conflict with one of an earlier leader (raft-dev, 2015, "bug
      // in single-server membership changes").
      this.#changeAwaitingBarrier = { request, change };
    } else if (change.kind === 'assign' && change.role === 'voter' && !this.#isUpToDate(change.id)) {
      const { nowMs, log, settings } = core;
      this.#promotion = new Promotion(change.id, request, log.lastIndex, nowMs, settings.electionTimeoutMs);
      this.#syncProgress();
    } else {
      this.#appendChange(request, change);
    }
  }

  /**
   * Appends the current configuration again, without first closing it in the witness, so it works even if the witness store
   * is lost. That is safe: the voters stay the same, so nothing commits without the peer, and a peer that has the entry
   * cannot use an earlier claim.
   */
  renewConfiguration(request: RequestId): void {
    const core = this.#core;
    if (!this.canPropose) core.finishRequest(request, 'notLeader');
    else if (this.#isChangingMembership || !core.witness.mayArm || core.witness.hasWonClaim)
      core.finishRequest(request, 'cannotChange');
    else this.#appendConfiguration(request, core.configurations.current, core.witness.isClosed);
  }

  /** Appends or rejects the change that was waiting for the witness to close the configuration. */
  onWitnessCloseResult(isClosed: boolean): void {
    const core = this.#core;
    const closing = this.#changeAwaitingWitness;
    if (closing === undefined) return;
    this.#changeAwaitingWitness = undefined;
    if (this.canPropose && isClosed) return this.#appendApprovedChange(closing);
    // If the rejected change was the promotion of a spare, stop replicating to that spare.
    this.#syncProgress();
    core.finishRequest(closing.request, this.canPropose ? 'notClosed' : 'notLeader');
  }

  /** Demotes `peer` once the witness rules have chosen this node. No other leader can replace the current configuration. */
  takeOver(peer: ServerId): void {
    const core = this.#core;
    if (core.storeFailed) return;
    if (this.#transfer !== undefined) core.finishRequest(this.#transfer.request, 'noConnection');
    this.#transfer = undefined;
    this.#failPromotion('cannotChange');
    if (this.#changeRequest !== undefined) core.finishRequest(this.#changeRequest, 'leadershipLost');
    this.#appendConfiguration(INTERNAL_REQUEST, withRole(core.configurations.current, peer, 'standby'), false);
  }

  /** Why this leader has asked another voter to campaign, if it has. */
  get transferReason(): StepDownReason | undefined {
    return this.#transfer?.isTimeoutNowSent === true ? this.#transfer.reason : undefined;
  }

  transferLeadership(request: RequestId, target: ServerId, reason: StepDownReason): void {
    const core = this.#core;
    if (this.#transfer !== undefined) {
      core.finishRequest(request, 'cannotChange');
      return;
    }
    const chosen = target === 0n ? this.#chooseSuccessor() : this.#progress.get(target);
    const isVoter = chosen !== undefined && core.configurations.voters.some(({ id }) => id === chosen.peer.id);
    if (!isVoter) {
      core.finishRequest(request, target === 0n ? 'notFound' : 'badId');
      return;
    }
    this.#transfer = { reason, request, target: chosen.peer.id, startMs: core.nowMs, isTimeoutNowSent: false };
    this.#advanceTransfer();
  }

  /**
   * Swaps the roles of this only voter and a standby in one entry. The two quorums do not overlap, so this node must have given up
   * its own for good before the standby can use the new one (design rules, "Stopping the only voter").
   */
  transferVote(target: ServerId): void {
    const { configurations, log, commitIndex, id } = this.#core;
    if (!configurations.isOnlyVoter || commitIndex < log.lastIndex) return;
    if (this.#changeError({ kind: 'assign', id: target, role: 'voter' }) !== undefined) return;
    const progress = this.#progress.get(target);
    // A C standby never votes, so this node could not complete an interrupted handover.
    if (progress?.match !== log.lastIndex || !progress.isVersionKnown || progress.isDqliteNode !== true) return;
    this.#replicator.holdUntilStored(log.lastIndex + 1);
    const swapped = withRole(withRole(configurations.current, target, 'voter'), id, 'standby');
    this.#appendConfiguration(INTERNAL_REQUEST, swapped, false);
  }

  /**
   * Handles the loss of entries that could not be written, which may include a membership change. Called only on a leader without
   * peers, because a leader with peers steps down instead.
   */
  onUnstoredEntriesDropped(): void {
    this.#leadWithoutBarrier();
    // Resume replication to members that the dropped change had removed.
    this.#syncProgress();
    if (this.#changeRequest === undefined || this.#core.configurations.isChanging) return;
    this.#core.finishRequest(this.#changeRequest, 'leadershipLost');
    this.#changeRequest = undefined;
  }

  /**
   * Lets a sole voter lead without a barrier if it could not write one because the disk is full, so that clients can still
   * read. No other server can be elected, so all entries on its disk are committed.
   */
  #leadWithoutBarrier(): void {
    const core = this.#core;
    const { lastIndex } = core.log;
    if (lastIndex >= this.firstIndex || !core.configurations.isOnlyVoter) return;
    this.firstIndex = lastIndex;
    if (core.commitIndex === lastIndex) core.emit({ kind: 'commit', index: lastIndex });
    else if (core.commit(lastIndex)) this.#onChangeCommitted();
  }

  /** Ends this leadership and answers its pending requests. A transfer that has sent TimeoutNow waits for the next leader. */
  end(): void {
    const core = this.#core;
    this.confirmation.end();
    this.#quorumChecks.end();
    if (this.#changeAwaitingBarrier !== undefined) core.finishRequest(this.#changeAwaitingBarrier.request, 'notLeader');
    if (this.#changeAwaitingWitness !== undefined) core.finishRequest(this.#changeAwaitingWitness.request, 'notLeader');
    this.#failPromotion('notLeader');
    // The next leader may still commit the change, so its outcome is unknown.
    if (this.#changeRequest !== undefined) core.finishRequest(this.#changeRequest, 'leadershipLost');
    if (this.#transfer?.isTimeoutNowSent === true) core.finishTransferOnNewLeader(this.#transfer.request);
    else if (this.#transfer !== undefined) core.finishRequest(this.#transfer.request, 'leadershipLost');
  }

  #append(proposed: readonly ProposedEntry[]): void {
    const core = this.#core;
    core.append(proposed.map(({ type, data }) => ({ term: core.term, type, data })));
    // Followers write the entries at the same time as this node (dissertation, section 10.2.1).
    for (const progress of this.#progress.values()) this.#replicator.replicate(progress);
  }

  #appendChange(request: RequestId, change: MembershipChange): void {
    const core = this.#core;
    if (core.witness.mustClose) {
      this.#changeAwaitingWitness = { request, change };
      if (core.witness.isClaimed) this.onWitnessCloseResult(false);
      else core.witness.request('close');
      return;
    }
    this.#appendApprovedChange({ request, change });
  }

  #appendApprovedChange({ request, change }: RequestedChange): void {
    const core = this.#core;
    // Of three voters, the other two can still elect a leader in the previous configuration.
    const isOwned = core.configurations.voters.length <= 2;
    this.#appendConfiguration(request, changedConfiguration(core.configurations.current, change), isOwned);
    if (request === INTERNAL_REQUEST && change.kind === 'assign' && change.role === 'spare')
      this.#recordDemotion(change.id);
  }

  #appendConfiguration(request: RequestId, next: Configuration, isOwned: boolean): void {
    const core = this.#core;
    core.append([{ term: core.term, type: 'change', data: encodeConfiguration(next) }]);
    this.#changeRequest = request;
    core.useConfiguration(core.log.lastIndex, next);
    core.witness.setOwned(isOwned);
    this.#syncProgress();
    for (const progress of this.#progress.values()) this.#replicator.replicate(progress);
  }

  /** Updates `#progress` to hold exactly the members that get the log: voters, standbys, and a spare being promoted. */
  #syncProgress(): void {
    const core = this.#core;
    const { servers } = core.configurations.current;
    for (const id of this.#progress.keys()) {
      const server = findServer(core.configurations.current, id);
      const isWanted = server !== undefined && (server.role !== 'spare' || this.#promotion?.server === id);
      if (!isWanted) this.#progress.delete(id);
    }
    for (const { id, address, role } of servers) {
      if (id === core.id || this.#progress.has(id)) continue;
      if (role === 'spare' && this.#promotion?.server !== id) continue;
      const progress = new PeerProgress({ id, address }, core.log.lastIndex + 1);
      progress.lastReplyMs = core.nowMs;
      // Otherwise no database could be deleted between a failover and the return of the previous leader.
      if (id === core.lastDqliteNodeLeader) progress.shrinkSupport.canShrink = true;
      // Earlier leaders may have appended entries that shrink a database before this member received the log, and C dqlite
      // before 1.18.3 cannot apply those. Voters are exempt: they caught up before their promotion.
      const { committed, committedIndex } = core.configurations;
      const known = findServer(committed, id)?.role ?? 'spare';
      if (role !== 'voter') progress.maybeShrunkIndex = known === 'spare' ? this.firstIndex - 1 : committedIndex;
      this.#progress.set(id, progress);
      if (core.log.lastIndex >= this.firstIndex) this.#replicator.replicate(progress);
    }
    this.#updateCapabilities();
  }

  #updateCapabilities(): void {
    this.capabilities = capabilitiesOf([...this.#progress.values()]);
  }

  #recordReply(from: RaftPeer, features: bigint | undefined): PeerProgress | undefined {
    const progress = this.#progress.get(from.id);
    if (progress === undefined) return undefined;
    progress.isRecentlyActive = true;
    progress.lastReplyMs = this.#core.nowMs;
    if (progress.recordFeatures(features)) this.#updateCapabilities();
    if (progress.shrinkSupport.isProbeDue(this.#core.nowMs)) {
      const probe = ++this.#core.lastShrinkProbe;
      progress.shrinkSupport.probeStarted(probe);
      this.#core.emit({ kind: 'probeShrinking', peer: progress.peer, probe });
    }
    return progress;
  }

  /** Steps down if no majority of voters replied within one election timeout. Returns whether this node still leads. */
  #checkQuorum(): boolean {
    const core = this.#core;
    const { electionTimeoutMs } = core.settings;
    if (core.nowMs - this.#lastQuorumCheckMs < electionTimeoutMs) return true;
    this.#lastQuorumCheckMs = core.nowMs;
    this.#hasCompensatedLateTick = false;
    const { voters } = core.configurations;
    const isActive = ({ id }: RaftServer): boolean => {
      const progress = this.#progress.get(id);
      return id === core.id || (progress?.isRecentlyActive === true && progress.countsForQuorum);
    };
    const active = voters.filter(isActive).length;
    for (const progress of this.#progress.values()) progress.isRecentlyActive = false;
    if (active >= majorityOf(voters.length)) return true;
    this.#transitions.stepDown('no-quorum');
    return false;
  }

  #advanceCommit(): void {
    const core = this.#core;
    const index = Math.min(this.#quorumIndex(), core.storedIndex);
    if (index <= core.commitIndex || core.log.termAt(index) !== core.term) return;
    const isChanged = core.commit(index);
    core.witness.markCaughtUp();
    if (isChanged) this.#onChangeCommitted();
    if (core.role !== 'leader') return;
    this.confirmation.completeConfirmedReads();
    const deferred = this.#changeAwaitingBarrier;
    if (deferred === undefined) return;
    this.#changeAwaitingBarrier = undefined;
    this.changeMembership(deferred.request, deferred.change);
  }

  /** Returns the highest index that a majority of the voters has stored. */
  #quorumIndex(): LogIndex {
    const core = this.#core;
    if (core.configurations.isOnlyVoter) return core.storedIndex;
    return reachedByMajority(
      core.configurations.voters.map(({ id }) => {
        const progress = this.#progress.get(id);
        if (id === core.id) return core.storedIndex;
        return progress?.countsForQuorum === true ? progress.match : 0;
      }),
    );
  }

  #onChangeCommitted(): void {
    const core = this.#core;
    const request = this.#changeRequest;
    this.#changeRequest = undefined;
    if (request !== undefined) core.finishRequest(request, undefined);
    if (core.configurations.isVoter || core.configurations.isChanging) return;
    this.resign('demoted');
  }

  /**
   * Steps down. First announces the last commit to the other members, and asks the most up-to-date voter to take over, so that
   * the cluster need not wait for an election timeout. Also announces the resignation to the other voters, because the
   * successor may not reach a majority.
   */
  resign(reason: StepDownReason): void {
    const core = this.#core;
    const successor = this.#chooseSuccessor();
    for (const progress of this.#progress.values()) this.#replicator.heartbeat(progress);
    // Entries that are still in flight arrive before TimeoutNow.
    const asked = successor !== undefined && successor.next > core.log.lastIndex ? successor : undefined;
    if (asked !== undefined) this.#sendTimeoutNow(asked);
    for (const { id } of core.configurations.voters) {
      const progress = this.#progress.get(id);
      // Only a dqlite-node member reports its election timeout.
      if (progress === asked || progress?.electionTimeoutMs === undefined) continue;
      core.send(progress.peer, { kind: 'timeoutNow', term: core.term, lastIndex: RESIGNATION_INDEX, lastTerm: 0 });
    }
    this.#transitions.stepDown(reason);
  }

  #changeError(change: MembershipChange): RaftErrorCode | undefined {
    if (!this.canPropose) return 'notLeader';
    if (this.#isChangingMembership) return 'cannotChange';
    const isPromotion = change.kind === 'assign' && change.role === 'voter';
    // A voter that cannot write would only raise the quorum.
    const isUseless = isPromotion && this.#progress.get(change.id)?.disk.state === 'unwritable';
    return changeError(this.#core.configurations.current, change) ?? (isUseless ? 'noConnection' : undefined);
  }

  get #isChangingMembership(): boolean {
    const isWaiting = this.#changeAwaitingBarrier !== undefined || this.#changeAwaitingWitness !== undefined;
    return this.#core.configurations.isChanging || this.#promotion !== undefined || isWaiting;
  }

  #isUpToDate(id: ServerId): boolean {
    const core = this.#core;
    return id === core.id || this.#progress.get(id)?.match === core.log.lastIndex;
  }

  #advancePromotion(progress: PeerProgress | undefined): void {
    const core = this.#core;
    const promotion = this.#promotion;
    if (progress === undefined || promotion?.server !== progress.peer.id || !this.canPropose) return;
    if (!promotion.recordProgress(progress.match, core.log.lastIndex, core.nowMs)) return;
    this.#promotion = undefined;
    this.#appendChange(promotion.request, { kind: 'assign', id: promotion.server, role: 'voter' });
  }

  #failPromotion(error: RaftErrorCode): void {
    const promotion = this.#promotion;
    if (promotion === undefined) return;
    this.#promotion = undefined;
    this.#syncProgress();
    this.#core.finishRequest(promotion.request, error);
  }

  /** Returns the voter with the highest match index among those that can write, preferring those that replied recently and are fit. */
  #chooseSuccessor(): PeerProgress | undefined {
    const core = this.#core;
    const others = core.configurations.voters.flatMap(({ id }) => this.#progress.get(id) ?? []);
    const candidates = others.filter(({ disk }) => disk.state !== 'unwritable');
    const active = candidates.filter(({ isRecentlyActive, countsForQuorum }) => isRecentlyActive && countsForQuorum);
    const healthy = active.filter(progress => leadershipRank(progress) === 0);
    let best: PeerProgress | undefined;
    for (const progress of [healthy, active].find(({ length }) => length > 0) ?? candidates) {
      if (best === undefined || progress.match >= best.match) best = progress;
    }
    return best;
  }

  #advanceTransfer(): void {
    const core = this.#core;
    const transfer = this.#transfer;
    if (transfer === undefined || transfer.isTimeoutNowSent || core.role !== 'leader') return;
    const progress = this.#progress.get(transfer.target);
    const { lastIndex } = core.log;
    if (progress?.match !== lastIndex || core.commitIndex !== lastIndex) return;
    transfer.isTimeoutNowSent = true;
    this.#sendTimeoutNow(progress);
  }

  #sendTimeoutNow(progress: PeerProgress): void {
    const core = this.#core;
    this.confirmation.endLeases();
    const { lastIndex, lastTerm } = core.log;
    core.send(progress.peer, { kind: 'timeoutNow', term: core.term, lastIndex, lastTerm });
  }
}
