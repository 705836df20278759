/** Settings and limits of the engine. An error caused by a limit names that limit. */

import { MIB } from '../../base/lib/bytes.ts';
import type { SqliteLimits } from '../sqlite/index.ts';

export interface EngineOptions {
  /** How long a write waits for the write lock before it fails with 5 `database is locked`. */
  readonly busyTimeoutMs: number;
  /** How long a client may leave a write transaction idle before it is rolled back; 0: no limit. */
  readonly transactionIdleTimeoutMs: number;
  /**
   * How long one step of a statement may block other clients; 0: no limit. Applies to statements that cannot move to another thread.
   */
  readonly maxStepMs: number;
  /** A read that runs longer than this restarts on another thread; 0: all reads run there. */
  readonly maxFastMs: number;
  /**
   * A write that runs longer than this restarts on another thread; 0: all writes run there. A statement in an interactive
   * transaction gets five times as long, and the whole transaction moves with it.
   */
  readonly maxFastWriteMs: number;
  /**
   * How long a statement may run on another thread; 0: no limit. If this option is not
   * set, `maxStepMs` is used instead when it is 0 or exceeds this option's default.
   */
  readonly maxStatementMs: number;
  /**
   * The maximum size of the rows that one write returns, in bytes. They are buffered until the write commits. If this option is
   * not set, a result of one row may be larger.
   */
  readonly maxSpoolBytes: number;
  /** Whether `maxSpoolBytes` was set, even if to its default. @internal */
  readonly hasExplicitSpoolLimit?: boolean;
  /** The maximum size of a result row, in bytes. */
  readonly maxRowBytes: number;
  /** Writes that grow a database are rejected once all databases together exceed this many bytes; 0: no limit. */
  readonly maxDatabaseBytes: number;
  /** The node's memory budget in bytes, from which cache sizes are derived; 0: 80% of the machine's or container's memory. */
  readonly maxMemoryBytes: number;
  /** The size of the page cache. By default half of `maxMemoryBytes` beyond 512 MiB, and at least 16 MiB. */
  readonly cacheBytes: number;
  /**
   * Up to this total size, databases stay in memory and snapshots are in C dqlite's format. Above it, they are in the
   * page file, and about this many bytes of changed pages stay in memory.
   */
  readonly flushBytes: number;
  /**
   * A transaction that has changed more than this many bytes of pages writes them to the page file. By default 1/64 of
   * `maxMemoryBytes`, between 8 and 16 MiB.
   */
  readonly spillBytes: number;
  /**
   * The number of databases that keep their shared SQLite connections open, with parsed schemas and caches. The connections of
   * the least recently used database are closed first. 0 means 256, but at most one per 4 MiB of `maxMemoryBytes`.
   */
  readonly maxOpenDatabases: number;
  /** Once a database's parsed schema uses this much memory, no more schema objects can be created in it. */
  readonly maxSchemaBytes: number;
  /** The maximum size of unread responses across all connections, in bytes. */
  readonly maxUnreadBytes: number;
  /** The maximum number of prepared statements per connection. */
  readonly maxStatements: number;
  /** The maximum size of the SQL of all prepared statements, in bytes. */
  readonly maxPreparedBytes: number;
  /** When old page versions exceed this many bytes, the oldest reads are canceled. */
  readonly maxOldVersionBytes: number;
  /**
   * While a change feed has a listener on any node, each node retains this many bytes of recent versions, but at most a
   * quarter of `maxOldVersionBytes`.
   */
  readonly changeHistoryBytes: number;
  /** How long those versions are retained, and how long retention continues after the last listener has left. */
  readonly changeHistoryMs: number;
  /**
   * VACUUM is rejected for databases larger than this. By default there is no limit, except 64 MiB while a member runs
   * C dqlite.
   */
  readonly maxVacuumBytes: number;
  /** A sort or journal larger than this spills to the data directory. Same default as `spillBytes`. */
  readonly tempSpillBytes: number;
  /** A larger transaction is split into several log entries, if all members support that. */
  readonly divideBytes: number;
  /** The maximum size of a single-entry transaction. Larger ones require all members to support splitting. */
  readonly maxEntryBytes: number;
  readonly sqlite: SqliteLimits;
}

