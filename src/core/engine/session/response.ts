/**
 * Decides when the response to a request may be sent, and delivers it.
 *
 * A response is sent once the newest version that it could have seen is committed, and this node is known to have been
 * the leader after the execution (design rules, "When a response may leave"). This also applies to errors: a UNIQUE
 * violation can be caused by a row that is never committed. Only the time limit error is sent at once, because it
 * reveals nothing about the data. A transaction that holds the write lock confirms leadership only once
 * (`LockConfirmation`), and may respond early (`early-responses.ts`).
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { assert, AssertionError } from '../../../base/lib/assert.ts';
import {
  SQLITE_ERROR,
  SQLITE_INTERRUPT,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_READONLY,
} from '../../../base/lib/sqlite-codes.ts';
import { catchSqlError, SqliteCrashError, SqlError } from '../../sqlite/index.ts';
import type { ClientState, LeadershipProof } from './client-state.ts';
import { PendingReceipt } from '../database/receipts.ts';
import type { RowCursor } from '../rows/cursor.ts';
import { leadershipLost, resultCanceled } from '../failure.ts';
import type { DoneCallback } from '../replicator.ts';
import type { StreamResponse } from './interfaces.ts';
import type { ResponseSink } from '../response-sink.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import type { RunnerFallback } from '../runners/fast-read.ts';
import { StatementMeter } from '../statistics/meter.ts';
import { parseBeginConcurrent } from '../text/sql-text.ts';
import type { RunnerRows } from './moving-rows.ts';
import { RowProducer } from './row-stream.ts';

export type RequestState =
  | 'running'
  | 'waitingToRetry'
  | 'waitingForPages'
  | 'inGroup'
  | 'waitingForLock'
  | 'inLongWrite'
  | 'waitingForCommit'
  | 'streaming'
  | 'draining'
  | 'ended';

/** The allowed state transitions. In addition, `running` may go to any state, and any state may go to `ended`. */
const TRANSITIONS: Readonly<Record<Exclude<RequestState, 'running'>, readonly RequestState[]>> = {
  /** The request will restart: after a pause, after the lock barrier, or after a commit that may create a table that it needs. */
  waitingToRetry: ['running'],
  /** The request has not begun to run (`prefetch.ts`). */
  waitingForPages: ['running'],
  /** The request's statement is part of a write group. */
  inGroup: ['running', 'waitingForCommit'],
  waitingForLock: ['running', 'waitingForCommit'],
  /** A runner is executing the request's statement. */
  inLongWrite: ['running'],
  /** The response is ready, and waits until it may be sent. */
  waitingForCommit: [],
  /** The client reads rows while they are produced. */
  streaming: [],
  /** A read runs that was not sent as a query, so the client gets no rows. */
  draining: ['running'],
  /** The request is over, with or without a response. */
  ended: [],
};

export class PendingResponse implements StreamResponse {
  readonly #client: ClientState;
  readonly #sink: ResponseSink;
  readonly meter: StatementMeter;
  readonly #request: ExecutionRequest;
  /** The request's read evidence, unless it began in a transaction. */
  readonly #evidence: ExecutionRequest['evidence'];
  readonly #clockReadsAtStart: number;
  #state: RequestState = 'running';
  /** Whether the request has ever been in the queue for the write lock. */
  hasWaitedForLock = false;
  /** The rowids that the COMMIT of an optimistic transaction has reassigned. */
  newRowids: readonly bigint[] | undefined = undefined;
  #stream: RowProducer | undefined = undefined;
  /** The newest version that the response could depend on. */
  #version: number;
  /** Whether the last statement created `#version`. If so, that version's commit also confirms leadership. */
  #createdVersion = false;
  /** Whether a statement of the request has created a version. */
  #hasPublished = false;
  /** Whether a statement before the current one has created a version. */
  #hasEarlierWrite = false;
  /** How many statements the request has reached. A statement that restarts counts again. */
  #statementCount = 0;
  /** Whether the request has failed while its first statement was waiting to start. */
  #hasFailedUnstarted = false;
  /** The database's `undoCount` when `#version` was set. If it has changed, `#version` may have been undone. */
  #undoCount: number;
  #hasRetried = false;
  /** Whether the request has waited at the lock barrier. Once is enough, because later lock holders began after this request. */
  #hasPassedBarrier = false;
  /** The current statement's receipt. Set if the statement created a version and the client has a tag. */
  #receipt: PendingReceipt | undefined = undefined;

  constructor(client: ClientState, request: ExecutionRequest, sink: ResponseSink) {
    this.#client = client;
    this.#sink = sink;
    this.meter = client.meter = new StatementMeter(client.engine.statistics, client.database.key, request, client);
    this.#request = request;
    this.#evidence = client.inTransaction ? undefined : request.evidence;
    this.#clockReadsAtStart = client.engine.sqlite.vfs.clockReadCount;
    this.#version = client.isLocal ? 0 : client.database.store.newest;
    this.#undoCount = client.database.undoCount;
  }

