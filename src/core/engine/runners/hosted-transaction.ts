/**
 * An interactive transaction on a write runner (design rules, "Long transactions"). Its connection stays open between
 * steps, while the runner serves other writes.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { STEP_TIMEOUT_MESSAGE } from '../../../base/lib/errors.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_ERROR, SQLITE_INTERRUPT, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import {
  STMT_DEFINES_SCHEMA,
  STMT_DELETE_DATABASE,
  STMT_JOURNAL_MODE,
  STMT_MAY_WRITE,
  STMT_RANDOM,
  SqlError,
  type SqlConnection,
  type Sqlite,
  type SqlStatement,
} from '../../sqlite/index.ts';
import { SchemaSizeLimiter } from '../database/schema-size.ts';
import { checkNoTail } from '../request.ts';
import { bindParameters } from '../rows/bind.ts';
import { describeStatement } from '../rows/form.ts';
import { countersOf } from '../rows/run-statement.ts';
import { compile } from '../text/compile.ts';
import { permissionError } from '../text/rejections.ts';
import { mayActWhenCompiled, statementKind, statementName } from '../text/sql-text.ts';
import { CHUNK_SIZE, type ReadJob } from './read-messages.ts';
import { isReproducible, replay, requestOf, runInTransaction, settleFailedWrite, VerifiableQuery } from './replay.ts';
import type { ReplayLimits } from './replay.ts';
import { failureOf, type RunnerClock } from './runner-clock.ts';
import { needsDedicatedConnection, type RunnerStore } from './runner-store.ts';
import { isMaintenance, timeLimitOf } from './time-limit.ts';
import type { RunAction, StepResult, TransactionAction, WriteSettings } from './write-messages.ts';
import { reportStatementOffset, setQuerying } from './write-meter.ts';

/** SQLite's default cache size. Only a thread's first open transaction gets a larger cache, so that all fit in its heap. */
const SMALL_CACHE_KIB = 2000;

const MOVED_TO_WORKER_MESSAGE = 'this transaction has moved to a worker thread because of a long statement';

const ZERO_COUNTERS = { lastInsertId: 0n, changes: 0, totalChanges: 0 };

interface TransactionHost {
  readonly sqlite: Sqlite;
  readonly clock: RunnerClock;
  readonly settings: WriteSettings;
}

/** A query whose rows the client is reading. */
interface OpenQuery {
  readonly rows: VerifiableQuery;
  readonly maxMs: number;
  readonly wallMs: number;
  /** The CPU time of its chunks so far. */
  computedMs: number;
}

type StepReply = { -readonly [Key in keyof StepResult]?: StepResult[Key] };

export class HostedTransaction {
  readonly #host: TransactionHost;
  readonly #store: RunnerStore;
  readonly #progressCounters: Uint32Array;
  readonly #hasSmallCache: boolean;
  readonly #schemaSize = new SchemaSizeLimiter();
  #connection: SqlConnection | undefined = undefined;
  /** The request of the latest statement. */
  #job: ReadJob | undefined = undefined;
  #query: OpenQuery | undefined = undefined;
  /** The time limit of each statement in the current step; 0 means none. */
  #maxMs = 0;
  /** Whether a maintenance statement has removed the time limit. */
  #hasNoTimeLimit = false;
  #usesTemporaryObjects = false;
  /** Whether an error has made it unsafe to continue or commit the transaction. */
  #mustRollBack = false;
  #cpuTimeMs = 0;

  constructor(host: TransactionHost, store: RunnerStore, meter: Uint32Array, hasSmallCache: boolean) {
    this.#host = host;
    this.#store = store;
    this.#progressCounters = meter;
    this.#hasSmallCache = hasSmallCache;
  }

