/**
 * The code of a write runner. The runner has its own SQLite instance and reads pages in place, from shared memory. It
 * returns a copy of the changed pages or, if they have spilled, a version in the page file. A write therefore has no
 * effect until the node publishes it.
 */

import type { ThreadHost, ThreadMain, ThreadPort } from '../../../base/host/types.ts';
import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { STEP_TIMEOUT_MESSAGE } from '../../../base/lib/errors.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import type { ParameterCursor } from '../../../protocol/wire/index.ts';
import {
  STMT_DEFINES_SCHEMA,
  STMT_JOURNAL_MODE,
  FLAG_DEFER_FOREIGN_KEYS,
  SqliteCrashError,
  SharedMemoryBudget,
  Sqlite,
  SqlError,
  type SqlConnection,
  type SqlStatement,
  type StatementCost,
} from '../../sqlite/index.ts';
import { parametersAfter } from '../rows/bind.ts';
import { ScriptRecorder } from '../statistics/meter.ts';
import { compile } from '../text/compile.ts';
import { permissionError } from '../text/rejections.ts';
import { checkNoTail, type ExecutionRequest } from '../request.ts';
import { countersOf, runRequest } from '../rows/run-statement.ts';
import { SchemaSizeLimiter } from '../database/schema-size.ts';
import { isMaintenance } from './time-limit.ts';
import { statementKind } from '../text/sql-text.ts';
import { wantsForeignKeysOff } from '../text/foreign-keys-pragma.ts';
import type { SqliteCrashMessage, RunnerFailure } from './read-messages.ts';
import { failureOf, RunnerClock } from './runner-clock.ts';
import { HostedTransaction } from './hosted-transaction.ts';
import { requestOf } from './replay.ts';
import { needsDedicatedConnection, RunnerStore } from './runner-store.ts';
import type {
  FromWriteRunner,
  StepResult,
  ToWriteRunner,
  TransactionStep,
  WriteJob,
  WriteResult,
  WriteStart,
} from './write-messages.ts';
import { reportStatementOffset } from './write-meter.ts';

/** The thread's entry point. The first message is always `begin`. */
export const main: ThreadMain = (port, host) => {
  let program: WriteProgram;
  return message => {
    const request = message as ToWriteRunner;
    if (request.kind === 'begin') program = new WriteProgram(port, host, request);
    else program.receive(request);
  };
};

class WriteProgram {
  readonly #port: ThreadPort;
  readonly #host: ThreadHost;
  /** Memory for changed pages, reused from one write to the next. */
  readonly #spareBuffers: Uint8Array[] = [];
  /** The open interactive transactions, by number. */
  readonly #transactions = new Map<number, HostedTransaction>();
  /** The deadline of the running write, in CPU time. */
  #deadlineMs = Infinity;
  readonly #settings: ToWriteRunner & { kind: 'begin' };
  readonly #clock: RunnerClock;
  readonly #sqlite: Sqlite;

  constructor(port: ThreadPort, host: ThreadHost, settings: ToWriteRunner & { kind: 'begin' }) {
    const { control, limits, spill, tempUsed, slot } = settings;
    this.#port = port;
    this.#host = host;
    this.#settings = settings;
    this.#clock = new RunnerClock(host, control);
    this.#sqlite = new Sqlite(this.#clock.environment(spill), limits);
    this.#sqlite.tempBudget = new SharedMemoryBudget(limits.tempBytes, tempUsed, slot);
  }

