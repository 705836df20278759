/**
 * Interfaces between the engine's modules, which avoid circular imports. An interface whose name ends in `Engine` lists the
 * members of `Engine` that one module uses.
 */

import type { Clock } from '../../base/host/types.ts';
import type { Epoch } from '../../protocol/lease/index.ts';
import type { ReadEvidence } from '../../protocol/wire/index.ts';
import type { DurationObserver } from '../../base/lib/observer.ts';
import type { PagePool, PageStore, TableNotice, SpaceDemand } from '../pages/index.ts';
import type { MemoryBudget, SqlConnection, SqliteCrashError, Sqlite, SqlError } from '../sqlite/index.ts';
import type { ChangeHub } from './database/changes.ts';
import type { EntryBuffers } from './database/entry-buffers.ts';
import type { RecentSql } from './text/statement-cache.ts';
import type { EngineOptions } from './options.ts';
import type { LockBarrier } from './database/lock-barrier.ts';
import type { PageFetcher } from './database/page-fetcher.ts';
import type { LongStepPause } from './database/pause.ts';
import type { RecentWrites } from './database/recent-writes.ts';
import type { LongReadExecutor } from './runners/runner-read.ts';
import type { LongWriteExecutor } from './runners/write-messages.ts';
import type { StatisticsStore } from './statistics/store.ts';
import type { SpoolLimits } from './rows/row-size.ts';
import type { UnreadResponses } from './memory/unread.ts';
import type { LockOwner, WriteLock } from './database/write-lock.ts';

/** Called with an error, or with undefined on success. Callbacks that run together can share one clock read, `nowMs`. */
export type DoneCallback = (error: SqlError | undefined, nowMs?: number) => void;
export type LeadershipCallback = (isLeader: boolean, nowMs?: number) => void;

// --- Outside the engine -----------------------------------------------------------------------------------------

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

// --- The engine -------------------------------------------------------------------------------------------------

/** The members of `Engine` that all of its modules use. */
export interface EngineBase {
  readonly clock: Clock;
  readonly options: EngineOptions;
  readonly observer: DurationObserver | undefined;
  readonly pause: LongStepPause;
  readonly pool: PagePool;
  /** If undefined, every read of the page file blocks. */
  readonly fetcher: PageFetcher | undefined;
  readonly sqlite: Sqlite;
  /** Runs work that calls into SQLite outside any request. If SQLite crashes, abandons the work and restarts SQLite. */
  guard(work: () => void): void;
  /** Calls back, possibly synchronously, when a response that depends only on committed data may be sent. */
  whenSendable(callback: DoneCallback): void;
  /** Returns why a write is rejected now, or undefined. */
  writeRejection(): SqlError | undefined;
  /** Logs an unexpected error after which the node keeps running. */
  logError(what: string, error: unknown): void;
}

// --- Databases --------------------------------------------------------------------------------------------------

export interface DatabaseEngine<Database> extends EngineBase {
  readonly readRunners: LongReadExecutor | undefined;
  readonly flusher: { flushIfNeeded(committedPages: number): void };
  readonly splitTransactions: Set<SplitDatabase>;
  /** The lock barriers that are raised. */
  readonly lockBarriers: Set<LockBarrier>;
  readonly proposer: { add(database: Database): void; responseWaitedForCommit(): void };
  /** Removes the database if it is empty and not in use any more. */
  dropIfUnused(database: Database): void;
  /** Called when a statement needs the shared connections of a database. */
  databaseUsed(database: Database): void;
}

/** A database with a split transaction whose last part is not committed yet. */
export interface SplitDatabase {
  /** Discards the committed parts, because the last part will never arrive. */
  dropParts(): void;
}

/** A channel to a thread that reads a database directly. */
export interface ReaderPort {
  post(notice: TableNotice): void;
  close(): void;
}

/** The members of a client session that `ReplicatedDatabase` uses. */
export interface DatabaseSession {
  /** Whether the client reads the local replica, which works even while this node is a follower. */
  readonly isLocal: boolean;
  /**
   * Closes the client's dedicated connection, because it may have seen changes that were rolled back, or because its
   * SQLite instance is broken.
   */
  connectionLost(cause: SqlError): void;
  terminate(error: SqlError): void;
  /** Must be called when the permissions of clients have changed. */
  permissionsChanged(): void;
  /** Ends the session if its epoch is ending. */
  epochChanged(): void;
  /** Must be called when a deletion of the database was published, before the write lock is released. */
  databaseDeleted(): void;
}

/** The members of `ReplicatedDatabase` that its write group uses. */
export interface GroupDatabase {
  readonly recentWrites: RecentWrites;
  readonly slowWrites: RecentSql;
  readonly largeWrites: RecentSql;
  readonly batches: { seal(): void };
  readonly store: PageStore;
  readonly lock: WriteLock;
  readonly changes: ChangeHub;
  /** Must be called after the first statement of a group, so that the group is soon committed and proposed. */
  groupBegan(): void;
}

// --- Requests ---------------------------------------------------------------------------------------------------

/** A result or transaction that keeps old versions of pages in memory. */
export interface VersionHolder {
  /** The monotonic time when the read began, or undefined if it must not be canceled now. */
  readonly readStartMs: number | undefined;
  /** The SQLite heap bytes freed by canceling the read, or 0 if it must not be canceled now. */
  readonly heapBytes: number;
  /** Whether a runner is producing the next rows, so that the read does not currently need the main thread. */
  readonly waitsForRunner?: boolean;
  /** Whether it is canceled before any read if old versions exceed their limit. */
  readonly isCanceledFirst?: boolean;
  cancelRead(cause: string): void;
}

