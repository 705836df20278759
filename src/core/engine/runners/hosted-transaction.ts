/**
 * A transaction on a write runner (design rules, "Long transactions"). Its connection stays open between
 * steps, while the runner serves other writes.
 */

import { ByteWriter, concatParts } from '../../../base/lib/bytes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_DONE, SQLITE_ERROR, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import {
  STMT_DEFINES_SCHEMA,
  STMT_DELETE_DATABASE,
  STMT_JOURNAL_MODE,
  ChangesDigest,
  catchSqlError,
  SqlError,
  type SqlConnection,
  type Sqlite,
  type SqlStatement,
  stepTimeoutError,
} from '../../sqlite/index.ts';
import { SchemaSizeLimiter } from '../text/schema-size.ts';
import { SLICE_MS } from '../options.ts';
import { checkNoTail } from '../text/execution-mode.ts';
import { bindParameters, parametersAfter } from '../rows/bind.ts';
import { readWriter, RowCursor } from '../rows/cursor.ts';
import { describeStatement } from '../rows/form.ts';
import { countersOf, isRead, ZERO_COUNTERS } from '../rows/run-statement.ts';
import { ScriptRecorder } from '../statistics/meter.ts';
import { compile } from '../text/compile.ts';
import { permissionError } from '../text/permission-levels.ts';
import { mayActWhenCompiled, statementKind, statementName } from '../text/sql-text.ts';
import { CHUNK_SIZE, type ReadJob } from './read-messages.ts';
import { decodeBatch, encodeBatch } from './record-codec.ts';
import { checkToRecord, hasEffect, replayExactly, requestOf, runInTransaction } from './replay.ts';
import type { ReplayLimits } from './replay.ts';
import { failureOf, type RunnerClock } from './runner-clock.ts';
import { needsDedicatedConnection, type RunnerStore } from './runner-store.ts';
import { isMaintenance, timeLimitOf } from './time-limit.ts';
import type { RecordedStatement, RunAction, StepResult, TransactionAction, WriteSettings } from './write-messages.ts';
import { reportStatementOffset, setQuerying } from './write-meter.ts';

/** SQLite's default cache size. Only a thread's first open transaction gets a larger cache, so that all fit in its heap. */
const SMALL_CACHE_KIB = 2000;

const MOVED_TO_WORKER_MESSAGE = 'this transaction has moved to a worker thread because of a long statement';

/** Like schema changes, these statements need nothing from the main thread after they have succeeded. */
const PLAIN_KINDS: ReadonlySet<StatementKind> = new Set(['change', 'savepoint', 'release', 'rollbackTo']);

interface TransactionHost {
  readonly sqlite: Sqlite;
  readonly clock: RunnerClock;
  readonly settings: WriteSettings;
}

/** A query whose rows the client is reading. */
interface OpenQuery {
  readonly cursor: RowCursor;
  readonly maxMs: number;
  readonly wallMs: number;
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
  /** The current step's statements for the record. Undefined if the transaction cannot move back. */
  #recorded: RecordedStatement[] | undefined = undefined;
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
    if (action.kind === 'run') reply.recorded = this.#recorded && concatParts(encodeBatch(this.#recorded, this.#job));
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
    const defaults = { failure: undefined, tail: 0, parameterCount: 0, rows: undefined };
    return { ...defaults, ...reply, counters, flags, isOpen, changed, computedMs: this.#cpuTimeMs };
  }

