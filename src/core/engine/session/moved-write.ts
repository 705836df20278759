/** Restarts a slow write on a runner (`long-write.ts`), with its whole transaction if that began in the same SQL string. */

import type { StatementKind } from '../../../base/sql/statements.ts';
import { SQLITE_IOERR_NOT_LEADER } from '../../../base/lib/sqlite-codes.ts';
import type { ClientCounters, SqlConnection, SqlStatement } from '../../sqlite/index.ts';
import { clientClosed } from '../failure.ts';
import type { ExecutionRequest } from '../request.ts';
import { findCommitOrEnd, isLongDml } from '../text/sql-text.ts';
import { countersOf } from '../rows/run-statement.ts';
import type { ClientState } from './client-state.ts';
import { LongWrite, mayCompileOnRunner, mayMoveToRunner, writeJobOf, type LongWriteOutcome } from './long-write.ts';
import { MovedTransaction, writerOf } from './moved-transaction.ts';
import { mayMoveTransaction } from './recorded-step.ts';
import type { PendingResponse } from './response.ts';
import type { SqlPosition } from './sql-position.ts';

/** DML longer than this can take a second to compile, which justifies moving its transaction to a runner. */
const SLOW_COMPILE_BYTES = 4 * 1024 * 1024;

export class MovedWrite {
  readonly #client: ClientState;
  readonly #request: ExecutionRequest;
  readonly #response: PendingResponse;
  readonly #position: SqlPosition;
  /** Resumes the request at the current statement, on the client's connection. */
  readonly #resume: () => void;
  /** The write, while it runs on another thread. */
  #longWrite: LongWrite | undefined = undefined;
  /** The open transaction, if this request began it. */
  #scriptTransaction: ScriptTransaction | undefined = undefined;
  #movedTransaction: MovedTransaction | undefined = undefined;
  /** Whether the runner handed the transaction back to the dedicated connection. The client still holds the lock. */
  staysOnMainThread = false;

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

  /** Runs this request's statements on a runner if their transaction spans several requests. Created at first use. */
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

