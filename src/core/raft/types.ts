/**
 * The inputs and outputs of the consensus core.
 *
 * The core is a pure, synchronous state machine. The host calls `step(input, nowMs)` with a freshly read monotonic
 * clock and carries out the outputs in their order. Disk and network work takes time: its result comes back later as
 * another input. The core relies on these guarantees of the host:
 *
 * 1. The host carries out and answers log writes (`append`, `truncate`, `installSnapshot`) in the order of the outputs.
 *    The same holds for `storeTerm`s, but log writes and `storeTerm`s need not wait for each other. The host may write
 *    the entries of several `append`s together and answer them with one `stored`. The host delays no other output
 *    because of a write: the core itself holds back outputs that must not be sent before a write is durable.
 * 2. The host sends each `send` at once, in order per peer. Messages may be lost, repeated or delayed, never altered.
 * 3. A `tick` comes every heartbeat interval, after the host has read its sockets (design rules, "Late ticks").
 * 4. If a `storeTerm`, `truncate` or `installSnapshot` fails and leaves the disk in an unknown state, the node stops.
 * 5. A restarted node creates a new core from what is on its disk.
 */

import type { Configuration, ServerRole } from './configuration.ts';
import type { RaftEntry, LogIndex, ServerId, Term } from './entry.ts';
import type { InstallSnapshot, RaftMessage } from './messages.ts';

export type { RaftEntry, RaftEntryType, LogIndex, ServerId, Term } from './entry.ts';

/** Another member: its id, and the address from its CONNECT message or from the configuration. */
export interface RaftPeer {
  readonly id: ServerId;
  readonly address: string;
}

export interface PeerSender extends RaftPeer {
  /** Whether the cluster identity in the peer's CONNECT is that of this node. Undefined if the peer sent none. */
  readonly isSameCluster?: boolean;
}

/** Describes a snapshot: it covers all entries up to `index`, and the configuration that was committed there. */
export interface SnapshotInfo {
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
  readonly configurationIndex: LogIndex;
}

/**
 * An `impaired` disk stores the log, but its node should not lead if another can. An `unwritable` one hangs, fails or is full
 * (design rules, "Slow disks").
 */
export type DiskState = 'healthy' | 'impaired' | 'unwritable';

/** What a member reports about its disk. */
export interface DiskReport {
  readonly state: DiskState;
  /** The duration of a recent durable write, at least 1; undefined if it is unknown. */
  readonly latencyMs: number | undefined;
  /** The space for new entries (design rules, "Full disks"); undefined or infinite if it is unknown. */
  readonly spareBytes?: number | undefined;
  /** Whether the member is short of space, and has nothing left to free. */
  readonly isExhausted?: boolean;
}

export type RaftRole = 'follower' | 'candidate' | 'leader';

/** Why the core refused or abandoned a request (codes of C raft: raft and disk spec section 7). */
export type RaftErrorCode =
  | 'notLeader'
  | 'leadershipLost'
  | 'cannotChange' // another membership change is in progress
  | 'duplicateId'
  | 'duplicateAddress'
  | 'badId'
  | 'badRole'
  | 'notFound'
  | 'noConnection' // the server did not take over the leadership, or did not catch up, in time
  | 'notClosed' // the witness did not close the configuration
  | 'noQuorum' // too few of the voters that would remain have responded
  | 'lastVoter'; // the change would leave the cluster without a voter

/** A membership change, one server at a time (Raft dissertation, section 4.1). */
export type MembershipChange =
  | { readonly kind: 'add'; readonly id: ServerId; readonly address: string }
  | { readonly kind: 'assign'; readonly id: ServerId; readonly role: ServerRole }
  | { readonly kind: 'remove'; readonly id: ServerId };

/** The witness's decision for a two-voter configuration: the id of the voter that continues alone, or 'closed' if neither may. */
export type WitnessDecision = ServerId | 'closed';

/** The id that the host assigns to a request. The core echoes it in the response. */
export type RequestId = number;

