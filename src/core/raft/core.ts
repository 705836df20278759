/**
 * The state that all roles share, and the order of its outputs.
 *
 * Invariants
 * 1. Term and vote are durable before any message or log write that belongs to the term leaves the core. Such outputs
 *    wait in `#heldOutputs` until `storeTerm` is answered (Raft paper, figure 2: "updated on stable storage before
 *    responding").
 * 2. commitIndex <= storedIndex <= log.lastIndex: this node counts an entry as committed only if its own disk has it.
 * 3. storedIndex counts only entries that are still in the log. If entries were truncated while they were being
 *    written, the response to that write counts only up to the truncation.
 */

import { assert } from '../../base/lib/assert.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { Configuration } from './configuration.ts';
import { encodeFeatures, UNMEASURED_DISK, withDiskReport } from './features.ts';
import { Configurations } from './membership.ts';
import type { InstallSnapshot, RaftMessage } from './messages.ts';
import { resolveSettings, type LoadedState, type RaftOptions, type RaftSettings } from './options.ts';
import type { RaftLog } from './raft-log.ts';
import type { Demotion } from './restoration.ts';
import type {
  DiskReport,
  RaftEntry,
  LogIndex,
  RaftOutput,
  RaftPeer,
  RaftErrorCode,
  RaftRole,
  RequestId,
  PeerSender,
  ServerId,
  SnapshotInfo,
  StepDownReason,
  Term,
} from './types.ts';
import { Witness } from './witness.ts';

/** Maximum number of outputs held until the term is durable. Further messages are dropped, which Raft tolerates. */
const MAX_HELD_OUTPUTS = 10_000;

export class RaftState {
  readonly settings: RaftSettings;
  readonly log: RaftLog;
  readonly configurations: Configurations;
  readonly witness: Witness;
  /** The feature word that this node sends in each AppendEntriesResult. */
  features: bigint;
  #wantsCommitAnnouncements = false;
  #isDamaged = false;
  #disk = UNMEASURED_DISK;
  nowMs = 0;
  role: RaftRole = 'follower';
  leader: RaftPeer | undefined = undefined;
  /** See `RaftOptions.mayBeOldCopy`. False once this node has followed a leader or led. */
  mayBeOldCopy: boolean;
  /** A leader whose log differs from an entry that this node has committed. Cleared when a leader's log has that entry. */
  conflict: { readonly leader: RaftPeer; readonly index: LogIndex } | undefined = undefined;
  commitIndex: LogIndex;
  storedIndex: LogIndex;
  snapshot: SnapshotInfo | undefined;
  /**
   * The index of the last entry that shrank a database. C dqlite before 1.18.3 cannot apply such an entry, so such a
   * member gets a snapshot instead of entries up to here (design rules, "Shrinking databases"). Starts at the loaded
   * snapshot's index, because any entry before it may have shrunk a database.
   */
  lastShrinkIndex: LogIndex;
  /** The number of the last `probeShrinking`. It is kept here because a probe can outlive a leadership. */
  lastShrinkProbe = 0;
  /** The sender of the last AppendEntries, if it runs dqlite-node. Only such a member sends a cluster identity. */
  lastDqliteNodeLeader: ServerId | undefined = undefined;
  /** Whether a log write has failed. Nothing is appended until writing works again. */
  storeFailed = false;
  /** The latest demotion of a voter that lost entries. Cleared once this node has tried to promote that member again. */
  demotion: Demotion | undefined = undefined;
  /** Addresses, by id, of verified members that this node's log does not list yet (see `addVerifiedMember`). */
  readonly #verifiedMembers = new Map<ServerId, string>();
  /** The leadership transfer for which this node stepped down. The request is answered when the next leader is known. */
  #transfer: { readonly request: RequestId; readonly endMs: number } | undefined = undefined;
  #term: Term;
  #votedFor: ServerId | undefined;
  #isTermDirty = false;
  #pendingTermWrites = 0;
  readonly #pendingTruncations = new Queue<LogIndex>();
  #outputs: RaftOutput[] = [];
  readonly #heldOutputs = new Queue<RaftOutput>();

  constructor(options: RaftOptions, state: LoadedState) {
    this.settings = resolveSettings(options);
    this.features = this.#encodeFeatures();
    this.mayBeOldCopy = this.settings.mayBeOldCopy;
    this.log = state.log;
    this.witness = new Witness(this, this.settings.witnessIndex);
    this.#term = state.term;
    this.#votedFor = state.votedFor;
    this.commitIndex = state.snapshotIndex;
    this.lastShrinkIndex = state.snapshotIndex;
    this.storedIndex = state.log.lastIndex;
    const { id } = this.settings;
    this.configurations = new Configurations(id, state.committedConfiguration, state.committedConfigurationIndex);
    if (state.uncommittedConfiguration !== undefined) {
      this.configurations.append(state.uncommittedConfigurationIndex, state.uncommittedConfiguration);
    }
    this.snapshot =
      state.snapshotConfiguration === undefined
        ? undefined
        : {
            index: state.snapshotIndex,
            term: state.snapshotTerm,
            configuration: state.snapshotConfiguration,
            configurationIndex: state.snapshotConfigurationIndex ?? 0,
          };
  }

