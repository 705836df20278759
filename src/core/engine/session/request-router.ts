/**
 * Decides where a request compiles and runs its SQL.
 *
 * 1. An autocommit read compiles and runs on the committed version, on a shared connection (`shared-read.ts`).
 * 2. An autocommit write joins a write group if it can (`group-request.ts`).
 * 3. Everything else runs on the client's dedicated connection (`dedicated-statements.ts`).
 *
 * `response.ts` decides when the response may be sent.
 */

import type { SqlError } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import {
  clientClosed,
  databaseLocked,
  emptyStatement,
  needsLeaderError,
  statementCanceled,
  statementTailError,
} from '../failure.ts';
import { GroupWrite } from './group-request.ts';
import { mayCompileOnRunner } from './moved-write.ts';
import { DedicatedStatements } from './dedicated-statements.ts';
import type { ReadStatement } from '../database/readers.ts';
import { expectsRows, type ExecutionRequest } from '../rows/request.ts';
import { checkNoTail } from '../text/execution-mode.ts';
import type { ResponseSink } from '../response-sink.ts';
import { PendingResponse } from './response.ts';
import { readBeforeBarrier, streamRead } from './shared-read.ts';
import { hasStatement, statementKind } from '../text/sql-text.ts';

/** Longer SQL strings wait until a pause (`pause.ts`) ends. Shorter ones compile fast enough to run during it. */
const LONG_SQL_BYTES = 4096;

export class RequestRouter {
  readonly #client: ClientState;
  readonly #request: ExecutionRequest;
  readonly response: PendingResponse;
  /** Runs statements on the client's dedicated connection. Created when the first statement needs that connection. */
  #dedicated: DedicatedStatements | undefined = undefined;

  constructor(client: ClientState, request: ExecutionRequest, sink: ResponseSink) {
    this.#client = client;
    this.#request = request;
    this.response = new PendingResponse(client, request, sink);
  }