export const defaultEngineOptions: EngineOptions = {
  busyTimeoutMs: 5000,
  transactionIdleTimeoutMs: 30_000,
  maxStepMs: 2000,
  maxFastMs: 10,
  maxFastWriteMs: 20,
  maxStatementMs: 60_000,
  maxSpoolBytes: 8 * MIB,
  maxRowBytes: 256 * MIB,
  maxDatabaseBytes: 0,
  maxMemoryBytes: 0,
  cacheBytes: 64 * MIB,
  flushBytes: 64 * MIB,
  spillBytes: 16 * MIB,
  maxOpenDatabases: 0,
  maxSchemaBytes: 16 * MIB,
  maxUnreadBytes: 256 * MIB,
  maxStatements: 10_000,
  maxPreparedBytes: 64 * MIB,
  maxOldVersionBytes: 256 * MIB,
  changeHistoryBytes: 64 * MIB,
  changeHistoryMs: 60_000,
  maxVacuumBytes: Infinity,
  tempSpillBytes: 16 * MIB,
  divideBytes: 8 * MIB,
  maxEntryBytes: 64 * MIB,
  sqlite: {
    maxValueBytes: 128 * MIB,
    maxTransactionBytes: Infinity,
    heapBytes: 1024 * MIB,
    tempBytesPerConnection: 256 * MIB,
    tempBytes: 1024 * MIB,
    maxTriggers: 1000,
    cacheKib: 1024,
  },
};

/** Returns the buffer size for large transactions, 8 to 16 MiB (design rules, "Memory"). A budget of 0 means unknown. */
export function largeBufferBytes({ maxMemoryBytes }: Pick<EngineOptions, 'maxMemoryBytes'>): number {
  return Math.min(16, Math.max(8, Math.round((maxMemoryBytes || Infinity) / 64 / MIB))) * MIB;
}

/** The default size limit of VACUUM while any member runs C dqlite, which keeps all pages in memory. */
export const RESIDENT_VACUUM_BYTES: number = 64 * MIB;
/** A batch is sealed at this many bytes of pages. Later transactions go into the next one. */
export const BATCH_BYTES: number = 4 * MIB;
/** A transaction that changes at least this many rows gets a separate log entry (design rules, "Separate entries"). */
export const SEPARATE_ENTRY_ROWS = 20;
/** When a database's sealed batches exceed this size, its writes wait for the log. */
export const MAX_SEALED_BYTES: number = 32 * MIB;
/** Once an append reaches this size, the batches of other databases wait for the next append. */
export const APPEND_BYTES: number = 8 * MIB;
/** Disk writes up to this size all take about the same time. */
export const SMALL_APPEND_BYTES: number = 64 * 1024;
/**
 * Once all optimistic transactions together use this many bytes for recorded statements and private pages, further statements
 * take the write lock.
 */
export const MAX_OPTIMISTIC_BYTES: number = 64 * MIB;
/** The memory for the recorded statements of all transactions. The rest goes to temporary files. */
export const MAX_RECORD_MEMORY_BYTES: number = 64 * MIB;
/**
 * In an interactive transaction, a statement may run this many times `maxFastWriteMs` before it moves to a runner, because
 * the move replays all earlier statements and slows down all later ones.
 */
export const TRANSACTION_MOVE_FACTOR = 5;

/** Returns how long a statement of an interactive transaction may run on the main thread. */
export function interactiveMs({ maxFastWriteMs, maxStepMs }: EngineOptions): number {
  return Math.min(TRANSACTION_MOVE_FACTOR * maxFastWriteMs, maxStepMs || Infinity);
}

/** A query or script yields to other clients after this time. */
export const SLICE_MS = 10;
/** A read younger than this is never canceled to free old page versions. */
export const OLD_READ_AGE_MS = 10_000;
/** A read that returns more than this many bytes restarts on a runner. */
export const MAX_MAIN_THREAD_BYTES: number = MIB;
