/** The rows of one read that runs on a runner, as they arrive. */

import type { Clock } from '../../../base/host/types.ts';
import type { Writer } from '../../../base/lib/bytes.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { SqliteError, type Dependencies } from '../../sqlite/index.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import { UnreadAnswer, type UnreadAnswers } from '../unread.ts';
import type { ReadJob, ReadStart } from './read-messages.ts';

/** The number of chunks buffered for a client that reads slowly. */
const MAX_PIECES = 2;
/** After a chunk larger than this, the next one is produced only when the client has consumed this one. */
const LARGE_PIECE = 1024 * 1024;

const UNREAD =
  'the result was discarded because the client did not read it and other clients needed the memory (maxUnreadBytes)';

/** A version of a database that stays readable until `release`. */
export interface PinnedVersion {
  shared(): ReadStart['version'];
  release(): void;
}

/** Runs reads off the main thread. */
export interface LongReads {
  /** False if threads cannot be started. Long reads then stay on the main thread, under its limits. */
  readonly isAvailable: boolean;
  /** Runs a read at a version, which is released when the read is over. */
  start(job: ReadJob, version: PinnedVersion, meter?: StatementMeter): RemoteRead;
}

/** What a result needs from `ReadRunners`. */
export interface ResultScheduler<Version = PinnedVersion> {
  readonly clock: Clock;
  /** The memory of answers that clients have not read. */
  readonly unread: UnreadAnswers;
  /** Produces the next chunk when a runner is free. */
  wants(result: RemoteRead<Version>): void;
  drop(result: RemoteRead<Version>): void;
}

export class RemoteRead<Version = PinnedVersion> {
  /** Identifies the statement to runners. */
  readonly number: number;
  readonly job: ReadJob;
  /** Keeps the version readable. Released when no runner is reading it. A moved transaction has its own. */
  readonly version: Version;
  readonly #scheduler: ResultScheduler<Version>;
  /** The number of rows and bytes received so far. */
  rows = 0;
  bytes = 0;
  /** The CPU time that runners have spent on this read. */
  computedMs = 0;
  meter: StatementMeter | undefined = undefined;
  /** Called when the runner has produced the last chunk. */
  completed: () => void = () => {};
  /** Whether another runner would return the same rows in the same order. */
  isRepeatable = true;
  /** Set with the last chunk, if the job has `recordsReads`. */
  dependencies: Dependencies | undefined = undefined;
  readonly #pieces = new Queue<Uint8Array>();
  /** Accounts for the memory of the buffered chunks. */
  readonly #unread: UnreadAnswer;
  /** The next chunk has been requested. */
  #isWanted = false;
  #isComplete = false;
  #failure: SqliteError | undefined = undefined;
  #isClosed = false;
  #waiting: (() => void) | undefined = undefined;

  constructor(number: number, job: ReadJob, version: Version, scheduler: ResultScheduler<Version>) {
    this.number = number;
    this.job = job;
    this.version = version;
    this.#scheduler = scheduler;
    this.#unread = new UnreadAnswer(scheduler.unread, () => this.#refuse(new SqliteError(SQLITE_NOMEM, UNREAD)));
  }

  /** The error that ended the result, once the client has consumed all preceding chunks. */
  get failure(): SqliteError | undefined {
    return this.#pieces.length === 0 ? this.#failure : undefined;
  }

  /** Whether `fill` has something to write or to throw, or is at the end. */
  get isFilled(): boolean {
    return this.#pieces.length > 0 || this.#isComplete || this.#isClosed || this.#failure !== undefined;
  }

  /** Calls back when `isFilled`. */
  whenFilled(callback: () => void): void {
    if (this.isFilled) return callback();
    this.#waiting = callback;
    this.want();
  }

  /** Writes the next chunk, if it has arrived. Returns whether the result is complete. Throws SqliteError. */
  fill(writer: Writer): boolean {
    const piece = this.#pieces.shift();
    if (piece !== undefined) {
      this.#unread.set(this.#unread.bytes - piece.length);
      writer.raw(piece);
    } else if (this.#failure !== undefined) throw this.#failure;
    if (piece === undefined || piece.length <= LARGE_PIECE) this.want();
    return this.#isComplete && this.#pieces.length === 0;
  }

  /** Requests the next chunk, unless enough are already buffered. */
  want(): void {
    const isOver = this.#isClosed || this.#isComplete || this.#failure !== undefined;
    const isEnough = this.#pieces.length >= MAX_PIECES || this.#unread.bytes > LARGE_PIECE;
    if (isOver || this.#isWanted || isEnough) return;
    this.#isWanted = true;
    this.#scheduler.wants(this);
  }

  /** The client wants no more rows. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pieces.drain();
    this.#unread.set(0);
    this.#scheduler.drop(this);
    // If the server has ended the result, the client still waits for its error.
    this.#scheduler.clock.defer(() => this.#wake());
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  // --- From the runner ------------------------------------------------------------------------------------------

  received(piece: Uint8Array, isLast: boolean): void {
    if (this.#isClosed || this.#failure !== undefined) return;
    this.#isWanted = false;
    this.#isComplete = isLast;
    this.bytes += piece.length;
    if (isLast) this.completed();
    try {
      this.#unread.grow(this.#unread.bytes + piece.length);
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
      return this.#refuse(error);
    }
    this.#pieces.push(piece);
    this.want();
    this.#wake();
  }

  /** Ends the result with an error, which follows a last chunk. */
  failedAfter(piece: Uint8Array | undefined, error: SqliteError): void {
    if (!this.#isClosed && piece !== undefined && piece.length > 0) {
      this.#unread.set(this.#unread.bytes + piece.length);
      this.#pieces.push(piece);
    }
    this.failed(error);
  }

  /** Discards the buffered chunks and fails the result. */
  #refuse(error: SqliteError): void {
    this.#pieces.drain();
    this.#unread.set(0);
    this.failed(error);
  }

  failed(error: SqliteError): void {
    this.#failure = error;
    this.#wake();
  }

  #wake(): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    waiting?.();
  }
}