  /** Whether the current statement may move to a runner if it is slow. */
  mayMoveToRunner(statement: SqlStatement, kind: StatementKind): boolean {
    if (!this.#client.inTransaction) return mayMoveToRunner(this.#client, statement, kind);
    return this.#scriptTransaction?.mayMoveToRunner(kind, this.#position.offset) === true;
  }

  /** Whether the next statement is so long that a runner must compile it, to avoid blocking other clients. */
  get mayCompileOnRunner(): boolean {
    const { offset } = this.#position;
    if (!this.#client.inTransaction) return mayCompileOnRunner(this.#client, this.#request, offset);
    const { sql, mode } = this.#request;
    if (this.#scriptTransaction?.mayMoveToRunner('change', offset) === true) return isLongDml(sql, offset);
    if (sql.length - offset <= SLOW_COMPILE_BYTES || mode === 'prepare') return false;
    return mayMoveTransaction(this.#client) && isLongDml(sql, offset, SLOW_COMPILE_BYTES);
  }

  /** Must be called after each autocommit statement, and each BEGIN. */
  autocommitEnded(kind: StatementKind): void {
    const { mode, sql } = this.#request;
    const { offset, usedParameters } = this.#position;
    const isBegun = kind === 'begin' && mode === 'script' && !this.staysOnMainThread;
    this.#scriptTransaction = isBegun ? new ScriptTransaction(this.#client, sql, offset, usedParameters) : undefined;
  }

  /** Restarts the current write on a runner. The write must have changed nothing on the main thread. Throws SqlError. */
  begin(kind: StatementKind): void {
    const client = this.#client;
    const position = this.#position;
    const connection = client.connection();
    const transaction = client.inTransaction ? this.#scriptTransaction : undefined;
    if (client.inTransaction && transaction?.mayMoveToRunner(kind, position.offset) !== true)
      return this.movedTransaction.begin(kind);
    transaction?.rollBack(connection);
    const { offset, usedParameters } = transaction ?? position;
    position.goTo(offset, usedParameters);
    const isTransaction = transaction !== undefined;
    const ended = (): void => client.statementEnded(isTransaction ? 'rollback' : kind, undefined);
    connection.endLeftoverRead();
    if (client.isHalfClosed) {
      ended();
      throw clientClosed();
    }
    this.#response.transitionTo('inLongWrite');
    const job = writeJobOf(client, this.#request, offset, usedParameters, isTransaction);
    const long = new LongWrite(client, job, outcome => this.#onWriteEnded(outcome, isTransaction));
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

  #onWriteEnded(outcome: LongWriteOutcome, isTransaction: boolean): void {
    const { error, version, computedMs } = outcome;
    const client = this.#client;
    const { database, engine, holder } = client;
    const response = this.#response;
    const long = this.#longWrite!;
    this.#longWrite = undefined;
    const { maxStepMs, maxFastWriteMs } = engine.options;
    // After most errors, SQLite leaves the transaction open and the client continues. To reproduce that, keep the lock and
    // rerun the transaction on this thread, where it fails again, provided that it was fast enough.
    const runsAgain = outcome.isRefused || (outcome.isOpen && computedMs < (maxStepMs || Infinity));
    if (outcome.script !== undefined) {
      if (!runsAgain) response.meter.recordScript(outcome.script);
      response.meter.runnerReplied(outcome.work);
    }
    response.transitionTo('running');
    if (runsAgain) {
      this.staysOnMainThread = true;
      database.lock.transfer(long, holder);
      response.whenReady(() => response.guard(this.#resume));
      return;
    }
    client.copyCounters(outcome.counters);
    if (client.openConnection !== undefined) client.openConnection.flags = outcome.flags;
    if (version > 0) response.published(version, outcome.tail);
    if (!isTransaction && computedMs < maxFastWriteMs / 2) database.slowWrites.delete(this.#request.key);
    if (error === undefined) return this.#continueAfterWrite(outcome);
    // The client thinks that its transaction is open, so require a ROLLBACK, although this thread rolled it back before the move.
    if (outcome.isOpen) client.rejectUntilRollback(error.message);
    // "Not leader" makes the client retry the request, so `failNow` checks that none of it took effect.
    if (error.code === SQLITE_IOERR_NOT_LEADER) response.failNow(error);
    else response.fail(error);
  }

  #continueAfterWrite({ rows, tail, parameterCount }: LongWriteOutcome): void {
    const response = this.#response;
    const position = this.#position;
    position.goTo(position.offset, position.usedParameters + parameterCount);
    if (position.advance(tail)) {
      this.#client.engine.clock.defer(() => response.whenReady(() => response.guard(this.#resume)));
    } else if (rows === undefined || this.#request.mode !== 'query') {
      response.succeed(false);
    } else {
      response.deliverRows(writerOf(rows), false);
    }
  }
}

/**
 * A transaction whose BEGIN and COMMIT are in the same SQL string. The client sees none of it before the COMMIT, so the
 * whole transaction can restart on a runner if one statement is slow.
 */
class ScriptTransaction {
  readonly #client: ClientState;
  readonly #sql: Uint8Array;
  /** The byte offset of the BEGIN in the SQL string. */
  readonly offset: number;
  /** The number of parameters that earlier statements consumed. */
  readonly usedParameters: number;
  /** The client's counters at BEGIN. */
  readonly #countersAtBegin: ClientCounters;
  /** The settings of the client's connection at BEGIN. */
  readonly #flagsAtBegin: number;
  /** The offset of the next keyword that could end the transaction. */
  #endOffset: number;

  constructor(client: ClientState, sql: Uint8Array, offset: number, usedParameters: number) {
    this.#client = client;
    this.#sql = sql;
    this.offset = offset;
    this.usedParameters = usedParameters;
    this.#countersAtBegin = countersOf(client);
    this.#flagsAtBegin = client.connection().flags;
    this.#endOffset = offset;
  }

  /** Whether the transaction may move to a runner if the statement at `offset` is slow. */
  mayMoveToRunner(kind: StatementKind, offset: number): boolean {
    const { isThreadBound, ownsWriteLock, engine } = this.#client;
    if (isThreadBound || !ownsWriteLock || engine.writeRunners?.isAvailable !== true) return false;
    if (kind !== 'change' && kind !== 'other') return false;
    if (this.#endOffset <= offset) this.#endOffset = findCommitOrEnd(this.#sql, offset);
    return this.#endOffset < this.#sql.length;
  }

  /** Rolls the transaction back on the client's connection. The client keeps the write lock. */
  rollBack(connection: SqlConnection): void {
    connection.rollBack();
    connection.flags = this.#flagsAtBegin;
    this.#client.copyCounters(this.#countersAtBegin);
  }
}
