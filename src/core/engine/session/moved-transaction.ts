/**
 * Runs the statements of a request while its transaction is on a runner (`long-transaction.ts`), and moves the
 * transaction there and back. Meanwhile the client's dedicated connection holds an empty write transaction, so the
 * session treats its lock, its timeouts and its settings as usual.
 */

import { assert } from '../../../base/lib/assert.ts';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_FULL, SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import { STMT_SETTING, SqlError, type SqlConnection } from '../../sqlite/index.ts';
import { emptyStatement, statementCanceled } from '../failure.ts';
import { defaultEngineOptions, interactiveMs, SLICE_MS } from '../options.ts';
import { countersOf } from '../rows/run-statement.ts';
import { errorOf, type ReadJob } from '../runners/read-messages.ts';
import { RunnerRead } from '../runners/runner-read.ts';
import { replayExactly, type ReplayLimits } from '../runners/replay.ts';
import type { StepResult } from '../runners/write-messages.ts';
import { foreignKeyGuardOf, recordPragma } from './foreign-key-guard.ts';
import { statementKind } from '../text/sql-text.ts';
import { unreadLimitError } from './runner-pages.ts';
import { LongTransaction, type RunnerStep } from './long-transaction.ts';
import { RunnerRows } from './moving-rows.ts';
import { slowPathOf, UNCOMPILED_WRITE } from './slow-path.ts';
import { TransactionRecord } from './transaction-record.ts';
import type { Timer } from '../../../base/host/types.ts';
import type { CancelableWait, RunningRequest } from './running-request.ts';

const NO_RECORD_MESSAGE =
  'this transaction was rolled back because the disk had no room for the record of its statements';

/** Runs one step of a request. The request's next statement gets a new instance. */
export class MovedTransaction implements CancelableWait {
  readonly #running: RunningRequest;
  /** Cancels the operation that the request is waiting for. */
  #cancel: (() => void) | undefined = undefined;
  /** The step that the request is waiting for. */
  #step: RunnerStep | undefined = undefined;
  /** Whether the main thread has compiled that step's statement, and found a write. */
  #isKnownWrite = false;
  #interruptTimer: Timer | undefined = undefined;

  constructor(running: RunningRequest) {
    this.#running = running;
    running.wait = this;
  }

  /** Moves the transaction to a runner, and runs the current statement there. Throws SqlError. */
  begin(kind: StatementKind, flags: number, isRead: boolean): void {
    const long = this.#moveToRunner(kind, flags);
    this.run(kind);
    this.#isKnownWrite = !isRead;
    long.begin();
  }

