/** What the engine needs from the replica that it belongs to, and the callbacks that report outcomes. */

import type { ReadEvidence } from '../../protocol/wire/index.ts';
import type { SpaceDemand } from '../pages/index.ts';
import type { SqlError } from '../sqlite/index.ts';

/** Called with an error, or with undefined on success. Callbacks that run together can share one clock read, `nowMs`. */
export type DoneCallback = (error: SqlError | undefined, nowMs?: number) => void;

export type LeadershipCallback = (isLeader: boolean, nowMs?: number) => void;

export interface ProposedCommand {
  readonly data: Uint8Array;
  /** Whether the command shrinks or deletes a database. */
  readonly shrinks: boolean;
}

/**
 * A feature that C dqlite may not support: a command that shrinks a database (design rules, "Shrinking databases"), a
 * part of a transaction ("Large transactions"), or a fork ("Forks").
 */
export type IncompatibilityKind = 'shrink' | 'part' | 'fork';

/** The replica that the engine belongs to. */
export interface Replicator {
  readonly canPropose: boolean;
  /** Appends commands to the log of the leader. Returns the index of the first. */
  propose(commands: readonly ProposedCommand[]): number;
  /** Returns the error message if the voters' disks have no space for a transaction. Missing if there is no log. */
  spaceRejection?(demand: SpaceDemand): string | undefined;
  /** Whether a lease proves that this node is the leader. */
  hasLease(): boolean;
  /** Whether the evidence proves that no later leader existed when it was given. Missing if there are no other nodes. */
  acceptsEvidence?(evidence: ReadEvidence): boolean;
  /** Reports, possibly synchronously, whether this node was the leader at some point after the call. */
  confirmLeadership(confirmed: LeadershipCallback): void;
  /**
   * Runs a read of committed data, and may start a leadership check in parallel. The first `confirmLeadership` call during
   * the read uses that check.
   */
  confirmDuring(read: () => void): void;
  /** Stops the node because of this error. */
  fail(error: unknown): void;
}
