/** The rows of one read that runs on a runner, as they arrive. */

import type { Clock } from '../../../base/host/types.ts';
import type { ByteWriter } from '../../../base/lib/bytes.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type ReadDependencies } from '../../sqlite/index.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import { UnreadResponse, type UnreadResponses } from '../memory/unread.ts';
import { LARGE_ROW_BYTES } from '../rows/cursor.ts';
import type { ChunkBatch, ReadJob, ReadStart } from './read-messages.ts';

/** The number of replies buffered for a client that reads slowly. Each is a chunk, or a batch of chunks. */
const MAX_BUFFERED_REPLIES = 2;
/** A client with this many buffered chunks is behind, so a runner stops before a large row (design rules, "Large results"). */
const CLIENT_BEHIND_CHUNKS = 2;
/** After a chunk larger than this, the next one is produced only when the client has consumed this one. */
const LARGE_CHUNK_BYTES = 1024 * 1024;

const DISCARDED_MESSAGE =
  'the result was discarded because the client did not read it and other clients needed the memory (maxUnreadBytes)';

/** A version of a database that stays readable until `release`. */
export interface PinnedVersion {
  /** Databases take turns for the runners. Uploaded files have no key, and share one turn. */
  readonly databaseKey?: string;
  /** Reads with the same key can use the same connection. Without one, a read gets a new connection. */
  readonly schemaKey?: string;
  shared(): ReadStart['version'];
  release(): void;
}

/** Runs reads off the main thread. */
export interface LongReadExecutor {
  /** False if threads cannot be started. Long reads then stay on the main thread, under its limits. */
  readonly isAvailable: boolean;
  /** Runs a read at a version, which is released when the read is over. */
  start(job: ReadJob, version: PinnedVersion, meter?: StatementMeter): RunnerRead;
  /** Must be called after a read on the main thread has used the disk. A stall can move the next one to a runner. */
  diskReadFinished?(): void;
  /** Closes the connections that the runners keep for a database's next reads. */
  closeIdleConnections(databaseKey: string): void;
}

/** The members of `ReadRunners` that a `RunnerRead` uses. */
export interface ReadScheduler<Version = PinnedVersion> {
  readonly clock: Clock;
  /** Accounts for the memory of responses that clients have not read yet. */
  readonly unread: UnreadResponses;
  /** Queues a request for the next chunk, which is produced when a runner is free. */
  scheduleChunk(result: RunnerRead<Version>): void;
  drop(result: RunnerRead<Version>): void;
}

/** A batch whose buffer is borrowed until `release`. */
export interface BorrowedBatch extends Pick<ChunkBatch, 'buffer' | 'ends'> {
  release(): void;
}

interface BufferedChunk {
  readonly bytes: Uint8Array;
  /** The batch that holds the bytes, if any. Such a chunk does not count toward `maxUnreadBytes`. */
  readonly batch: BorrowedBatch | undefined;
  /** Whether this is the last chunk of its batch, or has none. */
  readonly endsReply: boolean;
}

export class RunnerRead<Version = PinnedVersion> {
  /** Identifies the statement to runners. */
  readonly jobNumber: number;
  readonly job: ReadJob;
  /** Keeps the version readable until no runner needs it. Undefined in a moved transaction, which holds the version itself. */
  readonly version: Version;
  readonly #scheduler: ReadScheduler<Version>;
  /** The number of rows and bytes received so far. */
  rows = 0;
  bytes = 0;
  /** The CPU time of this read since it last started on a runner. */
  computedMs = 0;
  meter: StatementMeter | undefined = undefined;
  /** Called when the runner has produced the last chunk. */
  onCompleted: () => void = () => {};
  /** Whether another runner would return the same rows in the same order. */
  isRepeatable = true;
  /** Set with the last chunk, if the job has `recordsReads`. */
  dependencies: ReadDependencies | undefined = undefined;
  readonly #chunks = new Queue<BufferedChunk>();
  #bufferedReplies = 0;
  /** Whether the last reply stopped before a large row, or contained one. The next request then waits for the client. */
  isAtLargeRow = false;
  /** Accounts for the memory of the buffered chunks. */
  readonly #unread: UnreadResponse;
  #isChunkRequested = false;
  #isComplete = false;
  #failure: SqlError | undefined = undefined;
  #isClosed = false;
  #onCanFill: (() => void) | undefined = undefined;

