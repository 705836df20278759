/**
 * The code of a write runner. The runner has its own SQLite instance and reads pages in place, from shared memory. It
 * returns a copy of the changed pages or, if they have spilled, a version in the page file. A write therefore has no
 * effect until the node publishes it.
 */

import type { ThreadHost, ThreadMain, ThreadPort } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import {
  STMT_DEFINES_SCHEMA,
  catchSqlError,
  SqliteCrashError,
  SharedMemoryBudget,
  Sqlite,
  SqlError,
  type SqlConnection,
  type SqlStatement,
} from '../../sqlite/index.ts';
import { parametersAfter } from '../rows/bind.ts';
import { compile } from '../text/compile.ts';
import { permissionError } from '../text/permission-levels.ts';
import { checkNoTail } from '../text/execution-mode.ts';
import { countersOf, runRequest } from '../rows/run-statement.ts';
import { SchemaSizeLimiter } from '../text/schema-size.ts';
import { isMaintenance } from './time-limit.ts';
import { statementKind } from '../text/sql-text.ts';
import type { SqliteCrashMessage } from './read-messages.ts';
import { failureOf, RunnerClock } from './runner-clock.ts';
import { HostedTransaction } from './hosted-transaction.ts';
import { requestOf } from './replay.ts';
import { RunnerStore } from './runner-store.ts';
import type {
  FromWriteRunner,
  StepResult,
  ToWriteRunner,
  TransactionStep,
  WriteResult,
  WriteStart,
} from './write-messages.ts';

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
        return { ...done, isOpen: false, computedMs: this.#clock.monotonicMs() - startMs };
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
    const result = catchSqlError(() => this.#runStatement(store.connect(this.#sqlite), start, maxMs));
    const changed = store.close(true);
    if (!(result instanceof SqlError)) return { ...result, changed };
    const { counters, flags, offset } = start;
    return { counters, flags, failure: failureOf(result), tail: offset, parameterCount: 0, rows: undefined, changed };
  }

  /** Throws SqlError if the statement does not start. */
  #runStatement(
    connection: SqlConnection,
    start: WriteStart,
    maxMs: number,
  ): Omit<WriteResult, 'computedMs' | 'changed'> {
    const { sql, offset, mode, counters, storedValues, foreignKeyGuard } = start;
    const { exemptsMaintenance, spoolLimits } = this.#settings;
    const kind = statementKind(sql, offset);
    connection.flags = start.flags;
    const { statement, tail } = compile(connection, start, offset, false);
    assert(statement !== undefined, 'a write has a statement');
    checkNoTail(start, tail);
    const rejection = this.#writeRejection(start, statement, kind, tail - offset);
    if (rejection !== undefined) throw rejection;
    const isExempt = exemptsMaintenance && isMaintenance(sql, offset);
    if (isExempt) this.#clock.liftTimeLimit();
    if (kind === 'vacuum') {
      connection.setAutoVacuumMode(start.autoVacuumMode);
      // VACUUM needs no journal, which would be another full copy: if it fails, nothing is published and the connection closes.
      connection.disableJournal();
    }
    const request = requestOf(start, mode);
    const parameters = parametersAfter(request.parameters, start.usedParameters);
    const rules = {
      kind,
      inTransaction: false,
      foreignKeyGuard,
      spoolLimits,
      maxStepMs: isExempt ? 0 : maxMs,
    };
    const { result, error } = runRequest(statement, request, parameters, { ...counters, storedValues }, rules);
    return {
      counters: countersOf(connection),
      flags: connection.flags,
      failure: error && failureOf(error),
      tail,
      parameterCount: statement.parameterCount,
      rows: result?.copy(),
      work: statement.takeCost(),
    };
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
