/** The node's handle to one thread that runs reads. It holds several open statements, and computes one chunk at a time. */

import type { Threads } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import type { BatchBuffers, BufferLoan } from '../memory/batch-buffers.ts';
import { JobStopwatch } from './job-stopwatch.ts';
import { LONG_READ_MS, runnerLimitsOf, type Lane } from './read-lanes.ts';
import {
  CHUNK_SIZE,
  errorOf,
  type ChunkBatch,
  type FromReadRunner,
  type ReadReply,
  type ToReadRunner,
} from './read-messages.ts';
import { main } from './read-program.ts';
import type { RunnerPool } from './runner-pool.ts';
import { RunnerThread } from './runner-thread.ts';
import type { ScheduledRead } from './scheduled-read.ts';
import { timeLimitOf } from './time-limit.ts';

const PROGRAM = {
  module: new URL('./read-program.js', import.meta.url).href,
  main,
  hasSmallHeap: true,
};

/** A thread that ignores an interrupt for this much CPU time is terminated. Starting another costs about as much. */
const INTERRUPT_GRACE_MS = 50;
/** A read that waits for the disk must age too. The weight is low, so that a busy machine does not make short reads long. */
const ELAPSED_TIME_WEIGHT = 0.1;

interface Owner extends Pick<RunnerPool<ReadRunner>, 'clock' | 'options' | 'spill' | 'nextJobNumber'> {
  readonly batchBuffers: BatchBuffers;
  scheduleChunk(read: ScheduledRead): void;
  /** Called repeatedly while a runner works on a slow chunk. */
  readAged(runner: ReadRunner, read: ScheduledRead): void;
  readCompleted(read: ScheduledRead): void;
  runnerReplied(runner: ReadRunner): void;
  runnerEnded(runner: ReadRunner, error: Error | undefined): void;
}

export class ReadRunner extends RunnerThread<ToReadRunner, FromReadRunner> {
  readonly #owner: Owner;
  /** The reads whose statements are open here. Each start has a new job number, because an interrupt is permanent. */
  readonly jobs: Map<ScheduledRead, number> = new Map();
  /** The read that the runner is working on, and its lane. */
  running: ScheduledRead | undefined = undefined;
  lane: Lane = 'new';
  /** How long the runner has worked on the current chunk. */
  chunkMs = 0;
  /** Whether the running read was canceled or preempted. */
  isInterrupted = false;
  /** The size of SQLite's memory, which never shrinks. */
  memoryBytes = 0;
  /** The databases to which the runner may have idle connections. */
  readonly #databaseKeys = new Set<string>();
  #stopwatch: JobStopwatch | undefined = undefined;
  /** Set while the thread has one of the `batchBuffers`. */
  #loan: BufferLoan | undefined = undefined;

  constructor(threads: Threads, owner: Owner) {
    super(threads, PROGRAM, owner.clock);
    this.#owner = owner;
    const { options, spill } = owner;
    const { maxRowBytes } = options;
    this.post({ kind: 'begin', limits: runnerLimitsOf(options), spill, maxRowBytes, control: this.control });
  }

  get isIdle(): boolean {
    return this.running === undefined && !this.isStopped;
  }

  /** A thread with a low priority serves neither short reads nor those that writers wait for. */
  mayServe({ holdsWriteLock }: ScheduledRead, lane: Lane): boolean {
    return !this.hasLowPriority || (lane === 'long' && !holdsWriteLock);
  }

