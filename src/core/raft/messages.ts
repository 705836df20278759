/**
 * The messages between members, as plain values. `peers/protocol` encodes them (raft and disk spec section 2). They do
 * not name the sender: the connection does.
 */

import type { Configuration } from './configuration.ts';
import type { RaftEntry, LogIndex, ServerId, Term } from './entry.ts';

/** A candidate sends this to every other voter (Raft paper, figure 2). */
export interface RequestVote {
  readonly kind: 'requestVote';
  /** The candidate's term; in a pre-vote the term that it would have after an election. */
  readonly term: Term;
  readonly candidate: ServerId;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /** The current leader asked for this election, so voters must not refuse because they have a leader. */
  readonly disruptLeader: boolean;
  /** Asks whether the voter would grant its vote, without changing any state (Raft dissertation, section 9.6). */
  readonly preVote: boolean;
}

export interface RequestVoteResult {
  readonly kind: 'requestVoteResult';
  /** The voter's term. In a pre-vote response, the higher of the voter's term and the request's term. */
  readonly term: Term;
  readonly granted: boolean;
  /** Whether this answers a pre-vote. Undefined in the 16-byte form, which omits it. */
  readonly preVote: boolean | undefined;
}

/** Replicates log entries, or serves as a heartbeat if `entries` is empty. */
export interface AppendEntries {
  readonly kind: 'appendEntries';
  readonly term: Term;
  /** The index of the entry before `entries`; 0 if there is none. */
  readonly previousIndex: LogIndex;
  readonly previousTerm: Term;
  /** The leader's commit index, which may be higher than the receiver's last index. */
  readonly commitIndex: LogIndex;
  readonly entries: readonly RaftEntry[];
}

export interface AppendEntriesResult {
  readonly kind: 'appendEntriesResult';
  readonly term: Term;
  /** 0 if the message was accepted. Otherwise the rejected message's previous index, or the rejected snapshot's last index. */
  readonly rejected: LogIndex;
  /**
   * If accepted: the last durable index. dqlite-node counts only entries that it has compared with the leader's log; C
   * members do not (raft and disk spec section 6.6). If rejected: the highest index where the logs may still match.
   */
  readonly lastIndex: LogIndex;
  /** The sender's feature word (see `features.ts`). Undefined in the 24-byte form, which only C dqlite 1.11.1 sends. */
  readonly features: bigint | undefined;
}

/**
 * Asks whether the receiver still follows the sender. On the wire it is an AppendEntries with the previous index 2^62 +
 * `number`, which no log has. The receiver rejects that index, so the response shows which probe it belongs to (design
 * rules, "Read probes").
 */
export interface ReadProbe {
  readonly kind: 'readProbe';
  readonly term: Term;
  readonly number: number;
}

export interface ReadProbeResult {
  readonly kind: 'readProbeResult';
  readonly term: Term;
  readonly number: number;
  readonly lastIndex: LogIndex;
  readonly features: bigint | undefined;
}

/** The header of a snapshot. Its data follows on the wire; the host handles that. */
export interface InstallSnapshot {
  readonly kind: 'installSnapshot';
  readonly term: Term;
  /** The last entry that the snapshot covers. */
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /** The configuration that was committed at `lastIndex`, and its index. */
  readonly configurationIndex: LogIndex;
  readonly configuration: Configuration;
}

/** The leader asks a voter to start an election at once (Raft dissertation, section 3.10). There is no response. */
export interface TimeoutNow {
  readonly kind: 'timeoutNow';
  readonly term: Term;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}

export type RaftMessage =
  | RequestVote
  | RequestVoteResult
  | AppendEntries
  | AppendEntriesResult
  | ReadProbe
  | ReadProbeResult
  | InstallSnapshot
  | TimeoutNow;

/** A TimeoutNow with this last index announces that its sender has resigned. It matches no voter's log. */
export const RESIGNATION_INDEX: LogIndex = 0;