export interface StreamEngine {
  readonly clock: Clock;
  readonly pause: LongStepPause;
  /** Downloads and multi-chunk results. They may be canceled if old versions use too much memory. */
  readonly streams: Set<VersionHolder>;
  /** Replaces the crashed SQLite instance. */
  onSqliteCrash(error: SqliteCrashError): void;
}

/** The part of a response that its row stream uses. */
export interface StreamResponse {
  readonly meter: { fail(): void };
  /** Calls back, possibly synchronously, when the first rows may be sent. Passing `nowMs` saves a clock read. */
  whenSendable(callback: DoneCallback, nowMs?: number): void;
  /** Ends the request, because the client has all rows or wants no more. */
  end(): void;
}

// --- Dedicated connections --------------------------------------------------------------------------------------

/** A session, as seen by its requests and by the code that reclaims connections and memory. */
export interface ConnectionHolder extends VersionHolder, LockOwner {
  readonly hasConnection: boolean;
  /** Whether the connection has no client state, so that it can be closed now and reopened later. */
  readonly isDisposable: boolean;
  dispose(): void;
  /** Called when the session's request ends, with or without a response. */
  requestEnded(): void;
}

export interface ConnectionSource {
  readonly holders: ReadonlySet<VersionHolder>;
  /** Opens a connection for one client. Throws SqlError. */
  open(holder: ConnectionHolder, store: PageStore): SqlConnection;
  close(connection: SqlConnection): void;
  /** Closes the connections that hold no client state. */
  disposeIdle(): void;
  /** Must be called when a session ends. */
  holderClosed(holder: ConnectionHolder): void;
}

/** Lets the owner of a session keep DROP TABLE from changing rows in other tables (design rules, "Foreign keys that stay on"). */
export interface DropTableGuard {
  /** Read before each statement, because it can change during a request. */
  readonly isActive: boolean;
  /** The error message of a rejected statement. */
  readonly message: string;
  /** Called after `PRAGMA foreign_keys=OFF`, even if it had no effect. */
  turnedOff(): void;
  /** Called after `PRAGMA foreign_keys=ON`, even if it had no effect. */
  turnedOn(): void;
  /** Called when the session commits a write outside a write group. */
  wrote(): void;
}

export interface SessionEngine extends EngineBase, StreamEngine {
  /** If undefined, every statement runs on this thread. */
  readonly readRunners: LongReadExecutor | undefined;
  /** If undefined, every write runs on this thread. */
  readonly writeRunners: LongWriteExecutor | undefined;
  /** Calls back when this node can run or reject requests: immediately, or after an election or a restart of SQLite. */
  whenReady(ready: () => void): void;

  /** The clients' permissions on each database. */
  readonly permissions: {
    sessionLevelOf(client: string, key: string): number;
    isFrozen(key: string): boolean;
    deniedError(key: string, right: 'write' | 'owner'): SqlError;
  };
  readonly grantSuspension: { beforeDeletion(key: string): void };
  readonly epochs: { fencingError(epoch: Epoch | undefined): SqlError | undefined };
  readonly statistics: StatisticsStore;
  readonly unread: UnreadResponses;
  readonly spoolLimits: SpoolLimits;
  /** Whether no member runs C dqlite, which has no page file. */
  readonly acceptsExtensions: boolean;
  /** The total size of all prepared SQL, in bytes. */
  preparedSqlBytes: number;
  /** The memory used by optimistic transactions, in bytes. */
  optimisticBytes: number;
  /** The memory for the temporary files of `TransactionRecord`. */
  readonly recordBudget: MemoryBudget;
  readonly connections: ConnectionSource;
  readonly heapLimiter: { reclaimIfNeeded(): void };
  readonly proposer: { responseSent(session: object): void };
  /** Whether the evidence in a request replaces the leadership check of `whenSendable`. */
  acceptsEvidence(evidence: ReadEvidence | undefined): boolean;
  /** Runs a read of the committed version. Leadership may be confirmed in parallel. */
  readCommitted(read: () => void): void;
  /** The number of reads outside transactions so far. */
  readCount: number;
  /** Calls back when this node can read its local replica. */
  whenReadable(ready: () => void): void;
}

// --- Background work --------------------------------------------------------------------------------------------

export interface ProposerEngine extends EngineBase {
  readonly isLeading: boolean;
  readonly entryBuffers: EntryBuffers;
  readonly streams: ReadonlySet<VersionHolder>;
}

export interface HeapEngine extends EngineBase {
  readonly streams: ReadonlySet<VersionHolder>;
  readonly connections: ConnectionSource;
}

/** A database whose shared connections can be closed while they are unused. */
export interface ClosableDatabase {
  readonly name: Uint8Array;
  readonly batches: { readonly hasBacklog: boolean };
  readonly store: PageStore;
  readonly lock: WriteLock;
  /** The monotonic time when the last client closed the database. Undefined if it is open or has never been opened. */
  readonly unusedSinceMs: number | undefined;
  /** Closes the shared connections, if no write group is open. They are opened again at first use. */
  closeSharedConnections(): void;
}

export interface MaintenanceEngine extends HeapEngine {
  readonly databases: ReadonlyMap<string, ClosableDatabase>;
  /** Makes a database dormant if it is unused and all its pages are in the page file. */
  makeDormant(database: ClosableDatabase): void;
  /** Creates a new SQLite instance, and switches to it if `mayReplace` returns true. */
  replaceSqlite(mayReplace: () => boolean): void;
}