  #perform(action: TransactionAction, reply: StepReply): void {
    switch (action.kind) {
      case 'replay':
        if (action.opens !== undefined) this.#open(action.opens.needsBegin);
        for (const recorded of decodeBatch(action.batch, this.#job)) {
          const { job, offset } = recorded.input;
          this.#job = job;
          this.#liftLimitIfMaintenance(job.sql, offset);
          replayExactly(this.#connection!, recorded, this.#limits('pages'));
        }
        return;
      case 'run':
        this.#recorded = action.mayMoveBack ? [] : undefined;
        return this.#runStatements(action, (this.#job = action.job ?? this.#job!), reply);
      case 'more':
        return this.#readChunk(reply);
      case 'close':
        this.#mustRollBack = true;
    }
  }

  #open(needsBegin: boolean): void {
    const connection = (this.#connection = this.#store.connect(this.#host.sqlite));
    if (this.#hasSmallCache) connection.execute(`PRAGMA cache_size=-${SMALL_CACHE_KIB}`);
    if (needsBegin) connection.execute('BEGIN IMMEDIATE');
  }

  #limits(timeoutScope: ReplayLimits['timeoutScope']): ReplayLimits {
    const { spoolLimits, maxRowBytes } = this.#host.settings;
    return { maxStepMs: this.#maxMs, spoolLimits, maxRowBytes, timeoutScope };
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

  /** Runs the client's next statement. In a script, also runs the writes that follow, to save round trips. Throws SqlError. */
  #runStatements(first: RunAction, job: ReadJob, reply: StepReply): void {
    const { clock } = this.#host;
    const endMs = clock.monotonicMs() + SLICE_MS;
    const script = new ScriptRecorder();
    // DROP TABLE runs alone, because its foreign key guard can differ from that of its neighbors.
    const isPlainWrite = (offset: number): boolean =>
      PLAIN_KINDS.has(statementKind(job.sql, offset)) ||
      (isMaintenance(job.sql, offset) && statementName(job.sql, offset) !== 'DROP TABLE');
    clock.wallMs = first.wallMs;
    const mayContinue = first.mode === 'script' && isPlainWrite(first.offset);
    for (let action = first, count = 1; ; count++) {
      this.#compileAndRun(action, job, reply);
      if (!mayContinue || reply.hasRun !== true || clock.monotonicMs() >= endMs) return;
      const offset = reply.tail!;
      if (this.#connection!.autocommit || !isPlainWrite(offset)) return;
      const usedParameters = action.usedParameters + reply.parameterCount!;
      const counters = countersOf(this.#connection!);
      script.add(job, action.offset, offset, counters.totalChanges, reply.work!);
      reply.completed = { count, cost: script.work, offset, usedParameters };
      reply.hasRun = false;
      reply.traits = reply.rows = reply.work = undefined;
      action = { ...action, offset, usedParameters, counters };
    }
  }

  /** Compiles and runs one statement. Throws SqlError. */
  #compileAndRun(action: RunAction, job: ReadJob, reply: StepReply): void {
    const connection = this.#connection!;
    const { mode, offset, mayHaveTail } = action;
    const kind = statementKind(job.sql, offset);
    reportStatementOffset(this.#progressCounters, offset);
    connection.flags = action.flags;
    connection.loadCounters(action.counters);
    const compiled = catchSqlError(() => compile(connection, job, offset, false));
    if (compiled instanceof SqlError) {
      // SQLite applies a PRAGMA before it notices a syntax error behind it, and the client's connection would not know of that setting.
      connection.flags = action.flags;
      throw compiled;
    }
    let { statement } = compiled;
    if (statement === undefined) return;
    try {
      const { sqlFlags, isReadOnly, autoVacuumMode } = statement;
      const isQuery = isRead(statement, kind);
      reply.traits = { sqlFlags, isReadOnly, isQuery, autoVacuumMode };
      reply.tail = compiled.tail;
      reply.parameterCount = statement.parameterCount;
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
  #mayRunOnRunner({ sqlFlags }: SqlStatement, { offset }: RunAction, { sql }: ReadJob): boolean {
    if (this.#recorded !== undefined) return false;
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
    const { sqlite, clock, settings } = this.#host;
    const { offset, rejection } = action;
    if (rejection !== undefined && (needsLock || kind === 'commit' || kind === 'release')) {
      throw new SqlError(rejection.code, rejection.message);
    }
    let denial = needsLock ? permissionError(action, statement, kind) : undefined;
    if ((sqlFlags & STMT_DEFINES_SCHEMA) !== 0) {
      denial ??= this.#schemaSize.limitError(connection, reply.tail! - offset, settings.maxSchemaBytes);
    }
    if (denial !== undefined) throw denial;
    if (needsLock && kind !== 'change') this.#liftLimitIfMaintenance(job.sql, offset);
    // Only in a write may a timeout fail allocations and page reads, because that rolls back the transaction.
    const limits = this.#limits(needsLock || !statement.isReadOnly ? 'pages' : 'nothing');
    const { mode, usedParameters, counters, flags, foreignKeyGuard } = action;
    const input = {
      job,
      mode,
      offset,
      usedParameters,
      timeAndSeed: sqlite.timeAndSeed(),
      counters,
      flags,
      foreignKeyGuard,
    };
    // The main thread could not replay a statement that ends later than this.
    const replayableUntilMs = clock.monotonicMs() + (settings.maxStepMs || Infinity);
    const checked = runInTransaction(
      statement,
      input,
      limits,
      this.#recorded && new ChangesDigest(statement, replayableUntilMs),
    );
    const { result, error } = checked.outcome;
    reply.hasRun = true;
    reply.hasChanged ||= hasEffect(statement, kind, undefined);
    reply.rows = result?.copy();
    // SQLite may have continued after the time limit made an allocation or a page read fail.
    this.#mustRollBack = sqlite.timedOut && (limits.timeoutScope === 'pages' || kind !== 'pragma');
    if (this.#mustRollBack) throw stepTimeoutError();
    const check = this.#recorded === undefined ? 'nothing' : checkToRecord(statement, kind, checked);
    if (typeof check === 'object' && clock.monotonicMs() < replayableUntilMs) this.#recorded!.push({ input, check });
    else if (check !== 'nothing') this.#recorded = undefined;
    if (error !== undefined) throw error;
    if (connection.autocommit && this.#usesTemporaryObjects) this.#rejectTemporaryObjects(connection);
  }

  /** Throws SqlError if temporary objects outlive the transaction. They would be lost, and their names could resolve to other tables. */
  #rejectTemporaryObjects(connection: SqlConnection): void {
    this.#mustRollBack = true;
    const probe = connection.prepareInternal("SELECT name FROM sqlite_temp_master WHERE name NOT GLOB 'sqlite_*'");
    const code = probe.step();
    if (code === SQLITE_ROW) {
      const advice = `Nothing was committed. Drop "${probe.text(0)}" before the COMMIT, or create it afterwards`;
      throw new SqlError(
        SQLITE_ERROR,
        `${MOVED_TO_WORKER_MESSAGE}, where temporary objects cannot outlive it. ${advice}`,
      );
    }
    if (code !== SQLITE_DONE) throw connection.error(code);
    this.#mustRollBack = false;
  }

  #beginQuery(
    statement: SqlStatement,
    { wallMs, mode, usedParameters }: RunAction,
    job: ReadJob,
    reply: StepReply,
  ): void {
    const maxMs = this.#maxMs === 0 ? 0 : timeLimitOf(job.sql, this.#maxMs);
    const request = requestOf(job, mode);
    const encoder = readWriter(statement, this.#host.settings.maxRowBytes, request);
    const cursor = new RowCursor(statement, encoder, maxMs, job.storedValues);
    // A read that sends no rows runs in one step.
    cursor.splitsByTime = mode === 'query';
    this.#query = { cursor, maxMs, wallMs };
    setQuerying(this.#progressCounters, reply.hasChanged !== true);
    bindParameters(statement, request, parametersAfter(request.parameters, usedParameters));
    this.#readChunk(reply);
  }

  #readChunk(reply: StepReply): void {
    const { sqlite, clock } = this.#host;
    const query = this.#query!;
    const { cursor } = query;
    const chunk = new ByteWriter(512);
    clock.wallMs = query.wallMs;
    try {
      // On timeout, stop only by interrupt: a failed allocation or page read would roll back the transaction.
      const limits = { maxStepMs: query.maxMs, timeoutScope: 'nothing' } as const;
      reply.hasMore = !sqlite.withTimeLimits(limits, () => cursor.fill(chunk, CHUNK_SIZE));
    } finally {
      reply.rows = chunk.copy();
      reply.work = cursor.statement.takeCost();
    }
  }

  #endQuery(): void {
    this.#query?.cursor.statement.finalize();
    this.#query = undefined;
  }
}