  receive({ job, maxMs, start }: ToWriteRunner & { kind: 'run' }): void {
    const startMs = this.#clock.begin(job);
    try {
      const result = this.#sqlite.run(() => {
        if ('action' in start) return this.#runTransactionStep(start, maxMs);
        const done = this.#sqlite.withTimeLimits({ maxStepMs: maxMs, timeoutScope: 'pages' }, () =>
          this.#runWrite(start, maxMs),
        );
        return { ...done, computedMs: this.#clock.monotonicMs() - startMs };
      });
      const transferred = result.changed === undefined ? [] : [result.changed.pages.buffer as ArrayBuffer];
      this.#send({ kind: 'done', ...result }, transferred);
    } catch (error) {
      if (!(error instanceof SqliteCrashError)) throw error;
      this.#send({ kind: 'broken', message: error.message });
    }
  }

  #runTransactionStep({ transaction: number, action }: TransactionStep, maxMs: number): StepResult {
    const transactions = this.#transactions;
    if (action.kind === 'replay' && action.opens !== undefined) {
      const { pages } = action.opens;
      const host = { sqlite: this.#sqlite, clock: this.#clock, settings: this.#settings };
      const store = new RunnerStore(pages, this.#host, this.#spareBuffers);
      transactions.set(number, new HostedTransaction(host, store, pages.meter, transactions.size > 0));
    }
    const result = transactions.get(number)!.step(action, maxMs);
    if (!result.isOpen) transactions.delete(number);
    return result;
  }

  #runWrite(start: WriteStart, maxMs: number): Omit<WriteResult, 'computedMs'> {
    this.#clock.wallMs = start.wallMs;
    this.#sqlite.vfs.ioCounters = start.meter;
    const store = new RunnerStore(start, this.#host, this.#spareBuffers);
    const progress = new WriteProgress(start);
    let connection: SqlConnection | undefined;
    let failure: RunnerFailure | undefined;
    let isRefused = false;
    this.#deadlineMs = maxMs === 0 ? Infinity : this.#clock.monotonicMs() + maxMs;
    try {
      connection = store.connect(this.#sqlite);
      connection.flags = start.flags;
      do {
        isRefused = !this.#runNextStatement(connection, start, progress);
      } while (!isRefused && !connection.autocommit);
      // Decline a transaction that changed settings, except `defer_foreign_keys`, which SQLite resets itself.
      const changed = (connection.flags ^ start.flags) & ~FLAG_DEFER_FOREIGN_KEYS;
      if (start.isTransaction && changed !== 0) isRefused = true;
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      failure = failureOf(error);
    }
    const { counters, tail, parameterCount, rows, work, script } = progress;
    const isOpen = connection?.autocommit === false;
    if (isOpen) connection?.rollBack();
    const flags = connection?.flags ?? start.flags;
    const changed = store.close(!isRefused);
    return {
      counters,
      flags,
      failure,
      isOpen,
      isRefused,
      tail,
      parameterCount,
      rows: rows?.copy(),
      changed,
      work,
      script: script.work,
    };
  }

  /** Runs the next statement. Returns false if it needs the client's dedicated connection. Throws SqlError. */
  #runNextStatement(connection: SqlConnection, start: WriteStart, progress: WriteProgress): boolean {
    const { sql, mode, isTransaction } = start;
    // All statements share one time limit.
    const restMs = (): number =>
      this.#deadlineMs === Infinity ? 0 : Math.max(1, this.#deadlineMs - this.#clock.monotonicMs());
    const offset = progress.tail;
    reportStatementOffset(start.meter, offset);
    const kind = statementKind(sql, offset);
    const compiled = this.#sqlite.withTimeLimits({ maxStepMs: restMs() }, () =>
      compile(connection, start, offset, false),
    );
    const { statement, tail } = compiled;
    if (statement === undefined || (isTransaction && needsMainThread(statement))) return false;
    if (mode !== 'script') checkNoTail(start, tail);
    const rejection = this.#writeRejection(start, statement, kind, tail - offset);
    if (rejection !== undefined) throw rejection;
    if (this.#settings.exemptsMaintenance && isMaintenance(sql, offset)) {
      this.#deadlineMs = Infinity;
      this.#clock.liftTimeLimit();
    }
    // VACUUM needs no journal, which would be another full copy: if it fails, nothing is published and the connection closes.
    if (kind === 'vacuum' && connection.autocommit) connection.disableJournal();
    const { result, error } = runRequest(
      statement,
      progress.request,
      progress.parameters,
      { ...progress.counters, storedValues: start.storedValues },
      {
        kind,
        inTransaction: !connection.autocommit,
        guardsForeignKeys: progress.wantsForeignKeysOff,
        maxSpoolBytes: this.#settings.maxSpoolBytes,
        maxStepMs: restMs(),
      },
    );
    progress.counters = countersOf(connection);
    progress.parameterCount += statement.parameterCount;
    progress.rows = result;
    progress.work = statement.takeCost();
    if (error !== undefined) throw error;
    // In autocommit mode, a timeout has already failed the commit. In a transaction, stop before the next statement.
    if (this.#sqlite.timedOut && !connection.autocommit) throw new SqlError(SQLITE_INTERRUPT, STEP_TIMEOUT_MESSAGE);
    if (isTransaction && kind === 'pragma' && start.storedValues) {
      progress.wantsForeignKeysOff = wantsForeignKeysOff(sql, offset, tail, progress.wantsForeignKeysOff);
    }
    statement.finalize();
    progress.tail = tail;
    if (connection.autocommit) return true;
    progress.script.add(start, offset, tail, progress.counters.totalChanges, progress.work);
    progress.work = undefined;
    return true;
  }

  #writeRejection(
    start: WriteStart,
    statement: SqlStatement,
    kind: StatementKind,
    length: number,
  ): SqlError | undefined {
    const { connection, sqlFlags, needsLock } = statement;
    const rejection = needsLock ? permissionError(start, statement, kind) : undefined;
    if (rejection !== undefined || (sqlFlags & STMT_DEFINES_SCHEMA) === 0) return rejection;
    return new SchemaSizeLimiter().limitError(connection, length, this.#settings.maxSchemaBytes);
  }

  #send(message: FromWriteRunner | SqliteCrashMessage, transferred?: readonly ArrayBuffer[]): void {
    this.#port.post(message, transferred);
  }
}

/** What the statements of a job have done so far. */
class WriteProgress {
  counters: WriteResult['counters'];
  tail: number;
  parameterCount = 0;
  wantsForeignKeysOff = false;
  /** The rows of the last statement. */
  rows: ByteWriter | undefined = undefined;
  work: StatementCost | undefined = undefined;
  readonly script = new ScriptRecorder();
  readonly request: Pick<ExecutionRequest, 'parameters' | 'mode' | 'form'>;
  /** The parameters that are left for the next statements. */
  readonly parameters: ParameterCursor | undefined;

  constructor(job: WriteJob) {
    this.counters = job.counters;
    this.tail = job.offset;
    this.request = requestOf(job, job.mode);
    this.parameters = parametersAfter(this.request.parameters, job.skippedParameters);
  }
}

/** Whether a statement leaves state on its connection, or is `PRAGMA journal_mode`, which the node answers. */
function needsMainThread(statement: SqlStatement): boolean {
  return (statement.sqlFlags & STMT_JOURNAL_MODE) !== 0 || needsDedicatedConnection(statement);
}