  /** Sets whether this node's responses ask the leader to announce each commit immediately. */
  requestCommitAnnouncements(isWanted: boolean): void {
    this.#wantsCommitAnnouncements = isWanted;
    this.features = this.#encodeFeatures();
  }

  /** Whether this node's databases are damaged. Its responses then ask the leader for a snapshot. */
  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  set isDamaged(isDamaged: boolean) {
    this.#isDamaged = isDamaged;
    this.features = this.#encodeFeatures();
  }

  /** What the host last reported about this node's disk. Its responses pass that on to the leader. */
  get disk(): DiskReport {
    return this.#disk;
  }

  set disk(disk: DiskReport) {
    this.#disk = disk;
    this.features = this.#encodeFeatures();
  }

  #encodeFeatures(): bigint {
    const { leases, electionTimeoutMs } = this.settings;
    const features = encodeFeatures(leases ? electionTimeoutMs : 0, this.#wantsCommitAnnouncements, this.#isDamaged);
    return withDiskReport(features, this.#disk);
  }

  get id(): ServerId {
    return this.settings.id;
  }

  get self(): RaftPeer {
    return { id: this.settings.id, address: this.settings.address };
  }

  get term(): Term {
    return this.#term;
  }

  get votedFor(): ServerId | undefined {
    return this.#votedFor;
  }

  /** Whether term and vote are durable, so that messages leave at once. */
  get isTermDurable(): boolean {
    return !this.#isTermDirty && this.#pendingTermWrites === 0;
  }

  /** Whether all of the log is durable: no write or truncation is in progress, and writing works. */
  get isLogDurable(): boolean {
    return this.storedIndex === this.log.lastIndex && this.#pendingTruncations.length === 0 && !this.storeFailed;
  }

  /**
   * Returns whether a peer may belong to this cluster. A node that is not listed in its own configurations accepts every peer:
   * while it replays the log from the beginning, its configurations may list only members that were removed long ago.
   */
  mayBeMember({ id, address, isSameCluster }: PeerSender): boolean {
    const { configurations } = this;
    if (isSameCluster === true || !configurations.includesServer(this.id) || configurations.includesServer(id, address))
      return true;
    return this.#verifiedMembers.get(id) === address;
  }

  /** Records that a peer is a member of this cluster, although this node's log does not name it yet. */
  addVerifiedMember({ id, address }: RaftPeer): void {
    this.#verifiedMembers.set(id, address);
  }

  beginStep(nowMs: number): void {
    this.nowMs = nowMs;
    this.#outputs = [];
  }

  /** Returns the outputs of this step, adding a `storeTerm` if the term or vote has changed. */
  endStep(): RaftOutput[] {
    if (this.#isTermDirty) {
      this.#isTermDirty = false;
      this.#pendingTermWrites++;
      this.#outputs.push({ kind: 'storeTerm', term: this.#term, votedFor: this.#votedFor });
    }
    return this.#outputs;
  }

  emit(output: RaftOutput): void {
    this.#outputs.push(output);
  }

  /** Emits an output now, or holds it until the term and vote are durable. */
  #emitWhenTermIsDurable(output: RaftOutput): void {
    if (this.isTermDurable) {
      this.#outputs.push(output);
    } else if (output.kind !== 'send' || this.#heldOutputs.length < MAX_HELD_OUTPUTS) {
      this.#heldOutputs.push(output);
    }
  }

  send(to: RaftPeer, message: Exclude<RaftMessage, InstallSnapshot>): void {
    this.#emitWhenTermIsDurable({ kind: 'send', to, message });
  }

  finishRequest(request: RequestId, error: RaftErrorCode | undefined): void {
    this.emit({ kind: 'finished', request, error });
  }

  /** Sets term and vote. Terms never decrease, and a vote is never changed within a term (design rules, "One vote per term"). */
  setTerm(term: Term, votedFor: ServerId | undefined): void {
    assert(
      term > this.#term || (term === this.#term && this.#votedFor === undefined),
      'a term never decreases and a vote never changes',
    );
    this.#term = term;
    this.#votedFor = votedFor;
    this.#isTermDirty = true;
  }

