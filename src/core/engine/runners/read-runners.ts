/**
 * The pool of threads for long reads (design rules, "Long statements"). A runner produces one chunk of one result at a
 * time. Results take turns in request order, so other clients never wait for a long result to finish.
 */

import type { Clock, Logger, Threads } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import type { UnreadResponses } from '../unread.ts';
import type { FromReadRunner, ReadJob, ToReadRunner } from './read-messages.ts';
import { RunnerRead, type LongReadExecutor, type PinnedVersion, type ReadScheduler } from './runner-read.ts';
import { RunnerPool } from './runner-pool.ts';
import { main } from './read-program.ts';
import { RunnerThread } from './runner-thread.ts';
import { timeLimitOf } from './time-limit.ts';

const PROGRAM = {
  module: new URL('./read-program.js', import.meta.url).href,
  main,
  isBackground: true,
  hasSmallHeap: true,
};

/** The node's handle to a worker thread that runs long reads. */
class ReadRunner extends RunnerThread<ToReadRunner, FromReadRunner> {
  readonly #owner: ReadRunners;
  /** The results whose statements are open on this runner. */
  readonly results: Set<RunnerRead> = new Set();
  /** The result that the runner is working on. */
  running: RunnerRead | undefined = undefined;
  /** The result that each unanswered message refers to, in order. */
  readonly #pendingReplies = new Queue<RunnerRead>();

  constructor(threads: Threads, owner: ReadRunners) {
    super(threads, PROGRAM, owner.clock);
    this.#owner = owner;
    const { sqlite, maxRowBytes } = owner.options;
    const limits = { ...sqlite, heapBytes: sqlite.heapBytes / 2, tempBytes: sqlite.tempBytes / 2 };
    this.post({ kind: 'begin', limits, spill: owner.spill, maxRowBytes, control: this.control });
  }

  /** Asks the runner for the next chunk of a result. */
  run(result: RunnerRead): void {
    assert(this.running === undefined, 'a runner computes for one result at a time');
    this.running = result;
    const { jobNumber, job, rows, computedMs } = result;
    const limitMs = timeLimitOf(job.sql, this.#owner.options.maxStatementMs);
    // A limit of 0 means none, so the remaining time must be at least 1 ms.
    const maxMs = limitMs === 0 ? 0 : Math.max(1, limitMs - computedMs);
    const isNew = !this.results.has(result);
    const start = isNew ? { ...job, version: result.version.shared(), skippedRows: rows } : undefined;
    this.results.add(result);
    this.#pendingReplies.push(result);
    result.meter?.runnerStarted();
    this.post({ kind: 'run', job: jobNumber, maxMs, start });
    this.startWatchdog(jobNumber, maxMs === 0 ? Infinity : maxMs);
  }

  /** Tells the runner to close a result's statement, and interrupts the statement if it is running. */
  drop(result: RunnerRead): void {
    this.#pendingReplies.push(result);
    this.post({ kind: 'drop', job: result.jobNumber });
    if (this.running === result) this.interrupt(result.jobNumber);
  }

  protected ended(error: Error | undefined): void {
    this.#owner.runnerEnded(this, error);
  }

  protected received(message: FromReadRunner): void {
    const result = this.#pendingReplies.shift();
    assert(result !== undefined, 'a runner answers what it was asked');
    if (message.kind !== 'dropped') {
      this.running = undefined;
      this.stopWatchdog();
      result.meter?.runnerReplied(message.work);
    }
    switch (message.kind) {
      case 'piece':
        result.rows = message.rows;
        result.computedMs += message.computedMs;
        result.isRepeatable = message.isRepeatable;
        result.dependencies = message.dependencies;
        if (message.isLast) this.#releaseResult(result);
        result.received(message.bytes, message.isLast);
        break;
      case 'failed':
        this.#releaseResult(result);
        result.failed(new SqlError(message.code, message.message, message.offset));
        break;
      case 'dropped':
        this.#releaseResult(result);
        break;
    }
    this.#owner.dispatch();
  }

  /** Releases the version of a result, because the runner no longer reads its pages. */
  #releaseResult(result: RunnerRead): void {
    this.results.delete(result);
    result.version.release();
  }
}

/** Each runner may use half as much memory as SQL on the main thread, so the pool at most doubles memory use. */
const MAX_RUNNERS = 2;

export class ReadRunners extends RunnerPool<ReadRunner> implements LongReadExecutor, ReadScheduler {
  readonly unread: UnreadResponses;
  /** Results that are waiting for their next chunk, in request order. */
  readonly #queuedResults = new Set<RunnerRead>();

  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger, unread: UnreadResponses) {
    super(threads, clock, options, logger);
    this.unread = unread;
  }

  start(job: ReadJob, version: PinnedVersion, meter?: StatementMeter): RunnerRead {
    const result = new RunnerRead(this.nextJobNumber(), job, version, this);
    result.meter = meter;
    result.requestChunk();
    return result;
  }

  scheduleChunk(result: RunnerRead): void {
    this.#queuedResults.add(result);
    this.dispatch();
  }

  drop(result: RunnerRead): void {
    this.#queuedResults.delete(result);
    const runner = this.#runnerOf(result);
    if (runner === undefined) result.version.release();
    else runner.drop(result);
  }

  /** Handles the exit of a runner's thread. `error` is undefined if the node terminated the thread. */
  runnerEnded(runner: ReadRunner, error: Error | undefined): void {
    if (this.isClosed) return;
    this.runners.delete(runner);
    if (!runner.hasReplied && error !== undefined) this.#disable(error);
    else if (runner.running !== undefined) {
      this.logger.warn({}, 'terminated a worker thread because its statement did not stop');
    }
    for (const result of runner.results) {
      if (result.isClosed) {
        result.version.release();
      } else if (result === runner.running || !this.isAvailable || (result.rows > 0 && !result.isRepeatable)) {
        result.version.release();
        result.failed(runner.exitError(error));
      }
      // The other results restart on another runner when they need their next chunk, and skip the rows already sent.
    }
    this.dispatch();
  }

  #runnerOf(result: RunnerRead): ReadRunner | undefined {
    for (const runner of this.runners) if (runner.results.has(result)) return runner;
    return undefined;
  }

  /** Assigns the queued results to idle runners. */
  dispatch(): void {
    if (this.isClosed) return;
    for (const result of this.#queuedResults) {
      const runner = this.#runnerOf(result) ?? this.#findIdleRunner();
      if (runner === undefined) break;
      if (runner.running !== undefined) continue;
      this.#queuedResults.delete(result);
      runner.run(result);
    }
    this.updateIdleTimer(({ results }) => results.size === 0);
  }

  /** Returns the idle runner with the fewest open results. Starts a new one if all are busy. */
  #findIdleRunner(): ReadRunner | undefined {
    let best: ReadRunner | undefined;
    for (const runner of this.runners) {
      if (runner.running !== undefined) continue;
      if (best === undefined || runner.results.size < best.results.size) best = runner;
    }
    if (best !== undefined || this.runners.size >= MAX_RUNNERS) return best;
    return this.#startRunner();
  }

  #startRunner(): ReadRunner | undefined {
    try {
      const started = new ReadRunner(this.threads, this);
      this.runners.add(started);
      return started;
    } catch (error) {
      this.#disable(error);
      return undefined;
    }
  }

  #disable(error: unknown): void {
    this.disable(error, 'statements', this.#queuedResults);
    this.#queuedResults.clear();
  }
}