  /** Asks the runner for the next chunk of a read. */
  run(read: ScheduledRead, lane: Lane): void {
    assert(this.running === undefined, 'a runner computes for one read at a time');
    assert(this.mayServe(read, lane), 'a thread with a low priority serves only long reads without the write lock');
    this.running = read;
    this.lane = lane;
    const isNew = !this.jobs.has(read);
    if (isNew) {
      this.jobs.set(read, this.#owner.nextJobNumber());
      // A restart repeats the earlier work, which must count only once toward the time limit.
      read.computedMs = 0;
    }
    const job = this.jobs.get(read)!;
    const limitMs = timeLimitOf(read.job.sql, this.#owner.options.maxStatementMs);
    // A limit of 0 means none, so the remaining time must be at least 1 ms.
    const maxMs = limitMs === 0 ? 0 : Math.max(1, limitMs - read.computedMs);
    const { databaseKey, version, rows } = read;
    const start = isNew
      ? { ...read.job, databaseKey, schemaKey: version.schemaKey, version: version.shared(), skippedRows: rows }
      : undefined;
    this.#databaseKeys.add(databaseKey);
    read.meter?.runnerStarted();
    const maxBytes = read.nextRequestBytes(this.#owner.clock.monotonicMs());
    this.#loan = maxBytes > CHUNK_SIZE ? this.#owner.batchBuffers.take() : undefined;
    const buffer = this.#loan?.buffer;
    const isReadAhead = buffer !== undefined || read.isClientBehind;
    const batch = buffer && { buffer, maxBytes };
    this.post({ kind: 'run', job, maxMs, start, batch, isReadAhead }, buffer && [buffer]);
    this.startWatchdog(job, maxMs === 0 ? Infinity : maxMs);
    this.#startStopwatch(job, ({ cpuMs, elapsedMs }) => {
      this.chunkMs = Math.max(cpuMs, elapsedMs * ELAPSED_TIME_WEIGHT);
      read.ageMs = Math.max(read.ageMs, read.computedMs + this.chunkMs);
      this.#owner.readAged(this, read);
    });
  }

  /** Closes the statement of a read that is not running. The runner reads none of its pages from now on. */
  closeStatement(read: ScheduledRead): void {
    this.post({ kind: 'drop', job: this.jobs.get(read)! });
    this.jobs.delete(read);
  }

  closeIdleConnections(databaseKey: string): void {
    if (this.#databaseKeys.delete(databaseKey) && !this.isStopped) this.post({ kind: 'closeIdle', databaseKey });
  }

  /** Stops the running read. Unless it is closed, it then returns to the queue, and restarts later. */
  interruptRead(): void {
    if (this.isStopped) return;
    const read = this.running!;
    const job = this.jobs.get(read)!;
    // A preempted read keeps its watchdog, which terminates the thread even if other reads then fail.
    if (read.isClosed) this.interrupt(job);
    else this.requestStop(job);
    this.isInterrupted = true;
    this.#startStopwatch(job, ({ cpuMs }) => {
      if (cpuMs < INTERRUPT_GRACE_MS) return;
      if ([...this.jobs.keys()].every(open => open.isClosed || open.mayRestart)) this.stop();
    });
  }

  override stop(): void {
    this.#stopwatch?.stop();
    super.stop();
  }

  #startStopwatch(job: number, onSample: (stopwatch: JobStopwatch) => void): void {
    this.#stopwatch?.stop();
    this.#stopwatch = new JobStopwatch(
      this.#owner.clock,
      () => this.cpuTimeDuring(job),
      () => onSample(this.#stopwatch!),
    );
  }

  protected ended(error: Error | undefined): void {
    this.#stopwatch?.stop();
    if (this.#loan !== undefined) this.#owner.batchBuffers.release(this.#loan, undefined);
    this.#owner.runnerEnded(this, error);
  }

  protected received(message: FromReadRunner): void {
    // A reply can cross the termination. The runner must stay busy until it has exited, or it would get another read.
    if (this.isStopped) return;
    if (message.kind === 'batch') {
      this.#receiveBatch(message);
      return this.running!.wakeIfCanFill();
    }
    if (message.kind !== 'ready') this.#finishChunk(message);
    this.#owner.runnerReplied(this);
  }

  #receiveBatch({ buffer, ends, rows }: ChunkBatch): void {
    const loan = this.#loan;
    assert(loan !== undefined, 'a runner sends a batch only in a buffer that it has borrowed');
    this.#loan = undefined;
    const release = (): void => this.#owner.batchBuffers.release(loan, buffer);
    if (this.isInterrupted || rows === undefined) return release();
    this.running!.rows = rows;
    this.running!.receivedBatch({ buffer, ends, release });
  }

  #finishChunk(message: ReadReply): void {
    const { running: read, isInterrupted } = this;
    assert(read !== undefined, 'a runner answers what it was asked');
    // The client is woken only after the next request has left, so that the runner works while the batch is sent.
    if (message.batch !== undefined) this.#receiveBatch(message.batch);
    this.running = undefined;
    this.isInterrupted = false;
    this.chunkMs = 0;
    this.memoryBytes = message.memoryBytes;
    this.stopWatchdog();
    this.#stopwatch?.stop();
    read.meter?.runnerReplied(message.work);
    if (isInterrupted) this.#discardReply(read);
    else this.#deliverReply(read, message);
  }

  /** Even a successful reply is unreliable after an interrupt, because SQLite ignores some of the failures that it causes. */
  #discardReply(read: ScheduledRead): void {
    this.closeStatement(read);
    if (read.isClosed) read.version.release();
    else this.#owner.scheduleChunk(read);
  }

  #deliverReply(read: ScheduledRead, message: ReadReply): void {
    read.rows = message.rows;
    if (message.kind === 'failed' || message.isLast) {
      this.jobs.delete(read);
      read.version.release();
    }
    if (message.kind === 'failed') {
      read.failAfterChunk(message.bytes, errorOf(message));
      return;
    }
    read.computedMs += message.computedMs;
    read.isRepeatable = message.isRepeatable;
    read.dependencies = message.dependencies;
    read.ageMs = Math.max(read.ageMs, read.computedMs);
    if (message.isLast) this.#owner.readCompleted(read);
    // A read that cannot be preempted must not get a reserved thread.
    else if (!read.mayRestart) read.ageMs = Math.max(read.ageMs, LONG_READ_MS);
    read.received(message.bytes, message.isLast, message.isBeforeLargeRow);
  }
}
