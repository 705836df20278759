/** Decides when a slow statement restarts on a write runner, and restarts it: alone (`long-write.ts`) or with its transaction. */

import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_IOERR_NOT_LEADER } from '../../../base/lib/sqlite-codes.ts';
import { STMT_DEFINES_SCHEMA, type SqlStatement } from '../../sqlite/index.ts';
import { clientClosed } from '../failure.ts';
import { TRANSACTION_MOVE_FACTOR } from '../options.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { isLongDml, statementName } from '../text/sql-text.ts';
import type { ClientState } from './client-state.ts';
import { LongWrite, writeJobOf, type LongWriteOutcome } from './long-write.ts';
import { MovedTransaction, writerOf } from './moved-transaction.ts';
import type { PendingResponse } from './response.ts';
import { slowPathOf, UNCOMPILED_WRITE } from './slow-path.ts';
import type { SqlPosition } from './sql-position.ts';

/** DML longer than this can take a second to compile, which justifies moving its transaction to a runner. */
const SLOW_COMPILE_BYTES = 4 * 1024 * 1024;
/** A statement with larger parameters is slow because of their size, and a move would copy them twice. */
const LARGE_PARAMETER_BYTES = 8 * 1024 * 1024;
/** Statements that read whole tables, and are therefore slow in a database with more than `LARGE_DATABASE_PAGES` pages. */
const FULL_SCAN_STATEMENTS: ReadonlySet<string> = new Set(['ANALYZE', 'CREATE INDEX', 'REINDEX', 'VACUUM']);
const LARGE_DATABASE_PAGES = 4096;

/** Whether the next statement is so long that a runner must compile it, to avoid blocking other clients. */
export function mayCompileOnRunner(
  client: ClientState,
  { mode, sql }: ExecutionRequest,
  position?: SqlPosition,
): boolean {
  const isInteractive = client.inTransaction && position?.isAfterBegin !== true;
  if (!isLongDml(sql, position?.offset ?? 0, isInteractive ? SLOW_COMPILE_BYTES : undefined)) return false;
  return !client.isLocal && mode !== 'prepare' && slowPathOf(client, UNCOMPILED_WRITE, 'change') !== 'none';
}

export class MovedWrite {
  readonly #client: ClientState;
  readonly #request: ExecutionRequest;
  readonly #response: PendingResponse;
  readonly #position: SqlPosition;
  /** Resumes the request at the current statement, on the client's connection. */
  readonly #resume: () => void;
  /** The write, while it runs on another thread. */
  #longWrite: LongWrite | undefined = undefined;
  #movedTransaction: MovedTransaction | undefined = undefined;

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

  /** Runs this request's statements while their transaction is on a runner. Created at first use. */
  get movedTransaction(): MovedTransaction {
    this.#movedTransaction ??= new MovedTransaction(
      this.#client,
      this.#request,
      this.#response,
      this.#position,
      this.#resume,
    );
    return this.#movedTransaction;
  }

  /** Returns how long the current statement may run on the main thread before it moves. With 0, it is not tried there. */
  mainThreadMs(statement: SqlStatement): number {
    const { engine, inTransaction } = this.#client;
    const { maxFastWriteMs, maxStepMs } = engine.options;
    if (!inTransaction || this.#position.isAfterBegin) return this.#isKnownToBeSlow(statement) ? 0 : maxFastWriteMs;
    const isLarge = (this.#request.parameters?.bytes.length ?? 0) > LARGE_PARAMETER_BYTES;
    return Math.min(isLarge ? Infinity : TRANSACTION_MOVE_FACTOR * maxFastWriteMs, maxStepMs || Infinity);
  }

  #isKnownToBeSlow({ sqlFlags }: SqlStatement): boolean {
    const { slowWrites, store } = this.#client.database;
    const { offset } = this.#position;
    if (offset === 0 && slowWrites.has(this.#request.key)) return true;
    if (store.size <= LARGE_DATABASE_PAGES) return false;
    const name = statementName(this.#request.sql, offset);
    // CREATE INDEX IF NOT EXISTS is fast if the index exists, in which case the statement does not define anything.
    return FULL_SCAN_STATEMENTS.has(name) && (name !== 'CREATE INDEX' || (sqlFlags & STMT_DEFINES_SCHEMA) !== 0);
  }

  /**
   * Restarts the current statement on a runner. `flags` are the settings from before its attempt on the main thread, whose rollback
   * resets `defer_foreign_keys`. Throws SqlError.
   */
  begin(kind: StatementKind, flags: number, isRead = false): void {
    const client = this.#client;
    if (client.inTransaction) return this.movedTransaction.begin(kind, flags, isRead);
    const connection = client.connection();
    const ended = (): void => client.statementEnded(kind, undefined);
    connection.endLeftoverRead();
    if (client.isHalfClosed) {
      ended();
      throw clientClosed();
    }
    this.#response.transitionTo('inLongWrite');
    const job = writeJobOf(client, this.#request, this.#position, flags);
    const long = new LongWrite(client, job, outcome => this.#onWriteEnded(outcome));
    this.#longWrite = long;
    client.transferLock(long);
    // End the statement on this thread first, because the write may fail before `begin` returns.
    ended();
    long.begin();
  }

  /** Handles an INTERRUPT. Returns true if the caller may cancel the request now. */
  interrupt(): boolean {
    return this.#movedTransaction?.interrupt() ?? true;
  }

  /** Cancels the write, if any. The caller must end the request or fail it. */
  cancel(): void {
    this.#movedTransaction?.cancel();
    this.#longWrite?.cancel();
    this.#longWrite = undefined;
  }

  #onWriteEnded(outcome: LongWriteOutcome): void {
    const { error, version, computedMs } = outcome;
    const client = this.#client;
    const { database, engine } = client;
    const response = this.#response;
    this.#longWrite = undefined;
    if (outcome.work !== undefined) response.meter.runnerReplied(outcome.work);
    response.transitionTo('running');
    client.copyCounters(outcome.counters);
    if (client.openConnection !== undefined) client.openConnection.flags = outcome.flags;
    if (version > 0) response.published(version, outcome.tail);
    if (computedMs < engine.options.maxFastWriteMs / 2) database.slowWrites.delete(this.#request.key);
    if (error === undefined) return this.#continueAfterWrite(outcome);
    // "Not leader" makes the client retry the request, so `failNow` checks that none of it took effect.
    if (error.code === SQLITE_IOERR_NOT_LEADER) response.failNow(error);
    else response.fail(error);
  }

  #continueAfterWrite({ rows, tail, parameterCount }: LongWriteOutcome): void {
    const response = this.#response;
    if (this.#position.advance(tail, parameterCount)) {
      this.#client.engine.clock.defer(() => response.whenReady(() => response.guard(this.#resume)));
    } else if (rows === undefined || this.#request.mode !== 'query') {
      response.succeed(false);
    } else {
      response.deliverRows(writerOf(rows), false);
    }
  }
}
