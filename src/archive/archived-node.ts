/** What archiving needs from its node and from the outside. */

import type { Clock, Logger, Objects, Random, Threads } from '../host/types.ts';
import type { Log } from '../log/index.ts';
import type { Index, ServerId, Term } from '../raft/index.ts';

/** The node's databases at one entry, pinned until `release`. */
export interface PinnedDatabases {
  readonly index: Index;
  pieces(): Iterable<Uint8Array>;
  release(): void;
}

/** The cluster and the entry that a restored cluster got its data from. */
export interface RestoredFrom {
  readonly cluster: string;
  readonly entry: Index;
  /** The timeline of that entry. Undefined after a restore by version 0.3.0, whose clusters number their entries from 1. */
  readonly timeline?: number | undefined;
}

/** What a member reports about itself. */
export interface MemberAnswer {
  readonly id: ServerId;
  readonly address: string;
  /** `unknown`: it did not answer. `other`: C dqlite, which never touches the archive. */
  readonly format: number | 'unknown' | 'other';
  /** Whether it receives the log, has an archive, and can write to it. */
  readonly canArchive: boolean;
  readonly clusterId: string | undefined;
  /** The name under which it archives a cluster that has no identity. */
  readonly provisionalId: string | undefined;
  readonly restoredFrom: RestoredFrom | undefined;
}

export interface ArchivedNode {
  readonly id: ServerId;
  readonly clusterId: string | undefined;
  /** See `MemberAnswer`. It survives a restart once `keepProvisionalId` has resolved. */
  readonly provisionalId: string | undefined;
  keepProvisionalId(id: string): Promise<void>;
  readonly restoredFrom: RestoredFrom | undefined;
  readonly term: Term;
  readonly leaderId: ServerId | undefined;
  /** Whether this node believes that it leads, and has applied everything that was committed before. */
  readonly isLeading: boolean;
  /** Resolves with whether a majority has confirmed this node's leadership since the call. */
  confirmLeadership(): Promise<boolean>;
  /** Whether this node leads and another one could verify the archive. */
  readonly isBusy: boolean;
  /** The addresses of all members in the committed configuration. */
  readonly addresses: readonly string[];
  /** Asks all members, including this one. */
  askMembers(): Promise<readonly MemberAnswer[]>;
  /** The last entry that is committed and applied here. */
  readonly appliedIndex: Index;
  readonly log: Pick<Log, 'firstIndex' | 'lastIndex' | 'snapshot' | 'readEntries' | 'openSnapshot' | 'bytesAfter'>;
  /** Returns the term of an entry, if the node has it. */
  termAt(index: Index): Term | undefined;
  /** Asks for a snapshot of this entry or a later one. */
  wantSnapshot(index: Index): void;
  /** Returns undefined while a large transaction is incomplete, or before there is anything. */
  pin(): PinnedDatabases | undefined;
}

export interface ArchiverOptions {
  readonly objects: Objects;
  readonly node: ArchivedNode;
  readonly clock: Clock;
  readonly random: Random;
  readonly threads: Threads;
  readonly logger: Logger;
  /** The cluster secrets that encrypt the archive's key. Without any, the archive is not encrypted. */
  readonly secrets: () => readonly Uint8Array[];
  /** The retention period. */
  readonly days: number;
}

/** Background reads of a directory share Node's thread pool with the log's writes, so a node runs few at a time. */
export const BACKGROUND_REQUESTS = 8;
export const MINUTE_MS = 60_000;
export const HOUR_MS: number = 60 * MINUTE_MS;
export const DAY_MS: number = 24 * HOUR_MS;
