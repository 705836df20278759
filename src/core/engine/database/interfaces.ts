/**
 * What a database needs from the modules above it. An interface whose name ends in `Engine` lists the members of `Engine` that one
 * module uses.
 */

import type { Clock } from '../../../base/host/types.ts';
import type { DurationObserver } from '../../../base/lib/observer.ts';
import type { PagePool, PageStore, TableNotice } from '../../pages/index.ts';
import type { SqliteCrashError, Sqlite, SqlError } from '../../sqlite/index.ts';
import type { ChangeHub } from './changes.ts';
import type { EntryBuffers } from './entry-buffers.ts';
import type { RecentSql } from '../text/statement-cache.ts';
import type { EngineOptions } from '../options.ts';
import type { LockBarrier } from './lock-barrier.ts';
import type { PageFetcher } from './page-fetcher.ts';
import type { LongStepPause } from './pause.ts';
import type { RecentWrites } from './recent-writes.ts';
import type { LongReadExecutor } from '../runners/runner-read.ts';
import type { WriteLock } from './write-lock.ts';
import type { DoneCallback } from '../replicator.ts';

/** The members of `Engine` that all of its modules use. */
export interface EngineBase {
  readonly clock: Clock;
  /** The log entry after which the databases had their committed versions. Undefined while a snapshot replaces them. */
  readonly committedIndex: number | undefined;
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

export interface ProposerEngine extends EngineBase {
  readonly isLeading: boolean;
  readonly entryBuffers: EntryBuffers;
  readonly streams: ReadonlySet<VersionHolder>;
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
