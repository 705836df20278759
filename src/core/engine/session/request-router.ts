/**
 * Decides where a request compiles and runs its SQL.
 *
 * 1. An autocommit read compiles and runs on the committed version, on a shared connection (`shared-read.ts`).
 * 2. An autocommit write joins a write group if it can (`group-request.ts`).
 * 3. Everything else runs on the client's dedicated connection (`dedicated-statements.ts`).
 *
 * `response.ts` decides when the response may be sent.
 */

import { emptyStatement, needsLeaderError, statementTailError } from '../failure.ts';
import { GroupWrite } from './group-request.ts';
import { mayCompileOnRunner } from './moved-write.ts';
import { DedicatedStatements } from './dedicated-statements.ts';
import type { ReadStatement } from '../database/readers.ts';
import { expectsRows } from '../rows/request.ts';
import { checkNoTail } from '../text/execution-mode.ts';
import { readBeforeBarrier, streamRead } from './shared-read.ts';
import { hasStatement } from '../text/sql-text.ts';
import type { RunningRequest } from './running-request.ts';

/** Longer SQL strings wait until a pause (`pause.ts`) ends. Shorter ones compile fast enough to run during it. */
const LONG_SQL_BYTES = 4096;

export class RequestRouter {
  readonly #running: RunningRequest;
  /** Runs statements on the client's dedicated connection. Created when the first statement needs that connection. */
  #dedicated: DedicatedStatements | undefined = undefined;

  constructor(running: RunningRequest) {
    this.#running = running;
  }

  start(): void {
    this.#running.response.guard(() => this.#run());
  }

  #run(): void {
    const { form, mode } = this.#running.request;
    // HTTP requests (`form`) use shared connections only for queries.
    const isHttpNonQuery = form !== undefined && mode !== 'query';
    if (isHttpNonQuery || this.#running.client.needsDedicatedConnection || this.#dedicated?.hasBegun === true)
      this.#runDedicated();
    else this.#runShared();
  }

  #runDedicated(): void {
    if (this.#running.client.isLocal) throw needsLeaderError();
    this.#dedicated ??= new DedicatedStatements(this.#running, () => this.start());
    this.#dedicated.run();
  }

  /** Compiles the SQL on the committed version, and routes it by its kind. Throws SqlError. */
  #runShared(): void {
    const { database, engine } = this.#running.client;
    const { request, response } = this.#running;
    const { mode } = request;
    const isLongText = request.sql.length > LONG_SQL_BYTES;
    if (isLongText && mayCompileOnRunner(this.#running.client, request)) return this.#runDedicated();
    if (isLongText && engine.pause.isActive) return response.retryAfterPause(() => this.start());
    const startMs = isLongText ? engine.clock.monotonicMs() : undefined;
    const compiled = database.readerPool(engine.sqlite).compile(request);
    if (startMs !== undefined) engine.pause.recordStep(startMs);
    if (this.#running.client.isLocal && (compiled.kind === 'write' || compiled.kind === 'session'))
      throw needsLeaderError();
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
        if (this.#running.client.isLocal) throw compiled.error;
        // The SQL may refer to a table that another client has just created. Try again once it is committed.
        database.commitGroup();
        if (response.mayRetry) return response.retryWhenCommitted(() => this.start());
        response.dependOnCommitted();
        throw compiled.error;
    }
  }

  #runRead(read: ReadStatement): void {
    this.#running.client.engine.readCount++;
    const { request, response } = this.#running;
    const { mode } = request;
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
      if (!readBeforeBarrier(read, this.#running)) response.retryAfterBarrier(() => this.start());
    } else {
      const run = (): void => streamRead(read, this.#running);
      if (this.#running.client.isLocal || read.isLong || response.hasValidEvidence) run();
      else this.#running.client.engine.readCommitted(run);
    }
  }

  #joinGroup(): boolean {
    return new GroupWrite(this.#running, () => this.#runDedicated()).join();
  }
}
