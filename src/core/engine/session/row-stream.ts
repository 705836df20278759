/**
 * Produces a statement's rows chunk by chunk as the client reads them, either on the main thread or, for a slow
 * read, on a runner (`moving-rows.ts`).
 */

import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR, SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import { SqliteCrashError, SqlError } from '../../sqlite/index.ts';
import type { RowCursor } from '../rows/cursor.ts';
import type { DoneCallback } from '../replicator.ts';
import type { VersionHolder, StreamEngine } from '../database/interfaces.ts';
import type { StreamResponse } from './interfaces.ts';
import type { RowSource } from '../response-sink.ts';
import type { RunnerFallback } from '../runners/fast-read.ts';
import { DedicatedRows, RowsWithRunnerFallback, RunnerRows } from './moving-rows.ts';

export class RowProducer implements RowSource, VersionHolder {
  readonly isInterruptible = true;
  readonly #engine: StreamEngine;
  readonly #response: StreamResponse;
  readonly #cursor: RowCursor | undefined;
  readonly #rows: DedicatedRows | RunnerRows;
  /** Resets the statement; not called if its connection is closed. */
  readonly #statementEnded: DoneCallback;
  /** When the first and the latest chunk were produced, on the monotonic clock. Both stay 0 for a single-chunk result. */
  #firstFillMs = 0;
  #lastFillMs = 0;
  /** Whether the first chunk is waiting for a commit, so that the client cannot read it yet. */
  waitsForCommit = false;
  #isFinished = false;
  #hasRows = false;
  /** Whether the response can reveal database content. False if it consists only of the time limit error. */
  #revealsData = true;
  /** The error with which the server terminated the result. */
  #terminationError: SqlError | undefined = undefined;

  /** `move` is undefined if the statement cannot run on a runner. */
  constructor(
    engine: StreamEngine,
    source: RowCursor | RunnerRows,
    response: StreamResponse,
    statementEnded: DoneCallback,
    move: RunnerFallback | undefined,
  ) {
    this.#engine = engine;
    this.#response = response;
    this.#statementEnded = statementEnded;
    if (source instanceof RunnerRows) {
      this.#rows = source;
      return;
    }
    this.#cursor = source;
    this.#rows =
      move === undefined
        ? new DedicatedRows(engine, source)
        : new RowsWithRunnerFallback(engine, source, move, statementEnded);
  }

  fill(writer: ByteWriter, size: number): boolean {
    if (this.#terminationError !== undefined) throw this.#terminationError;
    const start = writer.offset;
    try {
      const isComplete = this.#rows.fill(writer, size);
      this.#hasRows ||= writer.offset > start;
      if (isComplete) this.#finish(undefined);
      else if (this.#firstFillMs === 0 || writer.offset > start) this.#recordChunk();
      return isComplete;
    } catch (error) {
      if (error instanceof SqliteCrashError) {
        this.#isFinished = true;
        this.#response.meter.fail();
        this.#engine.streams.delete(this);
        this.#engine.onSqliteCrash(error);
        throw new SqlError(SQLITE_ERROR, error.message);
      }
      if (error instanceof SqlError) {
        this.#revealsData = error.code !== SQLITE_INTERRUPT || writer.offset > start;
        this.#finish(error);
      }
      throw error;
    }
  }

  whenMore(callback: () => void): void {
    this.#rows.whenMore(callback);
  }

  whenSendable(callback: DoneCallback): void {
    // Save a clock read: if this thread has just produced the rows, the wait starts when the statement ended.
    const nowMs = this.#hasRows ? this.#cursor?.statement.connection.sqlite.lastRunEndMs : undefined;
    this.#rows.whenCanFill(() => {
      // Send the time limit error without waiting for a commit. If leadership were lost during the wait, the client
      // would get "not leader" instead and retry the statement.
      if (this.#revealsData && !this.#rows.isInterrupted) this.#response.whenSendable(callback, nowMs);
      else callback(undefined);
    });
  }

  close(): void {
    // In the statistics, closing before the first row counts as a failure, and closing after some rows as a success.
    if (!this.#isFinished && !this.#hasRows) this.#response.meter.fail();
    this.#finish(undefined);
    this.#response.end();
  }

  /** When the result began waiting for the client. Undefined while the client waits for this node. */
  get idleSince(): number | undefined {
    const isWaiting = this.waitsForCommit || this.#firstFillMs === 0 || this.waitsForRunner;
    return isWaiting ? undefined : this.#lastFillMs;
  }

  get isOnRunner(): boolean {
    return this.#rows.isOnRunner;
  }

  get waitsForRunner(): boolean {
    return !this.#rows.canFill;
  }

  get heapBytes(): number {
    return this.#rows.heapBytes;
  }

  /** Records that the first chunk, held back until now, is being sent. */
  releaseFirstChunk(): void {
    this.waitsForCommit = false;
    if (this.#firstFillMs > 0) this.#lastFillMs = this.#engine.clock.monotonicMs();
  }

  get readStartMs(): number {
    return this.#firstFillMs;
  }

  cancelRead(cause: string): void {
    this.terminate(new SqlError(SQLITE_ERROR, cause));
  }

  /** Aborts the result. The client gets the error instead of its next chunk. */
  terminate(error: SqlError): void {
    this.#terminationError = error;
    this.#finish(error);
  }

  #recordChunk(): void {
    this.#lastFillMs = this.#engine.clock.monotonicMs();
    if (this.#firstFillMs === 0) {
      this.#firstFillMs = this.#lastFillMs;
      this.#engine.streams.add(this);
    }
  }

  #finish(error: SqlError | undefined): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    if (error !== undefined) this.#response.meter.fail();
    if (this.#firstFillMs > 0) this.#engine.streams.delete(this);
    const connection = this.#cursor?.statement.connection;
    const isOpen = this.#rows.close() && connection?.closed === false && connection.sqlite.broken === undefined;
    if (isOpen) this.#statementEnded(error);
  }
}