  get state(): RequestState {
    return this.#state;
  }

  transitionTo(state: RequestState): void {
    // Do not use `assert`: it would build the message on every call.
    if (state === this.#state || (this.#state !== 'running' && !TRANSITIONS[this.#state].includes(state))) {
      throw new AssertionError(`a request went from ${this.#state} to ${state}`);
    }
    this.#state = state;
    if (state === 'running') this.meter.endWait();
    if (state !== 'waitingForLock') return;
    this.hasWaitedForLock = true;
    this.meter.beginWait('lock');
  }

  /** Ends the request. Does nothing if it has ended. */
  end(): void {
    if (this.#state === 'ended') return;
    this.#state = 'ended';
    this.meter.end(this.#request.mode === 'prepare');
    this.#client.meter = undefined;
    this.#client.holder.requestEnded();
  }

  /** Runs `work`, and sends any SqlError that it throws to the client. */
  guard(work: () => void): void {
    const { engine } = this.#client;
    try {
      engine.sqlite.run(work);
    } catch (error) {
      if (error instanceof SqliteCrashError) {
        engine.onSqliteCrash(error);
        // If the connection had state, `onSqliteCrash` has ended the session and already failed this request.
        if (this.#state !== 'ended') this.failNow(new SqlError(SQLITE_ERROR, error.message));
      } else if (error instanceof SqlError) {
        this.fail(error);
      } else {
        throw error;
      }
    }
  }

  // --- What the response depends on -----------------------------------------------------------------------------

  /** Makes the response depend on the newest version. Throws SqlError if part of the request was undone. */
  dependOnNewest(): void {
    const { database, engine } = this.#client;
    if (this.#undoCount !== database.undoCount) {
      if (this.#hasPublished) throw engine.writeRejection() ?? leadershipLost();
      this.#undoCount = database.undoCount;
      this.#version = 0;
    }
    this.#version = Math.max(this.#version, database.store.newest);
  }

  /** Whether the request is an autocommit read whose evidence replaces the read barrier (design rules, "Read evidence"). */
  get hasValidEvidence(): boolean {
    const { engine, inTransaction } = this.#client;
    const evidence = this.#evidence;
    if (evidence === undefined || inTransaction || this.#hasPublished) return false;
    // Evidence says nothing about the time after it was given, so a deposed leader could compare old rows with a new time.
    const mayHaveReadClock =
      engine.sqlite.vfs.clockReadCount !== this.#clockReadsAtStart || this.#stream?.isOnRunner === true;
    return !mayHaveReadClock && engine.acceptsEvidence(evidence);
  }

  get #readProof(): LeadershipProof {
    return this.hasValidEvidence ? 'evidence' : 'barrier';
  }

  get #proof(): LeadershipProof {
    return this.#createdVersion ? 'commit' : this.#readProof;
  }

  dependOnCommitted(): void {
    this.#version = 0;
  }

  /** Lets a lock holder's response leave before the newest version is committed (`early-responses.ts`). */
  respondEarly(): void {
    assert(!this.#hasPublished, 'a response that acknowledges a write is never early');
    this.dependOnCommitted();
    this.#client.database.lastRespondedEarly = true;
  }

  onStatementStart(): void {
    this.#statementCount++;
    this.#createdVersion = false;
    this.#hasEarlierWrite = this.#hasPublished;
    this.#receipt = undefined;
  }

  /**
   * Records that the current statement, which ends at `tail`, has created `version`. The client's counters must be up to
   * date. With `isQuery`, no receipt is issued: the client treats the statement as a read, so its tag belongs to the next
   * write.
   */
  published(version: number, tail: number, isQuery = false): void {
    assert(!this.#client.isLocal, 'a reader of the local replica never writes');
    this.#client.dropTableGuard?.wrote();
    this.#version = version;
    this.#createdVersion = true;
    this.#hasPublished = true;
    if (!isQuery) this.#issueReceipt(version, tail);
  }

  /** Whether the request's changes are being replicated. Only a change of leader can stop them now. */
  get isCommitting(): boolean {
    return this.#state === 'waitingForCommit' && this.#createdVersion;
  }

  /** Records that the statement ran in a group that ended at `version`. `isCreator` is true if the group created it. */
  groupPublished(version: number, isCreator: boolean): void {
    this.#version = Math.max(this.#version, version);
    this.#createdVersion = isCreator;
    if (isCreator) this.#issueReceipt(version, 0);
  }

  #issueReceipt(version: number, tail: number): void {
    const client = this.#client;
    if (client.tag === undefined) return;
    this.#receipt = new PendingReceipt(client.tag, version, tail, client);
    client.database.receipts.push(this.#receipt);
  }

  // --- Responses ------------------------------------------------------------------------------------------------

  prepared(parameterCount: number, tail: number): void {
    this.#send(() => this.#sink.prepared(parameterCount, tail));
  }

  /** Sends RESULT. `atOnce` skips the commit wait: use it only if the response reveals nothing about the data. */
  succeed(atOnce: boolean): void {
    const { lastInsertId, changes } = this.#client;
    const deliver = (): void => this.#sink.result(lastInsertId, changes, this.newRowids);
    if (!atOnce) {
      this.#send(deliver);
      return;
    }
    this.end();
    deliver();
  }

  /**
   * Sends buffered rows. Pass `atOnce` only if they reveal nothing about the database, and `isInterruptible` only if their
   * statement has changed nothing. If set, `error` follows the rows.
   */
  deliverRows(rows: ByteWriter, atOnce: boolean, isInterruptible = false, error?: SqlError): void {
    if (error !== undefined) this.meter.fail();
    this.transitionTo('waitingForCommit');
    this.#receipt?.recordRows(rows.written());
    let isSent = false;
    this.#sink.rows({
      isInterruptible,
      fill: writer => {
        if (!isSent) writer.raw(rows.written());
        isSent = true;
        if (error !== undefined) throw error;
        return true;
      },
      whenSendable: callback =>
        atOnce ? callback(undefined) : this.#client.whenSendable(this.#version, this.#proof, callback),
      close: () => this.end(),
    });
  }

  /**
   * Streams rows as the client reads them. `statementEnded` must reset the statement. `move` restarts a slow read on a runner. A
   * request that is not a query continues with `proceed` after the read, or else succeeds.
   */
  stream(
    cursor: RowCursor | RunnerRows,
    statementEnded: DoneCallback,
    move?: RunnerFallback,
    proceed?: () => void,
  ): void {
    const isQuery = this.#request.mode === 'query';
    this.transitionTo(isQuery ? 'streaming' : 'draining');
    this.#stream = new RowProducer(this.#client.engine, cursor, this, statementEnded, move);
    if (this.#client.isDisconnected) this.#stream.terminate(resultCanceled());
    if (isQuery) this.#sink.rows(this.#stream);
    else this.#drain(this.#stream, proceed ?? (() => this.succeed(false)));
  }

  #drain(stream: RowProducer, proceed: () => void): void {
    const outcome = catchSqlError(() => stream.fill(new ByteWriter(0), Infinity));
    if (this.#state === 'ended') return;
    if (outcome === false) return stream.whenMore(() => this.#drain(stream, proceed));
    this.#stream = undefined;
    this.transitionTo('running');
    if (outcome === true) this.whenReady(() => this.guard(proceed));
    else this.fail(outcome);
  }

  /** Whether a version that this request may have read or written has been undone. */
  get #isUndone(): boolean {
    const { database } = this.#client;
    return this.#undoCount !== database.undoCount && this.#version > database.store.committed;
  }

  whenSendable(callback: DoneCallback, nowMs?: number): void {
    const { database, engine } = this.#client;
    if (this.#isUndone) {
      // Rows from a runner can arrive after their version was undone.
      this.meter.fail();
      callback(engine.writeRejection() ?? leadershipLost());
      return;
    }
    const stream = this.#stream!;
    if (this.#version <= database.store.committed) {
      this.#client.whenSendable(this.#version, this.#readProof, callback, nowMs);
      return;
    }
    stream.waitsForCommit = true;
    this.#client.whenSendable(this.#version, this.#readProof, error => {
      stream.releaseFirstChunk();
      callback(error);
    });
  }

  /** The monotonic time when rows began waiting for the client. Undefined while the client waits for this node. */
  get idleSince(): number | undefined {
    return this.#stream?.idleSince;
  }

  /** Aborts the result that the client is reading. */
  endStream(error: SqlError): void {
    this.#stream?.terminate(error);
  }

  fail(cause: SqlError): void {
    const error = this.#recordFailure(cause);
    // The client may have pipelined the transaction's next statements.
    if (parseBeginConcurrent(this.#request.sql, 0) !== undefined) this.#client.rejectUntilRollback(error.message);
    this.#receipt?.recordFailure(error);
    // Do not count a write that the local replica rejects: the client resends it to the leader, which counts it.
    if (this.#client.isLocal && error.code === SQLITE_READONLY) this.meter.discard();
    this.meter.fail();
    // Send the time limit error without waiting for a commit. If leadership were lost during the wait, the client would
    // get "not leader" instead and retry the statement.
    if (error.code === SQLITE_INTERRUPT && !this.#hasEarlierWrite) this.failNow(error);
    else this.#send(() => this.#sink.failed(error, this.#hasFailedUnstarted, this.#hasPublished));
  }

  /** Reports a write runner's error. "Not leader" makes the client retry the request, so `failNow` checks that none of it took effect. */
  failOnRunner(error: SqlError): void {
    if (error.code === SQLITE_IOERR_NOT_LEADER) this.failNow(error);
    else this.fail(error);
  }

  failNow(cause: SqlError): void {
    const error = this.#recordFailure(cause);
    this.meter.fail();
    this.end();
    this.#sink.failed(error, this.#hasFailedUnstarted, this.#hasPublished);
  }

  /** Records how far the request has come, and returns the error for the client (design rules, "Drain"). */
  #recordFailure(error: SqlError): SqlError {
    const state = this.#state;
    const isWaiting = state === 'waitingForLock' || state === 'waitingForPages' || state === 'waitingToRetry';
    this.#hasFailedUnstarted ||= isWaiting && this.#statementCount <= 1 && !this.#hasPublished;
    // Clients retry after "not leader", because it means that nothing was done. Only the wait for a commit can establish
    // that for a published version, and only for the last one.
    const mayHaveCommitted = state === 'waitingForCommit' ? this.#hasEarlierWrite : this.#hasPublished;
    return mayHaveCommitted && error.code === SQLITE_IOERR_NOT_LEADER ? leadershipLost() : error;
  }

  // --- Waiting --------------------------------------------------------------------------------------------------

  /** Delivers the response once it may be sent. */
  #send(deliver: () => void): void {
    const { database, engine, isLocal } = this.#client;
    if (this.#isUndone) {
      this.failNow(engine.writeRejection() ?? leadershipLost());
      return;
    }
    this.transitionTo('waitingForCommit');
    this.#client.whenSendable(this.#version, this.#proof, error => {
      if (this.#state === 'ended') return;
      if (error !== undefined) {
        this.failNow(error);
        return;
      }
      assert(isLocal || this.#version <= database.store.committed, 'a response depends only on committed versions');
      this.end();
      deliver();
    });
  }

  /** Whether a failed compilation may succeed once everything is committed: the SQL may refer to a new table. */
  get mayRetry(): boolean {
    const { database, isLocal } = this.#client;
    if (this.#hasRetried || isLocal || !database.hasUncommitted) return false;
    // Do not wait in vain for a large commit, because other reads may be pipelined behind this request.
    return !database.batches.hasBacklog || !database.hasCommittedSchema(database.store.newest);
  }

  /** Restarts the request once everything executed so far is committed. */
  retryWhenCommitted(start: () => void): void {
    const { database } = this.#client;
    this.#hasRetried = true;
    this.meter.beginWait('commit');
    database.whenSendable(database.store.newest, false, this.#waitToRetry(start));
  }

  /** Whether a read of the committed version could miss what a lock holder sees (`lock-barrier.ts`). */
  get mustWaitForBarrier(): boolean {
    const { database, isLocal } = this.#client;
    return database.barrier.isRaised && !isLocal && !this.#hasPassedBarrier;
  }

  /** Restarts the request from the current statement when the version of the lock barrier is committed or undone. */
  retryAfterBarrier(start: () => void): void {
    this.#hasPassedBarrier = true;
    this.meter.beginWait('commit');
    this.#client.database.barrier.whenPassed(this.#waitToRetry(start));
  }

  /** Restarts the request from the current statement when the pause after a long step is over (`pause.ts`). */
  retryAfterPause(start: () => void): void {
    this.#client.engine.pause.whenResumed(this.#waitToRetry(start), this.#client.isThreadBound);
  }

  /** Suspends a request that has not begun to run. Returns the callback that continues it with `proceed`. */
  waitForPages(proceed: () => void): () => void {
    this.transitionTo('waitingForPages');
    this.meter.beginWait('disk');
    return () =>
      this.whenReady(() => {
        const { database, isLocal } = this.#client;
        this.transitionTo('running');
        // The request has seen no data, so versions that were undone meanwhile do not concern it.
        this.#version = isLocal ? 0 : database.store.newest;
        this.#undoCount = database.undoCount;
        proceed();
      });
  }

  /** Suspends the request. Returns the callback that restarts it, or fails it with an error. */
  #waitToRetry(start: () => void): (error?: SqlError) => void {
    this.transitionTo('waitingToRetry');
    return error => {
      if (this.#state === 'ended') return;
      this.transitionTo('running');
      if (error === undefined) this.whenReady(start);
      else this.fail(error);
    };
  }

  /** Continues when the engine can run requests, unless this request has ended by then. */
  whenReady(proceed: () => void): void {
    const { engine, isLocal } = this.#client;
    const ready = (): void => {
      if (this.#state !== 'ended') proceed();
    };
    if (isLocal) engine.whenReadable(ready);
    else engine.whenReady(ready);
  }
}