export type RaftInput =
  /** Must be the first input; starts the timers. With `isHeld`, a sole voter does not become leader until `release`. */
  | { readonly kind: 'start'; readonly isHeld?: boolean }
  /** Lifts `isHeld`, because the host has found no sign that this node's directory is an old copy. */
  | { readonly kind: 'release' }
  /** Makes this node the only member of a new cluster. Its log must be empty or hold only an installed snapshot. */
  | { readonly kind: 'found'; readonly snapshot?: SnapshotInfo }
  /** Sent every heartbeat interval. Timeouts take effect at the next tick: the only other timers are `hurry` and `announce`. */
  | { readonly kind: 'tick' }
  /** A message from a peer, identified by its CONNECT. InstallSnapshot arrives as `snapshotOffered` instead. */
  | { readonly kind: 'received'; readonly from: PeerSender; readonly message: Exclude<RaftMessage, InstallSnapshot> }
  /** The response to `readMembers`. */
  | { readonly kind: 'membersRead'; readonly from: RaftPeer; readonly servers: readonly RaftPeer[] }
  /** The host has detected that the leader's process is down. Ignored with leases, which rely on the election timeout. */
  | { readonly kind: 'leaderGone'; readonly leader: ServerId }
  /** Starts a pre-vote before the election timeout. Ignored if this node knows a leader, or has just granted a vote. */
  | { readonly kind: 'campaign' }
  /** The connection to a peer broke or could not be opened: messages that were sent to it may be lost. */
  | { readonly kind: 'unreachable'; readonly peer: ServerId }

  /** Appends entries. Ignored (no outputs, unchanged last index) unless `canPropose`. */
  | { readonly kind: 'propose'; readonly entries: readonly ProposedEntry[] }
  | { readonly kind: 'change'; readonly request: RequestId; readonly change: MembershipChange }
  /** Succeeds if `change`, which takes a member's vote, is allowed, and a majority of the remaining voters responds. */
  | { readonly kind: 'checkRemainingQuorum'; readonly request: RequestId; readonly change: MembershipChange }
  /** Transfers leadership to `target`, or to the most up-to-date voter if it is 0. The host must drain first (design rules, "Drain"). */
  | {
      readonly kind: 'transfer';
      readonly request: RequestId;
      readonly target: ServerId;
      readonly reason?: StepDownReason;
    }
  /**
   * Makes the standby `target` the only voter in place of this node. Ignored (no outputs) unless this node leads as the only voter,
   * and `target` is a dqlite-node member with the whole log. The host must drain first.
   */
  | { readonly kind: 'transferVote'; readonly target: ServerId }
  /** Ends this leadership at once, without waiting for any write. A sole voter ignores it. */
  | { readonly kind: 'resign'; readonly reason?: StepDownReason }
  /** Asks for proof that this node still leads, for reads that were already executed. */
  | { readonly kind: 'read'; readonly request: RequestId }
  /** Sent every `PROBE_ALL_AFTER_MS` while a `read` is unanswered, so that the core can probe more voters. */
  | { readonly kind: 'hurry' }

  /**
   * Binds this node to the two-voter configuration at `index` (see `witness.ts`), at the request of the leader of `term`.
   * That leader binds its follower only while its `witness.mayArm` is true. On success, `witness.index` equals `index` and
   * the host persists it.
   */
  | { readonly kind: 'bind'; readonly index: LogIndex; readonly term: Term }
  /** Both voters are durably bound to the configuration at `index`. */
  | { readonly kind: 'arm'; readonly index: LogIndex }
  /** The other voter of a two-voter cluster seems to be down. This input may be a false alarm and may be repeated. */
  | { readonly kind: 'peerLost' }
  /** The witness store shows the configuration at `index` as armed, with its decision, if any. May arrive at any time. */
  | { readonly kind: 'witnessAnswered'; readonly index: LogIndex; readonly decision: WitnessDecision | undefined }
  /** The cluster has a witness, so a configuration may be armed although this node is not bound to it. */
  | { readonly kind: 'witnessUsed' }
  /** Answers 'close' on an unbound node: the configuration was never armed, as the peer is unbound too or this process appended it. */
  | { readonly kind: 'notArmed' }
  /** The host is about to close the latest configuration without a 'close' request, in order to renew it. */
  | { readonly kind: 'willClose' }
  /** The witness store did not confirm a 'close' request, but may still execute it. */
  | { readonly kind: 'closeFailed' }
  /** Appends the latest configuration again, which gives it a new key in the witness. Answered by `finished`. */
  | { readonly kind: 'renew'; readonly request: RequestId }

  /** Sets whether this node asks its leader to announce each commit immediately. Needed when clients read its local replica. */
  | { readonly kind: 'wantCommits'; readonly isWanted: boolean }
  /**
   * Sent up to about 1 ms after the entry at `index` commits, if `hasUnannouncedCommit` is true. The leader sends an empty
   * AppendEntries to each follower that wants commit announcements and has received no message since.
   */
  | { readonly kind: 'announce'; readonly index: LogIndex }

  /** The oldest unanswered `storeTerm` is durable. */
  | { readonly kind: 'termStored' }
  /** All entries up to this index are durable on this node. */
  | { readonly kind: 'stored'; readonly index: LogIndex }
  /** Writing the entries after the last `stored` failed. They may nevertheless be in the log after a restart. */
  | { readonly kind: 'storeFailed' }
  /** Writing works again after `storeFailed`. */
  | { readonly kind: 'storeRecovered' }
  | { readonly kind: 'diskChanged'; readonly disk: DiskReport }
  /** The oldest unanswered `truncate` is durable. */
  | { readonly kind: 'truncated' }

  /** The committed barrier at `index` records that a leader made a voter a spare, because it had lost entries. */
  | { readonly kind: 'demoted'; readonly server: ServerId; readonly index: LogIndex }

  /** Answers `readEntries`. `entries` is empty if they could not be read or are no longer on disk. */
  | {
      readonly kind: 'entriesRead';
      readonly peer: ServerId;
      readonly firstIndex: LogIndex;
      readonly entries: readonly RaftEntry[];
    }

  /** The entry at this index was just applied and made a database smaller. Not sent for this node's own proposals. */
  | { readonly kind: 'shrunk'; readonly index: LogIndex }
  /** Answers `probeShrinking`. `canShrink` is undefined if the member did not respond. */
  | {
      readonly kind: 'shrinkingProbed';
      readonly peer: ServerId;
      readonly probe: number;
      readonly canShrink: boolean | undefined;
    }
  /** This node has taken a snapshot; `firstIndex` is the oldest entry that is still on disk. */
  | { readonly kind: 'snapshotTaken'; readonly snapshot: SnapshotInfo; readonly firstIndex: LogIndex }
  /** Answers `sendSnapshot`: all of the snapshot was sent. The member has not acknowledged it yet. */
  | { readonly kind: 'snapshotSent'; readonly peer: ServerId }
  /** Answers `sendSnapshot`: sending failed. */
  | { readonly kind: 'snapshotNotSent'; readonly peer: ServerId }
  /** The header of an InstallSnapshot has arrived; its data follows. Answered by `receiveSnapshot`, or not at all. */
  | { readonly kind: 'snapshotOffered'; readonly from: PeerSender; readonly message: InstallSnapshot }
  /** More snapshot data has arrived, which shows that the leader is alive. May be sent at any rate. */
  | { readonly kind: 'snapshotProgress'; readonly from: RaftPeer }
  /** All data has arrived, and the host is making it durable. `snapshotReceived` or `snapshotNotReceived` follows. */
  | { readonly kind: 'snapshotSyncing'; readonly from: RaftPeer }
  /** The whole snapshot has been received into a file. Answered by `installSnapshot` or `discardSnapshot`. */
  | { readonly kind: 'snapshotReceived'; readonly from: RaftPeer; readonly message: InstallSnapshot }
  /** The connection ended, the data is not a valid snapshot, or it could not be stored. */
  | { readonly kind: 'snapshotNotReceived'; readonly from: RaftPeer; readonly message: InstallSnapshot }
  /** Answers `installSnapshot`. The log on disk is now empty and continues after the snapshot. */
  | { readonly kind: 'snapshotInstalled' };

