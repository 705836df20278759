/** The SQLite connections with which an application's thread runs the transactions of one database (design rules, "Lock grants"). */

import { MIB } from '../../../base/lib/bytes.ts';
import { SQLITE_DONE } from '../../../base/lib/sqlite-codes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { GRANT_LIMITS } from '../../../protocol/wire/index.ts';
import { GrantedPages, type GrantedVersion, type IndexedReplica } from '../../pages/index.ts';
import { SqlConnection, SqlError, SqliteCrashError, STMT_DEDICATED } from '../../sqlite/index.ts';
import { STMT_FOREIGN_KEY_ACTION, STMT_RANDOM } from '../../sqlite/index.ts';
import type { Sqlite, SqliteLimits, SqlStatement, TimeLimits } from '../../sqlite/index.ts';
import { ShadowConnection } from '../database/shadow.ts';
import { defaultEngineOptions, type EngineOptions } from '../options.ts';
import { normalize } from '../statistics/normalize.ts';
import { SampleRecorder } from '../statistics/reported.ts';
import { compile } from '../text/compile.ts';
import {
  hasStatement,
  REPLAYED_KINDS,
  statementKind,
  statementName,
  toSqlSource,
  type SqlSource,
} from '../text/sql-text.ts';
import { StatementCache } from '../text/statement-cache.ts';

export const GRANTED_SQLITE_LIMITS: SqliteLimits = {
  maxValueBytes: GRANT_LIMITS.valueBytes,
  maxTransactionBytes: 2 * GRANT_LIMITS.cacheKib * 1024,
  heapBytes: 128 * MIB,
  tempBytesPerConnection: GRANT_LIMITS.tempBytes,
  tempBytes: 4 * GRANT_LIMITS.tempBytes,
  maxTriggers: GRANT_LIMITS.triggers,
  cacheKib: GRANT_LIMITS.cacheKib,
};

/** Without a shorter `grantedMs`, SQLite measures this limit in elapsed time, as the event loop feels it. */
export const TIME_LIMITS: TimeLimits = { maxStepMs: GRANT_LIMITS.statementMs, timeoutScope: 'pages' };
const NO_TIME_LIMIT = { maxStepMs: 0 };

const OPTIONS: EngineOptions = {
  ...defaultEngineOptions,
  maxStepMs: GRANT_LIMITS.statementMs,
  maxFastMs: GRANT_LIMITS.statementMs,
  maxRowBytes: GRANT_LIMITS.resultBytes,
  maxSpoolBytes: GRANT_LIMITS.resultBytes,
};

/** The leader runs a statement with any other flag. */
const LOCAL_FLAGS = STMT_RANDOM | STMT_FOREIGN_KEY_ACTION | STMT_DEDICATED;
const QUERY_VERBS: ReadonlySet<string> = new Set(['SELECT', 'VALUES']);
/** A statement that keeps moving its transaction is tried only once in this many executions. */
const MAX_SKIPPED_EXECUTIONS = 64;

/** An SQL string that may run in this thread. */
export class GrantedStatement {
  readonly source: SqlSource;
  readonly kind: StatementKind;
  /** Undefined if the compiled statement has turned out to need the leader. */
  readonly compiled: SqlStatement | undefined;
  /** The text under which the statement is counted. */
  readonly normalized: string;
  #failuresInRow = 0;
  #executionsToSkip = 0;

  constructor(source: SqlSource, compiled: SqlStatement | undefined) {
    this.source = source;
    this.kind = statementKind(source.sql);
    this.compiled = compiled;
    this.normalized = normalize(source, 0, source.sql.length, compiled?.usedColumns);
  }