  /** Handles a completed write of term and vote. If no newer write is pending, releases the held outputs and returns true. */
  termStored(): boolean {
    assert(this.#pendingTermWrites > 0, 'termStored answers a storeTerm');
    this.#pendingTermWrites--;
    if (!this.isTermDurable) return false;
    for (const output of this.#heldOutputs.drain()) this.#outputs.push(output);
    return true;
  }

  setRole(role: RaftRole, reason?: StepDownReason): void {
    if (role === this.role) return;
    this.role = role;
    this.emit({ kind: 'roleChanged', role, term: this.#term, ...(reason && { reason }) });
  }

  setLeader(leader: RaftPeer | undefined): void {
    if (leader?.id === this.leader?.id && leader?.address === this.leader?.address) return;
    this.leader = leader === undefined ? undefined : { id: leader.id, address: leader.address };
    this.emit({ kind: 'leaderChanged', leader: this.leader });
    if (leader === undefined) return;
    this.mayBeOldCopy = false;
    this.#endTransfer(leader.id === this.id ? 'noConnection' : undefined);
  }

  /**
   * Defers the answer to a transfer request until the next leader is known. If no leader appears within one election timeout, the
   * transfer still succeeds, because this node has stepped down.
   */
  finishTransferOnNewLeader(request: RequestId): void {
    this.#transfer = { request, endMs: this.nowMs + this.settings.electionTimeoutMs };
    if (this.leader !== undefined) this.#endTransfer(undefined);
  }

  tick(): void {
    if (this.#transfer !== undefined && this.nowMs >= this.#transfer.endMs) this.#endTransfer(undefined);
  }

  #endTransfer(error: RaftErrorCode | undefined): void {
    if (this.#transfer === undefined) return;
    this.finishRequest(this.#transfer.request, error);
    this.#transfer = undefined;
  }

  append(entries: readonly RaftEntry[]): void {
    const firstIndex = this.log.lastIndex + 1;
    for (const entry of entries) this.log.append(entry);
    this.#emitWhenTermIsDurable({ kind: 'append', firstIndex, entries });
  }

  truncate(firstIndex: LogIndex): void {
    assert(firstIndex > this.commitIndex, 'committed entries are never removed');
    this.#dropFrom(firstIndex);
    this.#pendingTruncations.push(firstIndex);
    this.#emitWhenTermIsDurable({ kind: 'truncate', firstIndex });
  }

  onTruncated(): void {
    assert(this.#pendingTruncations.shift() !== undefined, 'truncated answers a truncate');
  }

  /** Records that the entries up to `index` are durable. Returns whether `storedIndex` has advanced. */
  onStored(index: LogIndex): boolean {
    let valid = index;
    // The host answers in order, so every unanswered truncation came after this write. Do not count the entries it removes.
    for (const truncation of this.#pendingTruncations) valid = Math.min(valid, truncation - 1);
    assert(valid <= this.log.lastIndex, `entry ${index} was stored but not appended`);
    if (valid <= this.storedIndex) return false;
    this.storedIndex = valid;
    return true;
  }

  /** Handles a failed write by dropping all log entries that are not on disk. */
  dropUnstored(): void {
    this.storeFailed = true;
    // Drop the held `append` outputs, which the host has not seen yet. Keep the others: truncations must still run.
    for (const output of this.#heldOutputs.drain()) if (output.kind !== 'append') this.#heldOutputs.push(output);
    const firstLost = this.storedIndex + 1;
    if (this.log.lastIndex >= firstLost) this.#dropFrom(firstLost);
  }

  #dropFrom(firstIndex: LogIndex): void {
    this.log.truncate(firstIndex);
    this.lastShrinkIndex = Math.min(this.lastShrinkIndex, firstIndex - 1);
    this.storedIndex = Math.min(this.storedIndex, firstIndex - 1);
    if (this.configurations.truncate(firstIndex)) this.#configurationChanged();
  }

  useConfiguration(index: LogIndex, configuration: Configuration): void {
    this.configurations.append(index, configuration);
    this.#configurationChanged();
  }

  #configurationChanged(): void {
    this.emit({ kind: 'configurationChanged', configuration: this.configurations.current });
  }

  /** Commits the entries up to `index`. Returns whether a configuration is among them. */
  commit(index: LogIndex): boolean {
    assert(index > this.commitIndex && index <= this.storedIndex, `entry ${index} cannot be committed`);
    this.commitIndex = index;
    this.emit({ kind: 'commit', index });
    return this.configurations.commit(index);
  }

  installSnapshot(snapshot: SnapshotInfo): void {
    this.#emitWhenTermIsDurable({ kind: 'installSnapshot', snapshot });
  }

  snapshotInstalled(snapshot: SnapshotInfo): void {
    assert(this.#pendingTruncations.length === 0, 'answers come in order');
    this.log.reset(snapshot.index, snapshot.term);
    this.storedIndex = snapshot.index;
    this.commitIndex = snapshot.index;
    this.snapshot = snapshot;
    this.storeFailed = false;
    this.configurations.reset(snapshot.configuration, snapshot.configurationIndex);
    this.#configurationChanged();
  }
}

/** The changes of role that `Election`, `Follower` and `Leader` can ask `Raft` for. */
export interface RoleTransitions {
  /** `term` must not be lower than the current term. */
  becomeFollower(term: Term, leader: RaftPeer | undefined): void;
  /** Makes this node a follower in its current term. */
  stepDown(reason: StepDownReason): void;
  becomeLeader(): void;
}