export interface ProposedEntry {
  readonly type: 'command' | 'barrier';
  readonly data: Uint8Array;
  /** The entry makes a database smaller. */
  readonly shrinks?: boolean;
}

export type RaftOutput =
  /** Make term and vote durable, then answer `termStored`. */
  | { readonly kind: 'storeTerm'; readonly term: Term; readonly votedFor: ServerId | undefined }
  /** Write these entries to the log, the first at `firstIndex`; answer `stored` or `storeFailed`. */
  | { readonly kind: 'append'; readonly firstIndex: LogIndex; readonly entries: readonly RaftEntry[] }
  /**
   * Remove the entries from `firstIndex` on, including those that still wait to be written; answer `truncated`. None of
   * them was committed. The next `append` starts at `firstIndex`.
   */
  | { readonly kind: 'truncate'; readonly firstIndex: LogIndex }
  /** Apply all entries up to this index. Get their data from `log.entryAt`, or from the disk if the core has evicted it. */
  | { readonly kind: 'commit'; readonly index: LogIndex }
  | { readonly kind: 'send'; readonly to: RaftPeer; readonly message: Exclude<RaftMessage, InstallSnapshot> }
  /**
   * Ask this peer, which this node's log does not list, for the members of its cluster. Answer `membersRead`, or nothing if
   * the peer does not reply: the core asks again when the peer sends its next message.
   */
  | { readonly kind: 'readMembers'; readonly from: RaftPeer }
  /** Find out, on a new connection, whether this C member can shrink databases. Always answer `shrinkingProbed`. */
  | { readonly kind: 'probeShrinking'; readonly peer: RaftPeer; readonly probe: number }
  /** Read entries for a peer: at least one, then as many as fit in `maxBytes` of data. Answer `entriesRead`. */
  | {
      readonly kind: 'readEntries';
      readonly peer: ServerId;
      readonly firstIndex: LogIndex;
      readonly lastIndex: LogIndex;
      readonly maxBytes: number;
    }
  /** Take a snapshot that covers this entry, as soon as the entry is applied. The core repeats this output until there is one. */
  | { readonly kind: 'takeSnapshot'; readonly index: LogIndex }
  /** Send the newest snapshot, described by `message`; answer `snapshotSent` or `snapshotNotSent`. */
  | { readonly kind: 'sendSnapshot'; readonly to: RaftPeer; readonly message: InstallSnapshot }

  /** Store the data of the offered snapshot; answer `snapshotReceived` or `snapshotNotReceived`. */
  | { readonly kind: 'receiveSnapshot'; readonly from: RaftPeer; readonly message: InstallSnapshot }
  /** Delete the received snapshot: this node does not need it, or cannot install it now. */
  | { readonly kind: 'discardSnapshot'; readonly from: RaftPeer; readonly message: InstallSnapshot }
  /**
   * Replace this node's state by the received snapshot: make it durable, empty the log so that it continues at
   * `index` + 1, and replace the databases; then answer `snapshotInstalled`. Apply no entries until then. Stop the node
   * if this fails.
   */
  | { readonly kind: 'installSnapshot'; readonly snapshot: SnapshotInfo }

  /**
   * For 'arm', create the arming record of the configuration at `index`. Otherwise create its decision record: this node's
   * id for 'claim', 'closed' for 'close'. Then read both records and answer `witnessAnswered`. Report a failure only for
   * 'close', with `closeFailed`.
   */
  | { readonly kind: 'witnessRequest'; readonly action: 'arm' | 'claim' | 'close'; readonly index: LogIndex }

  /**
   * When the role is 'leader', the next `append` starts with this leadership's barrier. `reason` is set if this node was the
   * leader.
   */
  | { readonly kind: 'roleChanged'; readonly role: RaftRole; readonly term: Term; readonly reason?: StepDownReason }
  /** The leader that this node follows, or this node itself; undefined if none is known. */
  | { readonly kind: 'leaderChanged'; readonly leader: RaftPeer | undefined }
  | { readonly kind: 'configurationChanged'; readonly configuration: Configuration }
  /** Answers `change` or `transfer`. */
  | { readonly kind: 'finished'; readonly request: RequestId; readonly error: RaftErrorCode | undefined }
  /** Answers `read`. `confirmed`: this node was the leader at some time after the request. */
  | { readonly kind: 'readFinished'; readonly request: RequestId; readonly confirmed: boolean }
  /** On a leader: a voter is missing entries that it had acknowledged. The leader demotes it to a spare, and later promotes it. */
  | { readonly kind: 'lostEntries'; readonly peer: ServerId }
  /** A peer sent a message that breaks the protocol. The core ignored it; log a warning. */
  | { readonly kind: 'violation'; readonly peer: ServerId; readonly reason: string };

/** Why a leader has lost its role (design rules, "Stepping down"). For the inputs `transfer` and `resign`, the default is `requested`. */
export type StepDownReason =
  | 'higher-term'
  | 'no-quorum'
  | 'demoted'
  | 'witness-claimed'
  | 'failed-append'
  | 'blocked-majority'
  | 'unwritable-voters'
  | 'hung-disk'
  | 'faulty-disk'
  | 'full-disk'
  | 'slow-disk'
  | 'failed-transfer'
  | 'starved'
  | 'starved-without-quorum'
  | 'requested'
  | 'handover'
  | 'application-moved';
