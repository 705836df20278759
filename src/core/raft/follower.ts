/**
 * How a node handles the messages of a leader (Raft paper, figure 2; raft and disk spec sections 6.6 and 6.10).
 *
 * A follower acknowledges entries when they are durable. It never acknowledges entries that it has not compared with
 * the leader's log, because they may come from another leader.
 */

import { DecodeError } from '../../base/lib/bytes.ts';
import { decodeConfiguration, findServer, voters, type Configuration } from './configuration.ts';
import type { RaftState, RoleTransitions } from './core.ts';
import type { Election } from './election.ts';
import type { AppendEntries, InstallSnapshot, ReadProbe } from './messages.ts';
import type { RaftEntry, LogIndex, RaftPeer, PeerSender, SnapshotInfo, Term } from './types.ts';

/** A snapshot whose data is arriving. */
interface SnapshotTransfer {
  readonly from: RaftPeer;
  readonly index: LogIndex;
  /** When data last arrived. Infinity once all has arrived, because a slow sync is not a stalled transfer. */
  progressMs: number;
}

function tryDecodeConfiguration(data: Uint8Array): Configuration | undefined {
  try {
    return decodeConfiguration(data);
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}

/** Suffix for errors about conflicting committed entries. It names their only known cause and the remedy. */
const OLDER_COPY_ADVICE =
  ': one of the two nodes was restored from an older copy. Restart the node that has less data with an empty directory';

export class Follower {
  readonly #core: RaftState;
  readonly #election: Election;
  readonly #transitions: RoleTransitions;
  /** This node's log matches the leader's log up to this index. */
  #matchIndex: LogIndex = 0;
  #leaderCommit: LogIndex = 0;
  /**
   * The commit index in the leader's last message, even if this node's log does not match the leader's yet. Undefined
   * after a liveness probe, which is the only heartbeat that a member gets while it waits for a snapshot.
   */
  reportedCommit: LogIndex | undefined = 0;
  /** The last index of each AppendEntries that is not acknowledged yet, because its entries are not durable. */
  #unacknowledged: LogIndex[] = [];
  #incomingSnapshot: SnapshotTransfer | undefined = undefined;
  #installingSnapshot: SnapshotInfo | undefined = undefined;
  /** The leader's last offer, if this node was busy with another snapshot. The leader waits for a response to it. */
  #ignoredOffer: InstallSnapshot | undefined = undefined;
  /** The index of a snapshot that this node has acknowledged, until the leader shows that it knows. */
  #acknowledgedSnapshot: LogIndex | undefined = undefined;

  constructor(core: RaftState, election: Election, transitions: RoleTransitions) {
    this.#core = core;
    this.#election = election;
    this.#transitions = transitions;
  }

  /** The highest commit index in the AppendEntries messages accepted from the current leader; 0 if there were none. */
  get leaderCommit(): LogIndex {
    return this.#leaderCommit;
  }

  /** Discards the replication state for the previous leader. Called when the term or the role changes. */
  reset(): void {
    this.#matchIndex = 0;
    this.#leaderCommit = 0;
    this.#unacknowledged = [];
    this.#ignoredOffer = undefined;
    this.#acknowledgedSnapshot = undefined;
  }

  onAppendEntries(from: PeerSender, message: AppendEntries): void {
    const core = this.#core;
    if (message.term < core.term) {
      this.#rejectOldLeader(from, message.previousIndex);
      return;
    }
    if (!core.mayBeMember(from) && !this.#verifyMembership(from, message)) return;
    if (!this.#tryFollow(from, message.term)) return;
    this.reportedCommit = message.commitIndex;
    if (this.#installingSnapshot !== undefined && message.entries.length > 0) return;
    const { previousIndex, entries } = message;
    if (previousIndex >= (this.#acknowledgedSnapshot ?? Infinity)) this.#acknowledgedSnapshot = undefined;
    if (!this.#logMatches(previousIndex, message.previousTerm)) {
      if (previousIndex <= core.commitIndex) {
        this.#reportConflict(from, previousIndex, message.previousTerm);
      } else {
        this.#sendResult(from, previousIndex, this.#matchHint(message));
      }
      return;
    }
    const isNew = this.#appendNew(from, message);
    if (isNew === undefined) return;
    this.#matchIndex = Math.max(this.#matchIndex, previousIndex + entries.length);
    if (core.conflict !== undefined && this.#matchIndex >= core.conflict.index) core.conflict = undefined;
    this.#leaderCommit = Math.max(this.#leaderCommit, message.commitIndex);
    this.#advanceCommit();
    if (isNew) this.#unacknowledged.push(this.#matchIndex);
    else this.#sendResult(from, 0, Math.min(core.storedIndex, this.#matchIndex));
  }

  /**
   * Rejects a message from a leader of an earlier term, which steps down when it sees the higher term. The leader of another
   * cluster gets no response, because it must not step down.
   */
  #rejectOldLeader(from: PeerSender, rejected: LogIndex): void {
    const core = this.#core;
    if (core.mayBeMember(from)) this.#sendResult(from, rejected, core.log.lastIndex);
  }

  /** Returns the highest index below `previousIndex` at which this node's log may match the leader's. */
  #matchHint({ previousIndex, previousTerm }: AppendEntries): LogIndex {
    const { log, commitIndex } = this.#core;
    return Math.max(log.lastIndexOfTerm(Math.min(previousIndex - 1, log.lastIndex), previousTerm), commitIndex);
  }

  /**
   * Handles AppendEntries from a leader that this node's configurations do not list. The leader was either added by an entry
   * that this node is missing, or leads another cluster. Returns whether the message contains such an entry. If it does not,
   * this node stores nothing and keeps its term. It asks for earlier entries if the logs differ, and otherwise for the
   * leader's member list.
   */
  #verifyMembership(from: PeerSender, message: AppendEntries): boolean {
    const core = this.#core;
    const { term, previousIndex, previousTerm, entries } = message;
    const changes: Configuration[] = [];
    for (const { type, data } of entries) {
      if (type !== 'change') continue;
      const configuration = tryDecodeConfiguration(data);
      if (configuration === undefined) break;
      changes.push(configuration);
      const server = findServer(configuration, from.id);
      if (server?.address !== from.address || !core.configurations.canPrecede(...changes)) continue;
      core.addVerifiedMember(from);
      return true;
    }
    if (previousIndex > core.commitIndex && !this.#logMatches(previousIndex, previousTerm)) {
      const { features } = core;
      const lastIndex = this.#matchHint(message);
      core.send(from, { kind: 'appendEntriesResult', term, rejected: previousIndex, lastIndex, features });
    } else if (entries.length > 0) {
      core.emit({ kind: 'readMembers', from });
    }
    return false;
  }

  onReadProbe(from: PeerSender, { term, number }: ReadProbe): void {
    const core = this.#core;
    if (!core.mayBeMember(from)) {
      // Probe 0 only asks whether this node is alive. Other probes confirm reads, and only members may do that.
      const { features, storedIndex: lastIndex } = core;
      if (number === 0 && term >= core.term)
        core.send(from, { kind: 'readProbeResult', term, number, lastIndex, features });
      return;
    }
    if (term >= core.term && !this.#tryFollow(from, term)) return;
    if (number === 0 && term === core.term) {
      this.reportedCommit = undefined;
      this.#respondToSnapshots(from);
    }
    const { features, storedIndex } = core;
    core.send(from, { kind: 'readProbeResult', term: core.term, number, lastIndex: storedIndex, features });
  }

  /** Sends the responses that a leader in the snapshot state may be waiting for (design rules, "Responses to snapshots"). */
  #respondToSnapshots(leader: RaftPeer): void {
    const { storedIndex, log } = this.#core;
    if (this.#acknowledgedSnapshot !== undefined) this.#sendResult(leader, 0, Math.min(storedIndex, this.#matchIndex));
    const offer = this.#ignoredOffer;
    if (offer === undefined || this.#installingSnapshot !== undefined || this.#isReceivingFrom(leader)) return;
    this.#ignoredOffer = undefined;
    if (!this.#hasLastEntryOf(offer)) this.#sendResult(leader, offer.lastIndex, log.lastIndex);
  }

  /** Commits and acknowledges entries, after more of the log has become durable. */
  onStored(): void {
    const core = this.#core;
    this.#advanceCommit();
    const isComplete = this.#unacknowledged.some(index => index <= core.storedIndex);
    if (!isComplete || core.leader === undefined) return;
    // One response acknowledges all messages that are now durable, so there are never more responses than messages.
    this.#unacknowledged = this.#unacknowledged.filter(index => index > core.storedIndex);
    this.#sendResult(core.leader, 0, Math.min(core.storedIndex, this.#matchIndex));
  }

  storeFailed(): void {
    this.#matchIndex = Math.min(this.#matchIndex, this.#core.storedIndex);
    this.#unacknowledged = [];
  }

  snapshotOffered(from: PeerSender, message: InstallSnapshot): void {
    const core = this.#core;
    if (message.term < core.term) {
      this.#rejectOldLeader(from, message.lastIndex);
      return;
    }
    if (!core.mayBeMember(from)) {
      if (!core.configurations.canPrecede(message.configuration)) {
        core.emit({ kind: 'readMembers', from });
        return;
      }
      core.addVerifiedMember(from);
    }
    if (!this.#tryFollow(from, message.term)) return;
    if (this.#installingSnapshot !== undefined) {
      this.#ignoredOffer = message;
      return;
    }
    this.#ignoredOffer = undefined;
    if (this.#acknowledgeIfKnown(from, message)) return;
    if (core.storeFailed) {
      this.#sendResult(from, message.lastIndex, core.log.lastIndex);
      return;
    }
    // Ignore a repeated offer only if it comes from the current sender. The previous leader may have died mid-transfer,
    // and ignoring the new leader's offer would make this node wait for a retry.
    if (this.#isReceivingFrom(from)) {
      this.#ignoredOffer = message;
      return;
    }
    this.#incomingSnapshot = { from, index: message.lastIndex, progressMs: core.nowMs };
    core.emit({ kind: 'receiveSnapshot', from, message });
  }

  /** Whether a snapshot from this peer is being received, and has not stalled for an election timeout. */
  #isReceivingFrom(peer: RaftPeer): boolean {
    const { nowMs, settings } = this.#core;
    const transfer = this.#incomingSnapshot;
    return transfer?.from.id === peer.id && nowMs - transfer.progressMs < settings.electionTimeoutMs;
  }

  snapshotProgress(from: RaftPeer): void {
    const core = this.#core;
    if (this.#incomingSnapshot?.from.id !== from.id) return;
    this.#incomingSnapshot.progressMs = core.nowMs;
    // A C leader's heartbeats wait behind its snapshot on the same connection, so the snapshot's data counts as a heartbeat.
    if (core.leader?.id === from.id) this.#election.restartTimer();
  }

  snapshotSyncing(from: RaftPeer): void {
    if (this.#incomingSnapshot?.from.id === from.id) this.#incomingSnapshot.progressMs = Infinity;
  }

  snapshotNotReceived(from: RaftPeer, message: InstallSnapshot): void {
    this.#incomingSnapshot = undefined;
    const core = this.#core;
    if (core.leader?.id === from.id && core.term === message.term) {
      if (this.#ignoredOffer?.lastIndex === message.lastIndex) this.#ignoredOffer = undefined;
      this.#sendResult(from, message.lastIndex, core.log.lastIndex);
    }
  }

  snapshotReceived(from: RaftPeer, message: InstallSnapshot): void {
    const core = this.#core;
    this.#incomingSnapshot = undefined;
    const isWanted =
      core.role === 'follower' && this.#installingSnapshot === undefined && !this.#hasLastEntryOf(message);
    // Discard the snapshot if it is not needed, or if log writes are failing: installing it would replace the log.
    if (!isWanted || core.storeFailed) {
      core.emit({ kind: 'discardSnapshot', from, message });
      if (isWanted) return this.snapshotNotReceived(from, message);
      if (core.leader?.id !== from.id || this.#acknowledgeIfKnown(from, message)) return;
      // Unless the leader has offered another since, it waits for a response to this snapshot.
      if (core.term === message.term) this.#ignoredOffer ??= message;
      return;
    }
    this.#installingSnapshot = {
      index: message.lastIndex,
      term: message.lastTerm,
      configuration: message.configuration,
      configurationIndex: message.configurationIndex,
    };
    this.#election.isInstalling = true;
    core.installSnapshot(this.#installingSnapshot);
  }

  snapshotInstalled(): void {
    const core = this.#core;
    const snapshot = this.#installingSnapshot;
    if (snapshot === undefined) return;
    this.#installingSnapshot = undefined;
    this.#election.isInstalling = false;
    this.#election.restartTimer();
    core.snapshotInstalled(snapshot);
    // The snapshot holds committed entries only, and those are the same on every member.
    this.#matchIndex = Math.max(this.#matchIndex, snapshot.index);
    this.#unacknowledged = [];
    this.#acknowledgedSnapshot = snapshot.index;
    if (core.leader !== undefined) this.#sendResult(core.leader, 0, snapshot.index);
  }

  /** Follows the sender as the leader of `term`. Reports a violation and returns false if the term has another. */
  #tryFollow(from: RaftPeer, term: Term): boolean {
    const core = this.#core;
    if (term === core.term && core.role === 'leader') {
      this.#reportViolation(from, `it claims to be the leader in term ${term}, but this node is the leader`);
      return false;
    }
    if (term === core.term && core.leader !== undefined && core.leader.id !== from.id) {
      this.#reportViolation(
        from,
        `it claims to be the leader in term ${term}, but node ${core.leader.id} is the leader`,
      );
      return false;
    }
    if (term > core.term || core.role !== 'follower') this.#transitions.becomeFollower(term, from);
    core.setLeader(from);
    this.#election.heardFromLeader(from);
    return true;
  }

  #logMatches(index: LogIndex, term: Term): boolean {
    const { log, commitIndex } = this.#core;
    if (index > log.lastIndex) return false;
    // Entries that are no longer in the log were committed, so they match, unless a restored leader has written them anew.
    if (index < log.firstIndex && index <= commitIndex) return term <= log.lastTerm;
    return log.termAt(index) === term;
  }

  /** Appends the new entries of a message. Returns whether there were any; undefined if the message was rejected. */
  #appendNew(from: RaftPeer, { previousIndex, entries }: AppendEntries): boolean | undefined {
    const core = this.#core;
    const { log } = core;
    let index = previousIndex + 1;
    let position = 0;
    // Skip the entries that this node has.
    while (position < entries.length && this.#logMatches(index, entries[position]!.term)) {
      position++;
      index++;
    }
    if (position === entries.length) return false;
    if (index <= core.commitIndex) {
      this.#reportConflict(from, index, entries[position]!.term);
      return undefined;
    }
    const fresh = position === 0 ? entries : entries.slice(position);
    const configurations = this.#decodeConfigurations(from, index, fresh);
    if (configurations === undefined || core.storeFailed) return undefined;
    if (index <= log.lastIndex) core.truncate(index);
    core.append(fresh);
    for (const { at, configuration } of configurations) core.useConfiguration(at, configuration);
    return true;
  }

  #decodeConfigurations(
    from: RaftPeer,
    firstIndex: LogIndex,
    entries: readonly RaftEntry[],
  ): { readonly at: LogIndex; readonly configuration: Configuration }[] | undefined {
    const found: { at: LogIndex; configuration: Configuration }[] = [];
    for (const [position, { type, data }] of entries.entries()) {
      if (type !== 'change') continue;
      const at = firstIndex + position;
      let configuration: Configuration;
      try {
        configuration = decodeConfiguration(data);
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error;
        this.#reportViolation(from, `its entry ${at} is not a valid configuration: ${error.message}`);
        return undefined;
      }
      if (voters(configuration).length === 0) {
        this.#reportViolation(from, `its entry ${at} leaves the cluster without a voter`);
        return undefined;
      }
      found.push({ at, configuration });
    }
    return found;
  }

  #advanceCommit(): void {
    const core = this.#core;
    if (this.#installingSnapshot !== undefined) return;
    const index = Math.min(this.#leaderCommit, this.#matchIndex, core.storedIndex);
    if (index > core.commitIndex) core.commit(index);
    if (index > 0 && index === this.#leaderCommit) core.witness.markCaughtUp();
  }

  /** Returns whether this node has the last entry of the snapshot already. */
  #hasLastEntryOf({ lastIndex, lastTerm }: InstallSnapshot): boolean {
    const { commitIndex, log } = this.#core;
    return lastIndex <= commitIndex || log.termAt(lastIndex) === lastTerm;
  }

  /** If the log has the snapshot's last entry, acknowledges the snapshot once that entry is durable, and returns true. */
  #acknowledgeIfKnown(from: RaftPeer, message: InstallSnapshot): boolean {
    const core = this.#core;
    if (!this.#hasLastEntryOf(message)) return false;
    this.#matchIndex = Math.max(this.#matchIndex, message.lastIndex);
    this.#acknowledgedSnapshot = message.lastIndex;
    if (core.storedIndex >= message.lastIndex) this.#sendResult(from, 0, message.lastIndex);
    else this.#unacknowledged.push(message.lastIndex);
    return true;
  }

  #sendResult(to: RaftPeer, rejected: LogIndex, lastIndex: LogIndex): void {
    const { term, features } = this.#core;
    this.#core.send(to, { kind: 'appendEntriesResult', term, rejected, lastIndex, features });
  }

  #reportConflict(leader: RaftPeer, index: LogIndex, term: Term): void {
    this.#core.conflict = { leader, index };
    const reason = `its entry ${index} has term ${term}, which differs from the committed entry${OLDER_COPY_ADVICE}`;
    this.#reportViolation(leader, reason);
  }

  #reportViolation(from: RaftPeer, reason: string): void {
    this.#core.emit({ kind: 'violation', peer: from.id, reason });
  }
}