  start(): void {
    this.response.guard(() => this.#run());
  }

  #run(): void {
    const { form, mode } = this.#request;
    // HTTP requests (`form`) use shared connections only for queries.
    const isHttpNonQuery = form !== undefined && mode !== 'query';
    if (isHttpNonQuery || this.#client.needsDedicatedConnection || this.#dedicated?.hasBegun === true)
      this.#runDedicated();
    else this.#runShared();
  }

  #runDedicated(): void {
    if (this.#client.isLocal) throw needsLeaderError();
    this.#dedicated ??= new DedicatedStatements(this.#client, this.#request, this.response, () => this.start());
    this.#dedicated.run();
  }

  /** Compiles the SQL on the committed version, and routes it by its kind. Throws SqlError. */
  #runShared(): void {
    const { database, engine } = this.#client;
    const request = this.#request;
    const { mode } = request;
    const response = this.response;
    const isLongText = request.sql.length > LONG_SQL_BYTES;
    if (isLongText && mayCompileOnRunner(this.#client, request)) return this.#runDedicated();
    if (isLongText && engine.pause.isActive) return response.retryAfterPause(() => this.start());
    const startMs = isLongText ? engine.clock.monotonicMs() : undefined;
    const compiled = database.readerPool(engine.sqlite).compile(request);
    if (startMs !== undefined) engine.pause.recordStep(startMs);
    if (this.#client.isLocal && (compiled.kind === 'write' || compiled.kind === 'session')) throw needsLeaderError();
    switch (compiled.kind) {
      case 'read':
        this.#runRead(compiled.read);
        return;
      case 'write':
        checkNoTail(request, compiled.tail);
        if (mode === 'prepare') {
          response.dependOnCommitted();
          response.prepared(compiled.parameterCount, compiled.tail);
        } else if (expectsRows(request) || !compiled.mayJoinGroup || !this.#joinGroup()) {
          this.#runDedicated();
        }
        return;
      case 'session':
        this.#runDedicated();
        return;
      case 'empty':
        if (mode !== 'script') throw emptyStatement();
        response.succeed(true);
        return;
      case 'error':
        if (this.#client.isLocal) throw compiled.error;
        // The SQL may refer to a table that another client has just created. Try again once it is committed.
        database.commitGroup();
        if (response.mayRetry) return response.retryWhenCommitted(() => this.start());
        response.dependOnCommitted();
        throw compiled.error;
    }
  }

  #runRead(read: ReadStatement): void {
    this.#client.engine.readCount++;
    const request = this.#request;
    const { mode } = request;
    const response = this.response;
    if (hasStatement(request.sql, read.tail) && !request.mayHaveTail) {
      read.reader.abandon(read);
      if (mode === 'script') return this.#runDedicated();
      response.dependOnCommitted();
      throw statementTailError();
    } else if (mode === 'prepare') {
      const { parameterCount } = read.statement;
      read.reader.abandon(read);
      response.dependOnCommitted();
      response.prepared(parameterCount, read.tail);
    } else if (response.mustWaitForBarrier) {
      if (!readBeforeBarrier(read, request, this.#client, response)) response.retryAfterBarrier(() => this.start());
    } else {
      const run = (): void => streamRead(read, request, this.#client, response);
      if (this.#client.isLocal || read.isLong || response.hasValidEvidence) run();
      else this.#client.engine.readCommitted(run);
    }
  }

  #joinGroup(): boolean {
    return new GroupWrite(this.#client, this.#request, this.response, () => this.#runDedicated()).join();
  }

  // --- From the session -----------------------------------------------------------------------------------------

  /** Stops a request that waits for pages, the lock or a retry, or runs on another thread. Otherwise returns `executed`. */
  interrupt(): 'stopped' | 'executed' {
    if (!this.mayCancelNow()) return 'executed';
    const { state } = this.response;
    if (state === 'draining') this.response.endStream(statementCanceled());
    else if (!this.#isStoppable && state !== 'waitingToRetry' && !this.waitsForPages) return 'executed';
    this.#dedicated?.stop();
    this.response.meter.fail();
    this.response.end();
    return 'stopped';
  }

  /** Whether the request can be canceled now. A write in a moved transaction first gets time to finish, and is canceled later. */
  mayCancelNow(): boolean {
    return !this.isInLongWrite || this.#dedicated!.interrupt();
  }

  /**
   * Fails a write that waits for the lock or runs on another thread, because the client is leaving. Any other request
   * runs to completion (design rules, "Clients that leave").
   */
  failPendingWrite(): void {
    // Let a moved transaction's statement finish, since most are short. `Session.cancelResult` stops the long ones.
    if (!this.#isStoppable || (this.#dedicated!.isInInteractiveMove && !this.#client.isDisconnected)) return;
    const isWaiting = this.response.state === 'waitingForLock';
    this.#dedicated!.stop();
    if (isWaiting) this.response.fail(databaseLocked());
    else this.response.failNow(clientClosed());
  }

  /** Fails the request if it is a write on a runner. The database stays unchanged. */
  endLongWrite(error: SqlError): void {
    if (this.isInLongWrite) this.failIfRunning(error);
  }

  get isInLongWrite(): boolean {
    return this.response.state === 'inLongWrite';
  }

  get waitsForLock(): boolean {
    return this.response.state === 'waitingForLock';
  }

  get waitsForPages(): boolean {
    return this.response.state === 'waitingForPages';
  }

  /** Fails a request that waits for pages or the lock, or a write on another thread, or ends the result of a read. */
  cancelWork(error: SqlError): void {
    if (this.#isStoppable || this.waitsForPages) this.failIfRunning(error);
    else this.response.endStream(error);
  }

  /** Ends the result of a read, or its wait for pages. A write continues (design rules, "Clients that leave"). */
  cancelRead(error: SqlError): void {
    if (this.waitsForPages && statementKind(this.#request.sql) !== 'change') this.failIfRunning(error);
    else this.response.endStream(error);
  }

  /** Whether a write waits for the lock, or runs on another thread. */
  get #isStoppable(): boolean {
    return this.waitsForLock || this.isInLongWrite;
  }

  /**
   * Fails the request if it is still running. Called when the session ends or its work is canceled. If the request has
   * already run, the client gets the response when its outcome is known.
   */
  failIfRunning(error: SqlError): void {
    const { state } = this.response;
    if (this.#isStoppable) this.#dedicated!.stop();
    else if (state === 'draining') this.response.endStream(error);
    else if (state !== 'running' && state !== 'waitingToRetry' && !this.waitsForPages) return;
    this.response.failNow(error);
  }
}
