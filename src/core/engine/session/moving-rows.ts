/**
 * The sources of a row stream: the main thread, a runner, or the main thread with a fallback to a runner. The fallback
 * restarts a slow read before the client has received any rows.
 */

import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR, SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlConnection, stepTimeoutError } from '../../sqlite/index.ts';
import type { DoneCallback } from '../replicator.ts';
import type { StreamEngine } from '../database/interfaces.ts';
import type { RowCursor } from '../rows/cursor.ts';
import { tryReadOnMainThread, type RunnerFallback } from '../runners/fast-read.ts';
import type { RunnerRead } from '../runners/runner-read.ts';

/** Produces rows, one chunk at a time, for a statement that can only run on the node's main thread. */
export class DedicatedRows {
  readonly #engine: StreamEngine;
  readonly #cursor: RowCursor;
  readonly canFill = true;
  readonly isInterrupted = false;
  readonly isOnRunner = false;
  /** The bytes of SQLite's heap that the running statement holds. */
  heapBytes = 0;

  constructor(engine: StreamEngine, cursor: RowCursor) {
    this.#engine = engine;
    this.#cursor = cursor;
  }

  /** Writes the next chunk and returns whether it is the last. Throws SqlError or SqliteCrashError. */
  fill(writer: ByteWriter, size: number): boolean {
    const { connection } = this.#cursor.statement;
    rejectIfClosed(connection);
    const { clock, pause } = this.#engine;
    const { sqlite } = connection;
    const usedBytes = sqlite.usedBytes;
    const startMs = clock.monotonicMs();
    try {
      const isComplete = this.#cursor.fill(writer, size);
      if (!isComplete) this.heapBytes += sqlite.usedBytes - usedBytes;
      return isComplete;
    } finally {
      pause.recordStep(startMs);
    }
  }

  whenCanFill(callback: () => void): void {
    callback();
  }

  whenMore(callback: () => void): void {
    this.#engine.pause.whenResumed(callback, true);
  }

  /** Returns true, because the statement is still open on the main thread and the caller must reset it. */
  close(): boolean {
    return true;
  }
}

function rejectIfClosed({ closed }: SqlConnection): void {
  if (closed) throw new SqlError(SQLITE_ERROR, 'the result is no longer available: its connection was closed');
}

type RunnerResult = Omit<RunnerRead, 'version'>;

/** The rows of a read on a runner. */
export class RunnerRows {
  readonly #engine: StreamEngine;
  /** The read on the runner. Undefined while the statement runs on the main thread. */
  protected remote: RunnerResult | undefined;
  /** Whether the last `fill` wrote rows from the runner. */
  #lastFillHadRows = false;
  readonly heapBytes = 0;

  constructor(engine: StreamEngine, remote: RunnerResult | undefined) {
    this.#engine = engine;
    this.remote = remote;
  }

  get isOnRunner(): boolean {
    return this.remote !== undefined;
  }

  /** Whether `fill` has rows to write or an error to throw. If not, a runner is still working. */
  get canFill(): boolean {
    return this.remote?.canFill !== false;
  }

  /** Whether the next `fill` will throw the time limit error. */
  get isInterrupted(): boolean {
    return this.remote?.failure?.code === SQLITE_INTERRUPT;
  }

  /** Writes the next chunk, if it has arrived. Returns whether the result is complete. Throws SqlError or SqliteCrashError. */
  fill(writer: ByteWriter): boolean {
    this.#lastFillHadRows = this.remote!.canFill;
    return this.remote!.fill(writer);
  }

  whenCanFill(callback: () => void): void {
    if (this.remote === undefined) callback();
    else this.remote.whenCanFill(callback);
  }

  whenMore(callback: () => void): void {
    // Send a runner's first rows in the same event loop turn as the leadership check. By a later turn, this node may
    // have lost leadership. Later chunks that have arrived do not wait either, so that they share a system call.
    if (this.canFill && this.#lastFillHadRows && !this.remote!.hasChunk) this.#engine.clock.defer(callback);
    else this.whenCanFill(callback);
  }

  /** Stops the read on the runner, if any. Returns whether the statement is still open on the main thread. */
  close(): boolean {
    this.remote?.close();
    return this.remote === undefined;
  }
}

export class RowsWithRunnerFallback extends RunnerRows {
  readonly #cursor: RowCursor;
  readonly #runnerFallback: RunnerFallback;
  /** Resets the statement on the main thread once the read has moved to a runner. */
  readonly #statementEnded: DoneCallback;

  constructor(engine: StreamEngine, cursor: RowCursor, runnerFallback: RunnerFallback, statementEnded: DoneCallback) {
    super(engine, undefined);
    this.#cursor = cursor;
    this.#runnerFallback = runnerFallback;
    this.#statementEnded = statementEnded;
  }

  override fill(writer: ByteWriter): boolean {
    if (this.remote !== undefined) return super.fill(writer);
    rejectIfClosed(this.#cursor.statement.connection);
    if (tryReadOnMainThread(this.#cursor, writer, this.#runnerFallback)) return true;
    this.remote = this.#runnerFallback.run();
    this.#statementEnded(stepTimeoutError());
    return false;
  }
}
