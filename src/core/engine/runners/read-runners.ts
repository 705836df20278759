/**
 * The pool of threads for long reads (design rules, "Long statements"). A runner produces one chunk of one result at a
 * time. Results take turns in request order, so other clients never wait for a long result to finish.
 */

import type { Clock, Logger, Threads } from '../../../base/host/types.ts';
import type { EngineOptions } from '../options.ts';
import type { ReadJob } from './read-messages.ts';
import { RemoteRead, type LongReads, type PinnedVersion, type ResultScheduler } from './remote-read.ts';
import { RunnerPool } from './runner-pool.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import type { UnreadResponses } from '../unread.ts';
import { ReadRunner, type ReadRunnerOwner } from './read-runner.ts';

/** Each runner may use half as much memory as SQL on the main thread, so the pool at most doubles memory use. */
const MAX_RUNNERS = 2;

export class ReadRunners extends RunnerPool<ReadRunner> implements LongReads, ResultScheduler, ReadRunnerOwner {
  readonly unread: UnreadResponses;
  readonly #threads: Threads;
  /** Results that are waiting for their next chunk, in request order. */
  readonly #waiting = new Set<RemoteRead>();

  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger, unread: UnreadResponses) {
    super(clock, options, logger);
    this.unread = unread;
    this.#threads = threads;
  }

  start(job: ReadJob, version: PinnedVersion, meter?: StatementMeter): RemoteRead {
    const result = new RemoteRead(this.nextNumber(), job, version, this);
    result.meter = meter;
    result.want();
    return result;
  }

  wants(result: RemoteRead): void {
    this.#waiting.add(result);
    this.#dispatch();
  }

  drop(result: RemoteRead): void {
    this.#waiting.delete(result);
    const runner = this.#runnerOf(result);
    if (runner === undefined) result.version.release();
    else runner.drop(result);
  }

  runnerFree(): void {
    this.#dispatch();
  }

  runnerEnded(runner: ReadRunner, error: Error | undefined): void {
    if (this.isClosed) return;
    this.runners.delete(runner);
    if (!runner.hasReplied && error !== undefined) this.#unavailable(error);
    else if (runner.running !== undefined) {
      this.logger.warn({}, 'terminated a worker thread because its statement did not stop');
    }
    for (const result of runner.results) {
      if (result.isClosed) {
        result.version.release();
      } else if (result === runner.running || !this.isAvailable || (result.rows > 0 && !result.isRepeatable)) {
        result.version.release();
        result.failed(runner.failure(error));
      }
      // The other results restart on another runner when they need their next chunk, and skip the rows already sent.
    }
    this.#dispatch();
  }

  #runnerOf(result: RemoteRead): ReadRunner | undefined {
    for (const runner of this.runners) if (runner.results.has(result)) return runner;
    return undefined;
  }

  #dispatch(): void {
    if (this.isClosed) return;
    for (const result of this.#waiting) {
      const runner = this.#runnerOf(result) ?? this.#freeRunner();
      if (runner === undefined) break;
      if (runner.running !== undefined) continue;
      this.#waiting.delete(result);
      runner.run(result);
    }
    this.updateIdle(({ results }) => results.size === 0);
  }

  /** Returns the idle runner with the fewest open results. Starts a new one if all are busy. */
  #freeRunner(): ReadRunner | undefined {
    let best: ReadRunner | undefined;
    for (const runner of this.runners) {
      if (runner.running !== undefined) continue;
      if (best === undefined || runner.results.size < best.results.size) best = runner;
    }
    if (best !== undefined || this.runners.size >= MAX_RUNNERS) return best;
    return this.#start();
  }

  #start(): ReadRunner | undefined {
    try {
      const started = new ReadRunner(this.#threads, this);
      this.runners.add(started);
      return started;
    } catch (error) {
      this.#unavailable(error);
      return undefined;
    }
  }

  #unavailable(error: unknown): void {
    this.giveUp(error, 'statements', this.#waiting);
    this.#waiting.clear();
  }
}