  step(action: TransactionAction, maxMs: number): StepResult {
    const { sqlite, clock } = this.#host;
    const startMs = clock.monotonicMs();
    const reply: StepReply = {};
    sqlite.vfs.ioCounters = this.#progressCounters;
    this.#maxMs = maxMs;
    if (this.#hasNoTimeLimit) this.#liftTimeLimit();
    if (action.kind !== 'more') this.#endQuery();
    try {
      sqlite.withTimeLimits({ maxStepMs: this.#maxMs, timeoutScope: 'pages' }, () => this.#perform(action, reply));
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      reply.failure = failureOf(error);
      this.#mustRollBack ||= action.kind === 'replay';
    }
    if (reply.hasMore !== true) this.#endQuery();
    const connection = this.#connection;
    const counters = connection === undefined ? ZERO_COUNTERS : countersOf(connection);
    const isOpen = !this.#mustRollBack && connection?.autocommit === false;
    const flags = connection?.flags ?? 0;
    // Reject page writes to skip SQLite's rollback, because a failed transaction's pages are never read again.
    if (this.#mustRollBack && connection !== undefined) connection.file.hasRejectedWrite = true;
    const changed = isOpen
      ? undefined
      : sqlite.withTimeLimits({ maxStepMs: 0 }, () => this.#store.close(!this.#mustRollBack));
    // The runner's clock returns Infinity after a step is canceled.
    const ms = clock.monotonicMs() - startMs;
    if (Number.isFinite(ms)) this.#cpuTimeMs += ms;
    const defaults = { failure: undefined, isRefused: false, tail: 0, parameterCount: 0, rows: undefined };
    return { ...defaults, ...reply, counters, flags, isOpen, changed, computedMs: this.#cpuTimeMs };
  }

  #perform(action: TransactionAction, reply: StepReply): void {
    switch (action.kind) {
      case 'replay':
        if (action.opens !== undefined) this.#open(action.opens.needsBegin);
        for (const recorded of action.statements) {
          this.#liftLimitIfMaintenance(recorded.job.sql, recorded.offset);
          replay(this.#connection!, recorded, this.#limits);
        }
        return;
      case 'run':
        return this.#compileAndRun(action, (this.#job = action.job ?? this.#job!), reply);
      case 'more':
        // A query that uses random() is repeatable only in its first chunk, because other connections share the generator.
        return this.#readChunk(reply, (this.#query!.rows.cursor.statement.sqlFlags & STMT_RANDOM) === 0);
      case 'close':
        this.#mustRollBack = true;
    }
  }

  #open(needsBegin: boolean): void {
    const connection = (this.#connection = this.#store.connect(this.#host.sqlite));
    if (this.#hasSmallCache) connection.execute(`PRAGMA cache_size=-${SMALL_CACHE_KIB}`);
    if (needsBegin) connection.execute('BEGIN IMMEDIATE');
  }

  get #limits(): ReplayLimits {
    const { maxSpoolBytes, maxRowBytes } = this.#host.settings;
    return { maxStepMs: this.#maxMs, maxSpoolBytes, maxRowBytes };
  }

  #liftLimitIfMaintenance(sql: Uint8Array, offset: number): void {
    if (!this.#hasNoTimeLimit && this.#host.settings.exemptsMaintenance && isMaintenance(sql, offset))
      this.#liftTimeLimit();
  }

  #liftTimeLimit(): void {
    this.#hasNoTimeLimit = true;
    this.#maxMs = 0;
    this.#host.clock.liftTimeLimit();
  }

  /** Compiles and runs the client's next statement. Throws SqlError. */
  #compileAndRun(action: RunAction, job: ReadJob, reply: StepReply): void {
    const connection = this.#connection!;
    const { mode, offset, mayHaveTail } = action;
    const kind = statementKind(job.sql, offset);
    reportStatementOffset(this.#progressCounters, offset);
    connection.flags = action.flags;
    connection.loadCounters(action.counters);
    const compiled = compile(connection, job, offset, false);
    let { statement } = compiled;
    if (statement === undefined) return;
    try {
      const { sqlFlags, isReadOnly, parameterCount, columnCount } = statement;
      const isRead = isReadOnly && (sqlFlags & STMT_MAY_WRITE) === 0 && kind !== 'pragma';
      const isQuery = isRead && mode === 'query' && columnCount > 0;
      Object.assign(reply, { traits: { sqlFlags, isReadOnly, isQuery }, tail: compiled.tail, parameterCount });
      reply.isRefused = needsDedicatedConnection(statement) && !this.#mayRunOnRunner(statement, action, job);
      if (reply.isRefused) return;
      if ((sqlFlags & STMT_JOURNAL_MODE) !== 0) {
        statement.finalize();
        statement = connection.prepareInternal("SELECT 'wal' AS journal_mode");
      }
      if (mode === 'prepare' || mode === 'query') checkNoTail({ mode, sql: job.sql, mayHaveTail }, compiled.tail);
      if (mode === 'prepare') reply.description = job.form && describeStatement(statement);
      else if (isQuery) this.#beginQuery(statement, action, job, reply);
      else this.#execute(statement, action, job, kind, reply);
    } finally {
      reply.work ??= statement.takeCost();
      if (this.#query === undefined) statement.finalize();
    }
  }

  /**
   * Decides where to run a statement that leaves state on its connection: this one closes when the transaction ends. Returns
   * true to run it here, or false to move back to the client's dedicated connection. Throws SqlError if neither is possible.
   */
  #mayRunOnRunner({ sqlFlags }: SqlStatement, { mayMoveBack, offset }: RunAction, { sql }: ReadJob): boolean {
    if (mayMoveBack) return false;
    const name = statementName(sql, offset);
    if ((sqlFlags & STMT_DELETE_DATABASE) !== 0 || mayActWhenCompiled(sql, offset) || /^(?:AT|DE)TACH/.test(name)) {
      // A pragma may already have taken effect during compilation, so the transaction cannot continue.
      this.#mustRollBack = true;
      throw new SqlError(
        SQLITE_ERROR,
        `${MOVED_TO_WORKER_MESSAGE}, where this ${name} cannot run. Run it after the COMMIT`,
      );
    }
    this.#usesTemporaryObjects = true;
    return true;
  }

  #execute(statement: SqlStatement, action: RunAction, job: ReadJob, kind: StatementKind, reply: StepReply): void {
    const { connection, needsLock, sqlFlags } = statement;
    const { offset, rejection } = action;
    if (rejection !== undefined && (needsLock || kind === 'commit' || kind === 'release')) {
      throw new SqlError(rejection.code, rejection.message);
    }
    let denial = needsLock ? permissionError(action, statement, kind) : undefined;
    if ((sqlFlags & STMT_DEFINES_SCHEMA) !== 0) {
      denial ??= this.#schemaSize.limitError(connection, reply.tail! - offset, this.#host.settings.maxSchemaBytes);
    }
    if (denial !== undefined) throw denial;
    if (needsLock) this.#liftLimitIfMaintenance(job.sql, offset);
    // Only in a write may a timeout fail allocations and page reads, because that rolls back the transaction.
    const limits = { ...this.#limits, timeoutScope: needsLock || !statement.isReadOnly ? 'pages' : 'nothing' } as const;
    const { result, error } = runInTransaction(statement, { ...action, job }, limits);
    reply.hasRun = true;
    reply.rows = result?.copy();
    // SQLite may have continued after the time limit made an allocation or a page read fail.
    this.#mustRollBack = connection.sqlite.timedOut && (limits.timeoutScope === 'pages' || kind !== 'pragma');
    if (this.#mustRollBack) throw new SqlError(SQLITE_INTERRUPT, STEP_TIMEOUT_MESSAGE);
    reply.hasNoEffect = settleFailedWrite(statement, error);
    if (error !== undefined) throw error;
    if (connection.autocommit && this.#usesTemporaryObjects) this.#rejectTemporaryObjects(connection);
  }

  /** Throws SqlError if temporary objects outlive the transaction. They would be lost, and their names could resolve to other tables. */
  #rejectTemporaryObjects(connection: SqlConnection): void {
    this.#mustRollBack = true;
    const probe = connection.prepareInternal("SELECT name FROM sqlite_temp_master WHERE name NOT GLOB 'sqlite_*'");
    if (probe.step() === SQLITE_ROW) {
      const advice = `Drop "${probe.text(0)}" before the COMMIT, or create it afterwards`;
      throw new SqlError(
        SQLITE_ERROR,
        `${MOVED_TO_WORKER_MESSAGE}, where temporary objects cannot outlive it. ${advice}`,
      );
    }
    this.#mustRollBack = false;
  }

  #beginQuery(statement: SqlStatement, { timeAndSeed, mode }: RunAction, job: ReadJob, reply: StepReply): void {
    const maxMs = this.#maxMs === 0 ? 0 : timeLimitOf(job.sql, this.#maxMs);
    const rows = new VerifiableQuery(statement, job, { ...this.#limits, maxStepMs: maxMs });
    this.#query = { rows, maxMs, wallMs: timeAndSeed.wallMs, computedMs: 0 };
    setQuerying(this.#progressCounters, true);
    bindParameters(statement, requestOf(job, mode));
    this.#host.sqlite.withTimeAndSeed(timeAndSeed, () => this.#readChunk(reply, true));
  }

  #readChunk(reply: StepReply, isRepeatable: boolean): void {
    const { sqlite, clock, settings } = this.#host;
    const query = this.#query!;
    const { cursor } = query.rows;
    const chunk = new ByteWriter(512);
    const startMs = clock.monotonicMs();
    clock.wallMs = query.wallMs;
    try {
      // On timeout, stop only by interrupt: a failed allocation or page read would roll back the transaction.
      const limits = { maxStepMs: query.maxMs, timeoutScope: 'nothing' } as const;
      reply.hasMore = !sqlite.withTimeLimits(limits, () => cursor.fill(chunk, CHUNK_SIZE));
    } finally {
      reply.rows = chunk.copy();
      reply.work = cursor.statement.takeCost();
    }
    query.computedMs += clock.monotonicMs() - startMs;
    // Record a digest only if the rows took under half the main thread's time limit, since it may replay them.
    const isFast = query.computedMs < (settings.maxStepMs || Infinity) / 2;
    if (isRepeatable && isFast && isReproducible(cursor.statement))
      reply.read = query.rows.resultDigest(!reply.hasMore);
  }

  #endQuery(): void {
    this.#query?.rows.cursor.statement.finalize();
    this.#query = undefined;
  }
}
