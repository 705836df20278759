/** The interfaces through which the archiver uses its node and the host. */

import type { Clock, Logger, ObjectStore, Random, Threads } from '../../base/host/types.ts';
import type { Log } from '../../core/log/index.ts';
import type { LogIndex, ServerId, Term } from '../../core/raft/index.ts';

/** The node's databases as of log entry `index`. That state stays readable until `release` is called. */
export interface PinnedDatabases {
  readonly index: LogIndex;
  pieces(): Iterable<Uint8Array>;
  release(): void;
}

/** The cluster and the log entry from which a member's data was restored. */
export interface RestoredFrom {
  readonly cluster: string;
  readonly entry: LogIndex;
  /** The timeline of `entry`. Undefined after a restore by version 0.3.0, which restarts log indexes at 1. */
  readonly timeline?: number | undefined;
}

/** The term of the snapshot with which a restored cluster begins. */
export const RESTORED_TERM: Term = 1;

/** What a member reports about its archive configuration and its cluster identity. */
export interface MemberArchiveInfo {
  readonly id: ServerId;
  readonly address: string;
  readonly hasResponded: boolean;
  /** Whether the member receives the log, has an archive configured, and can write to it. */
  readonly canArchive: boolean;
  /** The member's retention period. Undefined if it has no archive, or has not responded. */
  readonly days?: number | undefined;
  readonly clusterId: string | undefined;
  /** The ID under which the member archives a cluster that has no identity yet. */
  readonly provisionalId: string | undefined;
  readonly restoredFrom: RestoredFrom | undefined;
}

export interface ArchivedNode {
  readonly id: ServerId;
  readonly clusterId: string | undefined;
  /** See `MemberArchiveInfo.provisionalId`. The ID survives a restart once `saveProvisionalId` has resolved. */
  readonly provisionalId: string | undefined;
  saveProvisionalId(id: string): Promise<void>;
  readonly restoredFrom: RestoredFrom | undefined;
  readonly term: Term;
  readonly leaderId: ServerId | undefined;
  /** Whether this node believes that it is the leader, and has applied all entries committed in earlier terms. */
  readonly isLeading: boolean;
  /** Resolves with true if a majority confirms this node's leadership after the call. */
  confirmLeadership(): Promise<boolean>;
  /** Whether this node is the leader and could leave archive verification to another voter. */
  readonly canDelegateVerification: boolean;
  /** The addresses of all members in the committed configuration. */
  readonly addresses: readonly string[];
  /** Queries all members, including this node. */
  queryMembers(): Promise<readonly MemberArchiveInfo[]>;
  /** The last entry that this node has committed and applied. */
  readonly appliedIndex: LogIndex;
  /** The log index of the newest erasure, or 0. */
  readonly erasedIndex: LogIndex;
  readonly log: Pick<Log, 'firstIndex' | 'lastIndex' | 'snapshot' | 'readEntries' | 'openSnapshot' | 'bytesAfter'>;
  termAt(index: LogIndex): Term | undefined;
  /** Requests a snapshot at this index or later. */
  requestSnapshot(index: LogIndex): void;
  /** Returns undefined while a large transaction is incomplete, or if the node has no data yet. */
  pinDatabases(): PinnedDatabases | undefined;
}

export interface ArchiverOptions {
  readonly objects: ObjectStore;
  readonly node: ArchivedNode;
  readonly clock: Clock;
  readonly random: Random;
  readonly threads: Threads;
  readonly logger: Logger;
  /** Measures the free space of the disk that holds the log, if the host can. */
  readonly freeBytes?: (() => Promise<number>) | undefined;
  /** The cluster secrets that encrypt the archive's key. Without any, the archive is not encrypted. */
  readonly secrets: () => readonly Uint8Array[];
  /** This node's retention period, in days. The longest among the members applies. */
  readonly days: number;
}
export const MINUTE_MS = 60_000;
export const HOUR_MS: number = 60 * MINUTE_MS;
export const DAY_MS: number = 24 * HOUR_MS;

export function randomBytes(random: Random, size: number): Uint8Array {
  const bytes = new Uint8Array(size);
  random.fill(bytes);
  return bytes;
}