  /** Returns whether this execution is worth an attempt in this thread. */
  beginExecution(): boolean {
    if (this.#executionsToSkip === 0) return true;
    this.#executionsToSkip--;
    return false;
  }

  /** A single timeout changes nothing, because the thread may just have been preempted. */
  recordAttempt(wasTooSlow: boolean): void {
    this.#failuresInRow = wasTooSlow ? this.#failuresInRow + 1 : 0;
    if (this.#failuresInRow > 1) this.#executionsToSkip = Math.min(4 ** this.#failuresInRow, MAX_SKIPPED_EXECUTIONS);
  }
}

export class GrantedConnection {
  readonly pages: GrantedPages;
  readonly shadow: ShadowConnection;
  readonly engine: { readonly sqlite: Sqlite; readonly options: EngineOptions; guard(work: () => void): void };
  readonly samples: SampleRecorder = new SampleRecorder();
  /** The transaction that may use the connection. */
  owner: object | undefined = undefined;
  #connection: SqlConnection | undefined = undefined;
  #statements = newCache();
  #control = new Map<string, SqlStatement>();
  /** The client passes the same array for each execution of an SQL string. There is one map for each value of `strictNames`. */
  readonly #sources = [0, 1].map(() => new WeakMap<Uint8Array, SqlSource | undefined>());
  /** The leader's term at the latest grant. */
  #term = 0;

  /** `spare` is as for `GrantedPages`. */
  constructor(sqlite: Sqlite, replica: IndexedReplica, spare: Uint8Array[]) {
    this.pages = new GrantedPages(replica, sqlite.environment.sameBytes, spare);
    this.shadow = new ShadowConnection(this.pages, 'committed');
    this.engine = { sqlite, options: OPTIONS, guard: work => void this.attempt(work, NO_TIME_LIMIT) };
  }

  /** Runs `work`, which calls SQLite. Returns its SqlError or SqliteCrashError instead of throwing it. */
  attempt<T>(work: () => T, limits: TimeLimits = TIME_LIMITS): T | Error {
    const { sqlite } = this.engine;
    try {
      return sqlite.run(() => sqlite.withTimeLimits(limits, work));
    } catch (error) {
      if (error instanceof SqlError || error instanceof SqliteCrashError) return error;
      throw error;
    }
  }

  /**
   * Ends the previous transaction, and begins one on the granted version. The node is known to have applied the entry
   * `appliedIndex`. Returns a log index that the replica has reached, or why the transaction cannot run here.
   */
  begin(grant: GrantedVersion & { readonly term: number }, appliedIndex: number): number | 'lagging' | 'schema' {
    this.end();
    // FTS5 may have cached the options of a version that the previous leader has lost.
    if (grant.term !== this.#term) this.close();
    this.#term = grant.term;
    const reached = this.pages.open(grant, appliedIndex);
    if (reached === undefined) return 'lagging';
    const outcome = this.attempt(() => {
      const connection = (this.#connection ??= this.#open());
      connection.readSchema();
      connection.refreshStatistics();
      this.step('BEGIN IMMEDIATE');
    });
    if (outcome === undefined && !this.engine.sqlite.timedOut && !this.pages.hasFailed) return reached;
    this.close();
    return this.pages.hasFailed ? 'lagging' : 'schema';
  }

  #open(): SqlConnection {
    const connection = new SqlConnection(this.engine.sqlite, this.pages, 'session');
    connection.selectVersion('newest');
    connection.file.hasWritePermit = true;
    return connection;
  }

  /** Valid while a transaction is open. */
  get current(): SqlConnection {
    return this.#connection!;
  }

  /** Runs a statement of transaction control. Throws SqlError. */
  step(sql: 'BEGIN IMMEDIATE' | 'COMMIT' | 'ROLLBACK'): void {
    const connection = this.current;
    let statement = this.#control.get(sql);
    if (statement === undefined) this.#control.set(sql, (statement = connection.prepareInternal(sql)));
    const code = statement.step();
    const error = code === SQLITE_DONE ? undefined : connection.error(code);
    statement.reset();
    if (error !== undefined) throw error;
  }

  /** Returns undefined for SQL that must not even be compiled here, such as a PRAGMA. Throws SqlError. */
  statementOf(sql: Uint8Array, strictNames: boolean): GrantedStatement | undefined {
    const source = this.#sourceOf(sql, strictNames);
    if (source === undefined) return undefined;
    const cached = this.#statements.get(source.key, this.current.file.schemaCookie);
    if (cached !== undefined) return cached;
    const { statement, tail } = compile(this.current, source, 0, true);
    const isLocal = (statement!.sqlFlags & ~LOCAL_FLAGS) === 0 && !hasStatement(sql, tail);
    if (!isLocal) statement!.finalize();
    const local = new GrantedStatement(source, isLocal ? statement : undefined);
    this.#statements.set(source.key, local);
    return local;
  }

  #sourceOf(sql: Uint8Array, strictNames: boolean): SqlSource | undefined {
    const sources = this.#sources[Number(strictNames)]!;
    if (sources.has(sql)) return sources.get(sql);
    const isPlain = REPLAYED_KINDS.has(statementKind(sql)) || QUERY_VERBS.has(statementName(sql, 0));
    const source = isPlain && sql.length <= GRANT_LIMITS.sqlBytes ? toSqlSource(sql, strictNames) : undefined;
    sources.set(sql, source);
    return source;
  }

  /** Rolls back whatever is open. */
  end(): void {
    this.owner = undefined;
    const connection = this.#connection;
    if (connection === undefined) return;
    const isUsable = this.attempt(() => {
      this.shadow.rollBack();
      if (!connection.autocommit) this.step('ROLLBACK');
      connection.endLeftoverRead();
      return !connection.file.isUnusable && !connection.hasSetFullTextOption;
    }, NO_TIME_LIMIT);
    if (isUsable !== true) this.close();
  }

  /** The next transaction opens the connections again. */
  close(): void {
    const connection = this.#connection;
    this.owner = this.#connection = undefined;
    this.#statements = newCache();
    this.#control = new Map();
    this.engine.guard(() => {
      this.shadow.close();
      connection?.close();
    });
  }
}

const newCache = (): StatementCache<GrantedStatement> => new StatementCache(({ compiled }) => compiled?.finalize());