  constructor(jobNumber: number, job: ReadJob, version: Version, scheduler: ReadScheduler<Version>) {
    this.jobNumber = jobNumber;
    this.job = job;
    this.version = version;
    this.#scheduler = scheduler;
    this.#unread = new UnreadResponse(scheduler.unread, () =>
      this.#discardAndFail(new SqlError(SQLITE_NOMEM, DISCARDED_MESSAGE)),
    );
  }

  /** The error that ended the result, once the client has consumed all preceding chunks. */
  get failure(): SqlError | undefined {
    return this.#chunks.length === 0 ? this.#failure : undefined;
  }

  /** Whether `fill` can proceed: a chunk or an error has arrived, or the result has ended. */
  get canFill(): boolean {
    return this.hasChunk || this.#isComplete || this.#isClosed || this.#failure !== undefined;
  }

  get hasChunk(): boolean {
    return this.#chunks.length > 0;
  }

  get isClientBehind(): boolean {
    return this.#chunks.length >= CLIENT_BEHIND_CHUNKS;
  }

  /** Calls back, possibly synchronously, once `canFill` is true. */
  whenCanFill(callback: () => void): void {
    if (this.canFill) return callback();
    this.#onCanFill = callback;
    this.requestChunk();
  }

  /** Writes the next chunk, if it has arrived. Returns whether the result is complete. Throws SqlError. */
  fill(writer: ByteWriter): boolean {
    const chunk = this.#chunks.shift();
    if (chunk !== undefined) {
      writer.raw(chunk.bytes);
      this.#free(chunk);
    } else if (this.#failure !== undefined) throw this.#failure;
    if (chunk === undefined || chunk.bytes.length <= LARGE_CHUNK_BYTES) this.requestChunk();
    return this.#isComplete && this.#chunks.length === 0;
  }

  /** Requests the next chunk, unless enough are already buffered. */
  requestChunk(): void {
    const isOver = this.#isClosed || this.#isComplete || this.#failure !== undefined;
    const hasEnough = this.isAtLargeRow ? this.isClientBehind : this.#bufferedReplies >= MAX_BUFFERED_REPLIES;
    const isBufferFull = hasEnough || this.#unread.bytes > LARGE_CHUNK_BYTES;
    if (isOver || this.#isChunkRequested || isBufferFull) return;
    this.#isChunkRequested = true;
    this.#scheduler.scheduleChunk(this);
  }

  /** Discards the buffered rows and stops the read. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#discard();
    this.#scheduler.drop(this);
    // Wake a waiting client, which still needs its error if the server closed the result.
    this.#scheduler.clock.defer(() => this.#wake());
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  // --- From the runner ------------------------------------------------------------------------------------------

  /** Queues the chunks that precede the one in `received` or `failAfterChunk`, without waking the client. */
  receivedBatch(batch: BorrowedBatch): void {
    const { buffer, ends } = batch;
    if (this.#isClosed || this.#failure !== undefined) return batch.release();
    this.bytes += ends.at(-1)!;
    for (const [index, end] of ends.entries()) {
      const bytes = new Uint8Array(buffer).subarray(ends[index - 1] ?? 0, end);
      this.#push(bytes, batch, index === ends.length - 1);
    }
  }

  wakeIfCanFill(): void {
    if (this.canFill) this.#wake();
  }

  received(chunk: Uint8Array, isLast: boolean, isBeforeLargeRow = false): void {
    if (this.#isClosed || this.#failure !== undefined) return;
    this.#isChunkRequested = false;
    this.#isComplete = isLast;
    this.isAtLargeRow = isBeforeLargeRow || chunk.length > LARGE_ROW_BYTES;
    this.bytes += chunk.length;
    if (isLast) this.onCompleted();
    try {
      this.#unread.grow(this.#unread.bytes + chunk.length);
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      return this.#discardAndFail(error);
    }
    if (chunk.length > 0) this.#push(chunk);
    this.requestChunk();
    this.wakeIfCanFill();
  }

  /** Queues a final chunk, if any, and then fails the result with `error`. */
  failAfterChunk(chunk: Uint8Array | undefined, error: SqlError): void {
    if (!this.#isClosed && chunk !== undefined && chunk.length > 0) {
      this.#unread.set(this.#unread.bytes + chunk.length);
      this.#push(chunk);
    }
    this.failed(error);
  }

  /** Discards the buffered chunks and fails the result. */
  #discardAndFail(error: SqlError): void {
    this.#discard();
    this.failed(error);
  }

  failed(error: SqlError): void {
    this.#failure = error;
    this.#wake();
  }

  #push(bytes: Uint8Array, batch?: BorrowedBatch, endsReply = true): void {
    this.#chunks.push({ bytes, batch, endsReply });
    if (endsReply) this.#bufferedReplies++;
  }

  #free({ bytes, batch, endsReply }: BufferedChunk): void {
    this.#unread.set(this.#unread.bytes - (batch === undefined ? bytes.length : 0));
    if (!endsReply) return;
    this.#bufferedReplies--;
    batch?.release();
  }

  #discard(): void {
    for (const { batch, endsReply } of this.#chunks.drain()) if (endsReply) batch?.release();
    this.#bufferedReplies = 0;
    this.#unread.set(0);
  }

  #wake(): void {
    const waiting = this.#onCanFill;
    this.#onCanFill = undefined;
    waiting?.();
  }
}
