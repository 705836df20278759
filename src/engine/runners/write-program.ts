/**
 * The code of a write runner. The runner has its own SQLite instance and reads pages in place, from shared memory. It
 * returns a copy of the changed pages or, if they have spilled, a version in the page file. A write therefore has no
 * effect until the node publishes it.
 */

import type { ThreadHost, ThreadMain, ThreadPort } from '../../host/types.ts';
import { Reader, type Writer } from '../../lib/bytes.ts';
import { TOO_SLOW } from '../../lib/errors.ts';
import type { StatementKind } from '../../lib/sql/statements.ts';
import { SQLITE_INTERRUPT } from '../../lib/sqlite-codes.ts';
import { attachPool, PageStore } from '../../pages/index.ts';
import { ParameterTuple, type ParameterCursor } from '../../protocol/client/index.ts';
import {
  Connection,
  FACT_DEFINES,
  FACT_DELETE_DATABASE,
  FACT_JOURNAL_MODE,
  FACT_SETTING,
  FACT_STICKY,
  FLAG_DEFER_FOREIGN_KEYS,
  InstanceBroken,
  SharedBudget,
  Sqlite,
  SqliteError,
  type Statement,
} from '../../sqlite/index.ts';
import { parametersAfter } from '../rows/bind.ts';
import { compile } from '../text/compile.ts';
import { rightRefusal } from '../text/refusal.ts';
import { refuseTail, type ExecutionRequest } from '../request.ts';
import { countersOf, runRequest } from '../rows/run-statement.ts';
import { SchemaSize } from '../database/schema-size.ts';
import { isMaintenance } from './time-limit.ts';
import { statementKind } from '../text/sql-text.ts';
import { wantsKeysOff } from '../text/useless-pragma.ts';
import type { Broken, Failure } from './read-messages.ts';
import { failureOf, RunnerClock } from './runner-clock.ts';
import type { FromWriteRunner, ToWriteRunner, WriteJob, WriteResult, WriteStart } from './write-messages.ts';
import { beginStatement } from './write-meter.ts';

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
  /** The memory for changed pages, which the next write uses again. */
  readonly #spare: Uint8Array[] = [];
  /** When the running write must end, in CPU time. */
  #endMs = Infinity;
  readonly #settings: ToWriteRunner & { kind: 'begin' };
  readonly #clock: RunnerClock;
  readonly #sqlite: Sqlite;

  constructor(port: ThreadPort, host: ThreadHost, settings: ToWriteRunner & { kind: 'begin' }) {
    const { control, limits, spill, tempUsed, place } = settings;
    this.#port = port;
    this.#host = host;
    this.#settings = settings;
    this.#clock = new RunnerClock(host, control);
    this.#sqlite = new Sqlite(this.#clock.environment(spill), limits);
    this.#sqlite.tempBudget = new SharedBudget(limits.tempBytes, tempUsed, place);
  }

  receive({ job, maxMs, start }: ToWriteRunner & { kind: 'run' }): void {
    const startMs = this.#clock.begin(job);
    this.#clock.wallMs = start.wallMs;
    this.#sqlite.vfs.traffic = start.meter;
    try {
      const limits = { maxStepMs: maxMs, refusal: 'pages' } as const;
      const result = this.#sqlite.run(() => this.#sqlite.limited(limits, () => this.#run(start, maxMs)));
      const transferred = result.changed === undefined ? [] : [result.changed.pages.buffer as ArrayBuffer];
      this.#send({ kind: 'done', ...result, computedMs: this.#clock.monotonicMs() - startMs }, transferred);
    } catch (error) {
      if (!(error instanceof InstanceBroken)) throw error;
      this.#send({ kind: 'broken', message: error.message });
    }
  }

  #run(start: WriteStart, maxMs: number): Omit<WriteResult, 'computedMs'> {
    const pool = attachPool(start.version, this.#host.blockingFile, this.#spare, start.claim);
    pool.databasePages = start.otherPages;
    pool.limits = start.limits;
    const store = new PageStore(pool, start.version);
    store.mayShrink = start.mayShrink;
    const progress = new WriteProgress(start);
    let connection: Connection | undefined;
    let failure: Failure | undefined;
    let isRefused = false;
    this.#endMs = maxMs === 0 ? Infinity : this.#clock.monotonicMs() + maxMs;
    try {
      connection = new Connection(this.#sqlite, store, 'session');
      connection.lookAt('newest');
      connection.useJournalFiles();
      connection.flags = start.flags;
      connection.file.ticket = true;
      do {
        isRefused = !this.#runOne(connection, start, progress);
      } while (!isRefused && !connection.autocommit);
      // Only the dedicated connection may change settings, except `defer_foreign_keys`, which SQLite resets itself.
      const changed = (connection.flags ^ start.flags) & ~FLAG_DEFER_FOREIGN_KEYS;
      if (start.isTransaction && changed !== 0) isRefused = true;
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
      failure = failureOf(error);
    }
    const { counters, tail, parameterCount, rows } = progress;
    const isOpen = connection?.autocommit === false;
    if (isOpen) connection?.rollBack();
    const flags = connection?.flags ?? start.flags;
    const hasChanged = !isRefused && connection !== undefined && connection.file.published > 0;
    connection?.close();
    const changed = hasChanged ? store.exportBatch() : undefined;
    pool.slabs.clear();
    return { counters, flags, failure, isOpen, isRefused, tail, parameterCount, rows: rows?.copy(), changed };
  }

  /** Runs the next statement. Returns false if it needs the client's dedicated connection. Throws SqliteError. */
  #runOne(connection: Connection, start: WriteStart, progress: WriteProgress): boolean {
    const { sql, mode, isTransaction } = start;
    // All statements share one time limit.
    const restMs = (): number => (this.#endMs === Infinity ? 0 : Math.max(1, this.#endMs - this.#clock.monotonicMs()));
    const offset = progress.tail;
    beginStatement(start.meter, offset);
    const kind = statementKind(sql, offset);
    const compiled = this.#sqlite.limited({ maxStepMs: restMs() }, () => compile(connection, start, offset, false));
    const { statement, tail } = compiled;
    if (statement === undefined || (isTransaction && needsClient(statement))) return false;
    if (mode !== 'script') refuseTail(start, tail);
    const refusal = this.#refusal(start, statement, kind, tail - offset);
    if (refusal !== undefined) throw refusal;
    if (this.#settings.exemptsMaintenance && isMaintenance(sql, offset)) {
      this.#endMs = Infinity;
      this.#clock.liftLimit();
    }
    // A failed VACUUM publishes nothing, and the connection is closed afterwards. A journal would be one more copy.
    if (kind === 'vacuum' && connection.autocommit) connection.dropJournal();
    const { result, error } = runRequest(
      statement,
      progress.request,
      progress.parameters,
      { ...progress.counters, storedValues: start.storedValues },
      {
        kind,
        inTransaction: !connection.autocommit,
        keepsChildren: progress.wantsKeysOff,
        maxSpoolBytes: this.#settings.maxSpoolBytes,
        maxStepMs: restMs(),
      },
    );
    progress.counters = countersOf(connection);
    progress.parameterCount += statement.parameterCount;
    progress.rows = result;
    if (error !== undefined) throw error;
    // In autocommit, SQLite has already rejected the commit. In a transaction, stop before the next statement.
    if (this.#sqlite.wasLate && !connection.autocommit) throw new SqliteError(SQLITE_INTERRUPT, TOO_SLOW);
    if (isTransaction && kind === 'pragma' && start.storedValues) {
      progress.wantsKeysOff = wantsKeysOff(sql, offset, tail, progress.wantsKeysOff);
    }
    statement.finalize();
    progress.tail = tail;
    return true;
  }

  #refusal(start: WriteStart, statement: Statement, kind: StatementKind, length: number): SqliteError | undefined {
    const { connection, facts, needsLock } = statement;
    const refusal = needsLock ? rightRefusal(start, statement, kind) : undefined;
    if (refusal !== undefined || (facts & FACT_DEFINES) === 0) return refusal;
    return new SchemaSize().refusal(connection, length, this.#settings.maxSchemaBytes);
  }

  #send(message: FromWriteRunner | Broken, transferred?: readonly ArrayBuffer[]): void {
    this.#port.post(message, transferred);
  }
}

/** What the statements of a job have done so far. */
class WriteProgress {
  counters: WriteResult['counters'];
  tail: number;
  parameterCount = 0;
  wantsKeysOff = false;
  /** The rows of the last statement. */
  rows: Writer | undefined = undefined;
  readonly request: Pick<ExecutionRequest, 'parameters' | 'mode' | 'form'>;
  /** The parameters that are left for the next statements. */
  readonly parameters: ParameterCursor | undefined;

  constructor({ counters, offset, parameters, skippedParameters, mode, form }: WriteJob) {
    this.counters = counters;
    this.tail = offset;
    const tuple = parameters && ParameterTuple.decode(new Reader(parameters.bytes), parameters.schema);
    this.request = { parameters: tuple, mode, form };
    this.parameters = parametersAfter(tuple, skippedParameters);
  }
}

/** Whether a statement in a transaction leaves state on its connection, or is answered by the node itself. */
function needsClient({ facts }: Statement): boolean {
  const isSetting = (facts & FACT_SETTING) !== 0;
  return (facts & (FACT_DELETE_DATABASE | FACT_JOURNAL_MODE)) !== 0 || ((facts & FACT_STICKY) !== 0 && !isSetting);
}
