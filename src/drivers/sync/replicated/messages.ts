/** The messages between the application and the node's thread. The synchronous driver blocks until each response arrives. */

import type { MessagePort } from 'node:worker_threads';
import type { ChangeEvent } from '../../../client/index.ts';
import type { HeldVersion } from '../../../core/in-process/index.ts';
import type { ClientCounters } from '../../../core/sqlite/index.ts';
import type { RunCounters, RowSet, RawValue } from '../connection.ts';
import type { SharedExpiry } from '../lock-signal.ts';
import type { ShippedPages } from '../../../protocol/wire/index.ts';
import type { WatchOptions } from '../types.ts';
import type { ThreadNodeOptions } from './options.ts';

/** The first slot of the shared `threadStatus` array. The node's thread increments it periodically while it is alive. */
export const HEARTBEAT_SLOT = 0;
/** The id of the handle that is running a statement of a local transaction, or 0. */
export const RUNNING_HANDLE_SLOT = 1;
/** The id of the handle that last finished such a statement. The node's thread resets it to 0. */
export const FINISHED_HANDLE_SLOT = 2;
/** 1 while the thread's node is the leader and the only voter, so that reads need no confirmation. */
export const SOLE_VOTER_SLOT = 3;
export const STATUS_SLOT_COUNT = 4;

/**
 * - `current`: the replica has every write that was acknowledged before the confirmation began.
 * - `lagging`: the replica did not catch up in time.
 * - `unavailable`: there is no mirror, the node is a spare, or the leader runs C dqlite.
 */
export type ReplicaState = 'current' | 'lagging' | 'unavailable';

export interface OpenRequest {
  readonly database: string;
  /** How long a statement waits for a lock. The wait for a leader is always at least 5 s. */
  readonly timeoutMs: number;
  readonly isReadOnly: boolean;
  /** Whether the handle serves the API of the `sqlite3` package, in which case the leader runs all its statements. */
  readonly isAsync?: boolean;
}

export interface BeginResult extends HeldVersion {
  readonly counters: ClientCounters;
}

export interface RowBatch {
  readonly rows: RawValue[][];
  readonly isLast: boolean;
}

export interface FirstRowBatch extends RowBatch {
  readonly cursor: number;
  readonly names: readonly string[];
}

/** The calls on an open database, and their results. */
interface DriverCalls {
  run(sql: string, values: readonly RawValue[]): RunCounters;
  rows(sql: string, values: readonly RawValue[], limit: number): RowSet;
  /** Starts reading rows in batches. Several cursors can be open at once. */
  iterate(sql: string, values: readonly RawValue[]): FirstRowBatch;
  more(cursor: number): RowBatch;
  stop(cursor: number): void;
  script(sql: string): void;
  /** Makes a replica available in this process, so that statements can call user functions. */
  ensureReplica(): void;
  /** Waits until the replica has all commits so far. On failure, the reply reports the replica as behind. */
  refresh(): void;
  /** Waits until the replica has every acknowledged write: only briefly, unless `needsReplica`. Fails without a leader. */
  confirm(needsReplica: boolean): ReplicaState;
  setLockTimeout(timeoutMs: number): void;
  /**
   * Takes the write lock for a transaction in the application's thread. Returns undefined if the transaction is open
   * but the leader must run its statements. If the replica is known to be stalled, the call waits for it only when
   * `needsReplica` is set.
   */
  begin(needsReplica: boolean): BeginResult | undefined;
  /** Commits a transaction that ran in the application's thread. */
  commit(shipped: ShippedPages): void;
  /** Rolls back the transaction. `isFailedCommit` means that COMMIT failed, so the application may still send ROLLBACK. */
  rollBack(counters: ClientCounters, isFailedCommit?: boolean): void;
  /** Blocks other writers and waits until the local replica has caught up. */
  blockWriters(): void;
  unblockWriters(): void;
  /** Acquires a distributed lock. */
  lock(name: string, expiry: SharedExpiry): void;
  unlock(name: string): void;
  /** Returns the database as a SQLite file, without uncommitted changes. */
  file(): Uint8Array;
  /** Starts a change feed, whose events arrive at `port` as `FeedMessage`. The application acknowledges each one. */
  watch(options: WatchOptions, port: MessagePort): void;
  /** Writes the committed database to a new file. */
  export(path: string): void;
  close(): void;
}

export type DriverMethod = keyof DriverCalls;
export type DriverArguments<M extends DriverMethod> = Parameters<DriverCalls[M]>;
export type MethodResult<M extends DriverMethod> = ReturnType<DriverCalls[M]>;

/** Who runs this machine's node. Only with `driver` may the thread start it, or take it over from a process that has exited. */
export type NodeOwner = 'driver' | 'supervisor' | 'embed' | 'development';

export interface ThreadMethods {
  /** Can be repeated after a failure. */
  start(options: ThreadNodeOptions, owner: NodeOwner, threadStatus: Int32Array): Promise<CallReply>;
  hasNode(): boolean;
  /** Opens a database. The reply's value is the `id` to pass to `call`. */
  open(request: OpenRequest): Promise<CallReply>;
  /** The values are separate arguments, because `Rpc` does not transfer a nested `MessagePort`. */
  call(id: number, method: DriverMethod, ...values: readonly unknown[]): Promise<CallReply>;
  /** Like `call`, for a blocking call while `embed`'s client in the application's thread holds the database's write lock. */
  callUnderEmbedLock(id: number, method: DriverMethod, ...values: readonly unknown[]): Promise<CallReply>;
  /**
   * Runs a query on a separate connection, if the leader cannot use `timeZone`. The reply's value is the rows, which are empty for
   * any other leader.
   */
  queryWithoutZone(database: string, timeZone: string, sql: string, values: readonly number[]): Promise<CallReply>;
  /** Sets the application's time zone for the later calls on a database. */
  setTimeZone(id: number, name: string): void;
  /** Gives the application's thread direct read access to a database. */
  share(database: string, port: MessagePort): void;
  /** Signals that the application has finished starting up and returned to its event loop. */
  started(): void;
  /** Signals that the application's exit handlers are about to run. */
  exiting(): void;
  /** Transfers leadership, then stops the node. */
  end(): Promise<CallReply>;
}

export interface ThreadCallbacks {
  /** Prints a notice on the application's thread. A worker's own output would be delayed while that thread is blocked. */
  print(notice: string): void;
}

export interface CallError {
  readonly message: string;
  readonly code: string;
  readonly sqliteCode: number | undefined;
  readonly committed: boolean | 'unknown' | undefined;
  readonly hasNoLeader: boolean;
  readonly clusterChanged?: true;
}

export interface CallReply {
  readonly value: unknown;
  readonly failed: CallError | undefined;
  readonly inTransaction: boolean;
  /** Whether the local replica may be missing the application's writes. If so, reads must go to the leader. */
  readonly isReplicaBehind: boolean;
  /** Whether the leader runs C dqlite. If so, statements cannot run on the local replica. */
  readonly leaderRunsC: boolean;
  readonly mayHaveCommitted?: boolean;
}

export type FeedMessage = { readonly event: ChangeEvent } | { readonly failed: CallError };