  #moveToRunner(kind: StatementKind, flags: number): LongTransaction {
    const { client } = this.#running;
    const connection = client.connection();
    const record = client.record ?? new TransactionRecord(client, true);
    this.#resetTransaction(connection, kind, true);
    connection.flags = flags;
    client.transaction.mayHaveWritten = true;
    const long = new LongTransaction(client, record);
    client.moveToRunner(long, record);
    return long;
  }

  /** Replaces the transaction on the client's connection with an empty transaction. Throws SqlError. */
  #resetTransaction(
    connection: SqlConnection,
    kind: StatementKind,
    needsBegin: boolean,
    reloadsStatistics = false,
  ): void {
    try {
      connection.sqlite.withTimeLimits({ maxStepMs: 0 }, () => {
        connection.rollBack();
        if (reloadsStatistics) connection.invalidateSchema();
        connection.selectVersion('newest');
        if (needsBegin) connection.beginImmediate();
      });
    } catch (error) {
      if (error instanceof SqlError) this.#running.client.statementEnded(kind, error, true);
      throw error;
    }
  }

  /** Runs the current statement of a transaction that has moved. Throws SqlError. */
  run(kind: StatementKind): void {
    const { client } = this.#running;
    const { engine, database, level } = client;
    const { mode, mayHaveTail } = this.#running.request;
    const { offset, usedParameters } = this.#running.position;
    const [long, record] = [client.longTransaction!, client.record!];
    const job = record.jobOf(this.#running.request);
    const statement = {
      job,
      mode,
      offset,
      usedParameters,
      wallMs: engine.sqlite.environment.wallMs(),
      counters: countersOf(client),
      flags: client.connection().flags,
      foreignKeyGuard: foreignKeyGuardOf(client, this.#running.request.sql, this.#running.position.offset),
    };
    const error = engine.writeRejection();
    const rejection = error && { code: error.code, message: error.message, offset: -1 };
    const permissions = { level, database: { key: database.key }, rejection };
    this.#running.response.transitionTo('inLongWrite');
    this.#running.response.meter.runnerStarted();
    const step = long.send(
      { kind: 'run', ...statement, ...permissions, mayHaveTail, mayMoveBack: record.isComplete },
      reply => {
        if (reply !== 'return' && !(reply instanceof SqlError)) this.#countWork(reply);
        this.#continueRequest(() => {
          if (reply === 'return') this.#moveBack(long, kind, false);
          else if (!(reply instanceof SqlError)) this.#handleReply(long, job, reply);
          // A ROLLBACK must succeed even if the transaction was aborted while it waited.
          else if (kind === 'rollback') this.#running.resume();
          else this.#running.response.failOnRunner(reply);
        });
      },
    );
    this.#step = step;
    this.#cancel = () => long.cancel(step);
    // Failing a step would leave open a transaction that the script has begun. The client ends that one by disconnecting.
    if (this.#running.isInterrupted && !this.#running.position.isAfterBegin) this.#cancelAfterGracePeriod();
  }

  // --- Cancellation ---------------------------------------------------------------------------------------------

  /**
   * Handles an INTERRUPT. Returns true if the caller may cancel the request now. Canceling a write aborts its transaction,
   * so a write first gets `maxStepMs` to finish, as it would on the main thread, unless this request has begun the transaction.
   */
  interrupt(): boolean {
    if (this.#cancel === undefined || this.#running.position.isAfterBegin || this.#mayCancelStep) return true;
    this.#running.isInterrupted = true;
    if (this.#step !== undefined) this.#cancelAfterGracePeriod();
    return false;
  }

  get #mayCancelStep(): boolean {
    const step = this.#step;
    if (step === undefined || this.#isKnownWrite) return false;
    return step.hasStarted !== true || this.#running.client.longTransaction?.isQuerying(step) === true;
  }

  /** Polls during the grace period, because the statement may turn out to be a query once the runner has compiled it. */
  #cancelAfterGracePeriod(): void {
    const { clock, options } = this.#running.client.engine;
    const endMs = clock.monotonicMs() + (options.maxStepMs || defaultEngineOptions.maxStepMs);
    const check = (): void => {
      if (clock.monotonicMs() < endMs && !this.#mayCancelStep) {
        this.#interruptTimer = clock.setTimer(SLICE_MS, check);
        return;
      }
      this.cancel();
      if (this.#running.response.state !== 'ended')
        this.#running.response.failNow(new SqlError(SQLITE_INTERRUPT, 'interrupted'));
    };
    this.#interruptTimer ??= clock.setTimer(SLICE_MS, check);
  }

  /** Cancels the pending step. The caller must then end or fail the request. */
  cancel(): void {
    const cancel = this.#cancel;
    this.#stopWaiting();
    cancel?.();
  }

  #stopWaiting(): void {
    this.#interruptTimer?.cancel();
    this.#isKnownWrite = false;
    this.#cancel = this.#step = this.#interruptTimer = undefined;
  }

  #continueRequest(work: () => void): void {
    this.#stopWaiting();
    if (this.#running.response.state === 'ended') return;
    this.#running.response.transitionTo('running');
    this.#running.response.guard(work);
  }

  // --- Replies --------------------------------------------------------------------------------------------------

  #countWork({ completed, work }: StepResult): void {
    if (completed !== undefined) this.#running.response.meter.recordScript(completed.cost);
    this.#running.response.meter.runnerReplied(work);
  }

  /** Records the statements of a step, and advances to the last one. */
  #recordStep(job: ReadJob, { recorded, completed, counters, hasRun }: StepResult): void {
    const { client } = this.#running;
    if (recorded !== undefined) client.record!.addBatch(recorded, job);
    if (hasRun === true || completed !== undefined) client.copyCounters(counters);
    if (completed === undefined) return;
    client.transaction.writes += completed.count;
    this.#running.position.offset = completed.offset;
    this.#running.position.usedParameters = completed.usedParameters;
  }

  #handleReply(long: LongTransaction, job: ReadJob, result: StepResult): void {
    const { client, response, position } = this.#running;
    const { mode, form } = this.#running.request;
    const { traits, tail, parameterCount, description, isOpen, rows } = result;
    this.#recordStep(job, result);
    const kind = statementKind(job.sql, position.offset);
    if (result.isRefused === true) return this.#moveBack(long, kind, true);
    const error = this.#applyEffects(long, kind, result);
    if (isOpen && traits?.isQuery === true && mode === 'query' && (result.hasMore === true || error !== undefined)) {
      return response.stream(new RunnerRows(client.engine, this.#remainingRows(long, job, result)), () => {});
    }
    if (error !== undefined) return response.failOnRunner(error);
    if (traits === undefined) {
      if (mode !== 'script') throw emptyStatement();
      return response.succeed(false);
    }
    if (mode === 'prepare') {
      if (description !== undefined) form?.compiled?.(description);
      return response.prepared(parameterCount, tail);
    }
    if (position.advance(tail, parameterCount)) this.#running.resume();
    else if (rows === undefined || mode !== 'query') response.succeed(false);
    else response.deliverRows(writerOf(rows), false, traits.isQuery);
  }

  /** Applies a runner's reply to the client and the database, like `applyEffects`. Returns the statement's error. */
  #applyEffects(long: LongTransaction, kind: StatementKind, result: StepResult): SqlError | undefined {
    const { client } = this.#running;
    const connection = client.connection();
    const { sql, key } = this.#running.request;
    const { traits, tail, changed, isOpen, hasRun } = result;
    const { offset } = this.#running.position;
    let error = result.failure && errorOf(result.failure);
    if (traits !== undefined && ((traits.sqlFlags & STMT_SETTING) !== 0 || traits.autoVacuumMode !== undefined)) {
      // Compile the PRAGMA on the client's connection too. That applies the setting and keeps the connection from being closed.
      client.finish(key, client.compile(this.#running.request, offset)!);
    }
    if (hasRun === true && traits !== undefined) {
      if (error === undefined && !traits.isReadOnly) client.transaction.writes++;
      if (kind === 'pragma') recordPragma(client, sql.subarray(offset, tail));
      // If the rows exceed the memory limit, roll back the whole transaction: the runner can no longer undo just this statement.
      const rejection = isOpen ? unreadLimitError(client, result.rows) : undefined;
      error = rejection ?? error;
      if (rejection !== undefined) connection.rollBack();
    }
    if (isOpen && !connection.autocommit) connection.flags = result.flags;
    else connection.rollBack();
    if (changed !== undefined) {
      error = long.pages.publish(changed, undefined);
      if (error === undefined) this.#running.response.published(client.database.store.newest, tail);
    }
    client.statementEnded(kind, error, true);
    return error;
  }

  /** Returns the result of a query whose first chunk has arrived. */
  #remainingRows(long: LongTransaction, job: ReadJob, first: StepResult): RunnerRead<undefined> {
    const { clock, unread } = this.#running.client.engine;
    let step: RunnerStep | undefined;
    const receive = (reply: StepResult | SqlError | 'return'): void => {
      step = undefined;
      assert(reply !== 'return', 'a query needs nothing from the main thread');
      if (reply instanceof SqlError) return read.failed(reply);
      const { rows, hasMore, failure } = reply;
      if (reply !== first) this.#running.response.meter.runnerReplied(reply.work);
      if (failure === undefined) read.received(rows!, hasMore !== true);
      else read.failAfterChunk(rows, errorOf(failure));
    };
    const read: RunnerRead<undefined> = new RunnerRead(0, job, undefined, {
      clock,
      unread,
      scheduleChunk: () => void (step = long.send({ kind: 'more' }, receive)),
      drop: () => step && long.cancel(step),
    });
    receive(first);
    return read;
  }

  // --- Replays on the main thread -------------------------------------------------------------------------------

  /** Replays the transaction on the client's connection, and then runs the current statement there. */
  #moveBack(long: LongTransaction, kind: StatementKind, mayMoveAgain: boolean): void {
    const { client } = this.#running;
    const record = client.record!;
    const connection = client.connection();
    const { flags } = connection;
    client.continueLocally(record);
    long.close();
    this.#resetTransaction(connection, kind, record.needsBegin, true);
    connection.statistics.invalidate();
    this.#replay(undefined, () => {
      if (!mayMoveAgain) record.drop();
      connection.flags = flags;
      client.statementEnded(kind, undefined, true);
    });
  }

  /** Replays the writes that have run in the client's thread, and then runs the current statement. Throws SqlError. */
  replayGranted(kind: StatementKind): void {
    const { client } = this.#running;
    const { flags } = client.connection();
    client.transaction.needsReplay = false;
    const mayMove = slowPathOf(client, UNCOMPILED_WRITE, 'change') === 'movedTransaction';
    this.#replay(mayMove ? interactiveMs(client.engine.options) : undefined, isComplete => {
      if (!isComplete) this.#moveToRunner(kind, flags).begin();
    });
  }

  /**
   * Replays the record in slices, calls `ended`, and continues the request. The replay is not complete if a statement has taken
   * longer than `grantedMs`. Any other failure aborts the transaction.
   */
  #replay(grantedMs: number | undefined, ended: (isComplete: boolean) => void): void {
    const { client } = this.#running;
    const { engine, holder, record } = client;
    const connection = client.connection();
    const statements = record!.statements();
    const limits: ReplayLimits = { ...engine.options, spoolLimits: engine.spoolLimits };
    const hurried =
      grantedMs === undefined ? limits : ({ ...limits, grantedMs, timeoutScope: 'pages', countsWaits: true } as const);
    const replaySlice = (): void => {
      if (client.record !== record) throw client.abortedError(client.abortCause ?? 'it has ended');
      const startMs = engine.clock.monotonicMs();
      let isComplete = grantedMs !== 0;
      try {
        if (!record!.isComplete) throw new SqlError(SQLITE_FULL, NO_RECORD_MESSAGE);
        for (let next = statements.next(); isComplete && next.done !== true; next = statements.next()) {
          replayExactly(connection, next.value, hurried);
          if (engine.clock.monotonicMs() - startMs >= SLICE_MS) return this.#yieldToClients(startMs, replaySlice);
        }
        // Start a read, so that the transaction keeps this version even if it has not written and the lock is released.
        connection.execute('SELECT 1 FROM sqlite_schema LIMIT 0');
      } catch (error) {
        if (!(error instanceof SqlError)) throw error;
        isComplete = false;
        if (grantedMs === undefined || error.reason !== 'stepTimeout') {
          holder.abort(error);
          throw error;
        }
        engine.pause.recordStep(startMs);
      }
      ended(isComplete);
      this.#running.resume();
    };
    replaySlice();
  }

  /** Lets other clients run. A partly replayed transaction is aborted if its request ends meanwhile. */
  #yieldToClients(startMs: number, next: () => void): void {
    const { engine, holder } = this.#running.client;
    this.#running.response.transitionTo('inLongWrite');
    this.#cancel = () => holder.abort(statementCanceled());
    engine.pause.recordStep(startMs);
    engine.pause.whenResumed(() => this.#running.response.whenReady(() => this.#continueRequest(next)));
  }
}

export function writerOf(bytes: Uint8Array): ByteWriter {
  const writer = new ByteWriter(bytes.length);
  writer.raw(bytes);
  return writer;
}
