/**
 * Runs the statements of a request while its transaction is on a runner (`long-transaction.ts`), and moves the
 * transaction there and back. Meanwhile the client's dedicated connection holds an empty write transaction, so the
 * session treats its lock, its timeouts and its settings as usual.
 */

import { assert } from '../../../base/lib/assert.ts';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_INTERRUPT, SQLITE_IOERR_NOT_LEADER } from '../../../base/lib/sqlite-codes.ts';
import { STMT_SETTING, SqlError, type SqlConnection } from '../../sqlite/index.ts';
import { emptyStatement, statementCanceled, transactionAborted } from '../failure.ts';
import { defaultEngineOptions, SLICE_MS } from '../options.ts';
import type { ExecutionRequest } from '../request.ts';
import { countersOf } from '../rows/run-statement.ts';
import type { RunnerFailure } from '../runners/read-messages.ts';
import { RunnerRead } from '../runners/runner-read.ts';
import { digestOf, isUnrepeatableFailure, NO_EFFECT, replay } from '../runners/replay.ts';
import type { StepResult, TransactionStatement } from '../runners/write-messages.ts';
import { wantsForeignKeysOff } from '../text/foreign-keys-pragma.ts';
import type { ClientState } from './client-state.ts';
import { unreadLimitError } from './runner-pages.ts';
import { LongTransaction, type RunnerStep } from './long-transaction.ts';
import { RunnerRows } from './moving-rows.ts';
import type { PendingResponse } from './response.ts';
import type { SqlPosition } from './sql-position.ts';
import { hasEffect, TransactionRecord } from './transaction-record.ts';
import type { Timer } from '../../../base/host/types.ts';

const errorOf = ({ code, message, offset }: RunnerFailure): SqlError => new SqlError(code, message, offset);

export class MovedTransaction {
  readonly #client: ClientState;
  readonly #request: ExecutionRequest;
  readonly #response: PendingResponse;
  readonly #position: SqlPosition;
  /** Resumes the request at the current statement. */
  readonly #resume: () => void;
  /** Cancels the operation that the request is waiting for. */
  #cancel: (() => void) | undefined = undefined;
  /** The step that the request is waiting for. */
  #step: RunnerStep | undefined = undefined;
  /** Whether the client has sent an INTERRUPT that could not stop the request immediately. */
  #isInterrupted = false;
  #interruptTimer: Timer | undefined = undefined;

  constructor(
    client: ClientState,
    request: ExecutionRequest,
    response: PendingResponse,
    position: SqlPosition,
    resume: () => void,
  ) {
    this.#client = client;
    this.#request = request;
    this.#response = response;
    this.#position = position;
    this.#resume = resume;
  }

