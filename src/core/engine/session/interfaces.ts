/** What a session needs from the engine and from its owner, and what they need from it. */

import type { Epoch } from '../../../protocol/lease/index.ts';
import type { ReadEvidence } from '../../../protocol/wire/index.ts';
import type { PageStore } from '../../pages/index.ts';
import type { MemoryBudget, SqlConnection, SqlError } from '../../sqlite/index.ts';
import type { LongReadExecutor } from '../runners/runner-read.ts';
import type { LongWriteExecutor } from '../runners/write-messages.ts';
import type { StatisticsStore } from '../statistics/store.ts';
import type { SpoolLimits } from '../rows/row-size.ts';
import type { UnreadResponses } from '../memory/unread.ts';
import type { LockOwner } from '../database/write-lock.ts';
import type { EngineBase, StreamEngine, VersionHolder } from '../database/interfaces.ts';
import type { DoneCallback } from '../replicator.ts';

/** The part of a response that its row stream uses. */
export interface StreamResponse {
  readonly meter: { fail(): void };
  /** Calls back, possibly synchronously, when the first rows may be sent. Passing `nowMs` saves a clock read. */
  whenSendable(callback: DoneCallback, nowMs?: number): void;
  /** Ends the request, because the client has all rows or wants no more. */
  end(): void;
}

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