  /** Moves the transaction to a runner, and runs the current statement there. Throws SqlError. */
  begin(kind: StatementKind): void {
    const client = this.#client;
    const connection = client.connection();
    const record = (client.record ??= new TransactionRecord(client, true));
    // Use the recorded flags if an interrupt has rolled back the transaction, which resets `defer_foreign_keys`.
    const flags = connection.autocommit ? record.flags : connection.flags;
    this.#resetTransaction(connection, kind, true);
    connection.flags = flags;
    client.transaction.mayHaveWritten = true;
    record.exemptFromLimit(record.jobOf(this.#request));
    const long = (client.longTransaction = new LongTransaction(client, record));
    this.#send(long, kind);
    long.begin();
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
        if (needsBegin) connection.execute('BEGIN IMMEDIATE');
      });
    } catch (error) {
      if (error instanceof SqlError) this.#client.statementEnded(kind, error, true);
      throw error;
    }
  }

  /** Runs the current statement of a transaction that has moved. Throws SqlError. */
  run(kind: StatementKind): void {
    const { longTransaction: long, record } = this.#client;
    if (!long!.mayMoveBack) record!.drop();
    // Move back before the record overflows, unless a statement was too slow for the main thread. Once the record is
    // dropped, the transaction cannot move back.
    const isEnding = kind === 'commit' || kind === 'rollback';
    if (!isEnding && long!.mayMoveBack && !record!.hasRoomFor(record!.jobOf(this.#request)))
      this.#moveBack(long!, kind);
    else this.#send(long!, kind);
  }

  #send(long: LongTransaction, kind: StatementKind): void {
    const client = this.#client;
    const { engine, database, level } = client;
    const { mode, mayHaveTail } = this.#request;
    const { offset, usedParameters } = this.#position;
    const { wallMs, seed } = engine.sqlite.timeAndSeed();
    const statement = {
      job: client.record!.jobOf(this.#request),
      mode,
      offset,
      usedParameters,
      timeAndSeed: { wallMs, seed: seed.slice() },
      counters: countersOf(client),
      flags: client.connection().flags,
      guardsForeignKeys: client.transaction.wantsForeignKeysOff,
    };
    const error = engine.writeRejection();
    const rejection = error && { code: error.code, message: error.message, offset: -1 };
    const permissions = { level, database: { key: database.key }, rejection };
    this.#response.transitionTo('inLongWrite');
    this.#response.meter.runnerStarted();
    const step = long.send(
      { kind: 'run', ...statement, ...permissions, mayHaveTail, mayMoveBack: long.mayMoveBack },
      reply => {
        if (reply !== 'return' && !(reply instanceof SqlError)) this.#response.meter.runnerReplied(reply.work);
        this.#continueRequest(() => {
          if (reply === 'return') this.#moveBack(long, kind);
          else if (!(reply instanceof SqlError)) this.#handleReply(long, statement, kind, reply);
          // A ROLLBACK must succeed even if the transaction was aborted while it waited.
          else if (kind === 'rollback') this.#resume();
          else this.#fail(reply);
        });
      },
    );
    this.#step = step;
    this.#cancel = () => long.cancel(step);
    if (this.#isInterrupted) this.#cancelAfterGracePeriod();
  }

  /**
   * Handles an INTERRUPT. Returns true if the caller may cancel the request now. Canceling a write aborts its transaction,
   * so a write first gets `maxStepMs` to finish, as it would on the main thread.
   */
  interrupt(): boolean {
    if (this.#cancel === undefined) return true;
    if (this.#step !== undefined && this.#client.longTransaction?.isQuerying(this.#step) === true) return true;
    this.#isInterrupted = true;
    if (this.#step !== undefined) this.#cancelAfterGracePeriod();
    return false;
  }

  #cancelAfterGracePeriod(): void {
    const { clock, options } = this.#client.engine;
    this.#interruptTimer ??= clock.setTimer(options.maxStepMs || defaultEngineOptions.maxStepMs, () => {
      this.cancel();
      if (this.#response.state !== 'ended') this.#response.failNow(new SqlError(SQLITE_INTERRUPT, 'interrupted'));
    });
  }

  /** Cancels the pending step. The caller must then end or fail the request. */
  cancel(): void {
    const cancel = this.#cancel;
    this.#stopWaiting();
    cancel?.();
  }

  #stopWaiting(): void {
    this.#interruptTimer?.cancel();
    this.#cancel = this.#step = this.#interruptTimer = undefined;
  }

  #continueRequest(work: () => void): void {
    this.#stopWaiting();
    if (this.#response.state === 'ended') return;
    this.#response.transitionTo('running');
    this.#response.guard(work);
  }

  #fail(error: SqlError): void {
    // "Not leader" makes the client retry the request, so `failNow` checks that none of it took effect.
    if (error.code === SQLITE_IOERR_NOT_LEADER) this.#response.failNow(error);
    else this.#response.fail(error);
  }

  // --- Replies --------------------------------------------------------------------------------------------------

  #handleReply(long: LongTransaction, statement: TransactionStatement, kind: StatementKind, result: StepResult): void {
    const client = this.#client;
    const response = this.#response;
    const position = this.#position;
    const { mode, form } = this.#request;
    const { traits, tail, parameterCount, description, isOpen } = result;
    const rows = result.rows && writerOf(result.rows);
    const error = this.#applyEffects(long, statement, kind, result, rows);
    if (isOpen && traits?.isQuery === true && mode === 'query' && (result.hasMore === true || error !== undefined)) {
      return response.stream(new RunnerRows(client.engine, this.#remainingRows(long, statement, result)), () => {});
    }
    if (error !== undefined) return this.#fail(error);
    if (traits === undefined) {
      if (mode !== 'script') throw emptyStatement();
      return response.succeed(false);
    }
    if (mode === 'prepare') {
      if (description !== undefined) form?.compiled?.(description);
      return response.prepared(parameterCount, tail);
    }
    position.goTo(position.offset, position.usedParameters + parameterCount);
    if (position.advance(tail)) this.#resume();
    else if (rows === undefined || mode !== 'query') response.succeed(false);
    else response.deliverRows(rows, false, traits.isQuery);
  }

  /** Applies a runner's reply to the client and the database, like `applyEffects`. Returns the statement's error. */
  #applyEffects(
    long: LongTransaction,
    statement: TransactionStatement,
    kind: StatementKind,
    result: StepResult,
    rows: ByteWriter | undefined,
  ): SqlError | undefined {
    const client = this.#client;
    const connection = client.connection();
    const { sql, key } = this.#request;
    const { traits, tail, counters, changed, isOpen, hasRun } = result;
    let error = result.failure && errorOf(result.failure);
    if (traits !== undefined && (traits.sqlFlags & STMT_SETTING) !== 0) {
      // Compile the PRAGMA on the client's connection too. That applies the setting and keeps the connection from being closed.
      client.finish(key, client.compile(this.#request, statement.offset)!);
    }
    const record = client.record!;
    if (result.read !== undefined) record.addUnchecked({ ...statement, ...result.read, rowid: undefined });
    if (hasRun === true && traits !== undefined) {
      client.copyCounters(counters);
      if (result.hasNoEffect === true) record.addUnchecked({ ...statement, resultDigest: NO_EFFECT, rowid: undefined });
      else if (isUnrepeatableFailure(traits, error)) record.drop();
      if (isOpen && hasEffect(traits, kind, error)) {
        const resultDigest = digestOf(
          error === undefined ? { result: rows, error } : { result: undefined, error },
          counters,
        );
        record.addUnchecked({
          ...statement,
          resultDigest,
          rowid: error === undefined ? counters.lastInsertId : undefined,
        });
      }
      if (error === undefined && !traits.isReadOnly) client.transaction.writes++;
      if (kind === 'pragma' && client.storedValues) {
        client.transaction.wantsForeignKeysOff = wantsForeignKeysOff(
          sql,
          statement.offset,
          tail,
          client.transaction.wantsForeignKeysOff,
        );
      }
      // If the rows exceed the memory limit, roll back the whole transaction: the runner can no longer undo just this statement.
      const rejection = isOpen ? unreadLimitError(client, result.rows) : undefined;
      error = rejection ?? error;
      if (rejection !== undefined) connection.rollBack();
    }
    if (isOpen && !connection.autocommit) connection.flags = result.flags;
    else connection.rollBack();
    if (changed !== undefined) {
      error = long.pages.publish(changed, undefined);
      if (error === undefined) this.#response.published(client.database.store.newest, tail);
    }
    client.statementEnded(kind, error, true);
    return error;
  }

  /** Returns the result of a query whose first chunk has arrived. */
  #remainingRows(long: LongTransaction, { job }: TransactionStatement, first: StepResult): RunnerRead<undefined> {
    const { engine, record } = this.#client;
    const { clock, unread } = engine;
    let step: RunnerStep | undefined;
    const receive = (reply: StepResult | SqlError | 'return'): void => {
      step = undefined;
      assert(reply !== 'return', 'a query needs nothing from the main thread');
      if (reply instanceof SqlError) return read.failed(reply);
      const { rows, hasMore, failure } = reply;
      if (reply !== first && reply.read !== undefined) record!.extendLastDigest(reply.read);
      if (reply !== first) this.#response.meter.runnerReplied(reply.work);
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

  // --- Moving back to the main thread ---------------------------------------------------------------------------

  /** Replays the transaction on the client's connection, and then runs the current statement there. */
  #moveBack(long: LongTransaction, kind: StatementKind): void {
    const client = this.#client;
    const { engine, holder, record } = client;
    const connection = client.connection();
    const { flags } = connection;
    const statements = record!.statements!.values();
    client.longTransaction = undefined;
    long.close();
    record!.drop();
    // Replay with the ANALYZE statistics that produced the recorded results. Outdated statistics are reloaded after the transaction.
    client.transaction.hasNewSchema ||= long.hasDiverged;
    this.#resetTransaction(connection, kind, record!.needsBegin, !long.hasDiverged);
    const replaySlice = (): void => {
      if (client.record !== record) throw transactionAborted(client.abortCause ?? 'it has ended');
      const startMs = engine.clock.monotonicMs();
      try {
        for (const recorded of statements) {
          replay(connection, recorded, engine.options);
          if (engine.clock.monotonicMs() - startMs >= SLICE_MS) return this.#yieldToClients(startMs, replaySlice);
        }
        // Start a read, so that the transaction keeps this version even if it has not written and the lock is released.
        connection.execute('SELECT 1 FROM sqlite_schema LIMIT 0');
      } catch (error) {
        if (error instanceof SqlError) holder.abort(error);
        throw error;
      }
      connection.flags = flags;
      client.statementEnded(kind, undefined, true);
      this.#resume();
    };
    replaySlice();
  }

  /** Lets other clients run. A partly replayed transaction is aborted if its request ends meanwhile. */
  #yieldToClients(startMs: number, next: () => void): void {
    const { engine, holder } = this.#client;
    this.#response.transitionTo('inLongWrite');
    this.#cancel = () => holder.abort(statementCanceled());
    engine.pause.recordStep(startMs);
    engine.pause.whenResumed(() => this.#response.whenReady(() => this.#continueRequest(next)));
  }
}

export function writerOf(bytes: Uint8Array): ByteWriter {
  const writer = new ByteWriter(bytes.length);
  writer.raw(bytes);
  return writer;
}
