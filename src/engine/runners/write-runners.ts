/**
 * Threads for writes that take long (design rules, "Long writes"). They are not those of long reads, because a write
 * runs in one piece: a read would have to wait for its end.
 */

import type { Clock, Logger, Threads } from '../../host/types.ts';
import { messageOf } from '../../lib/errors.ts';
import { Queue } from '../../lib/queue.ts';
import { SQLITE_ERROR } from '../../lib/sqlite-codes.ts';
import { THREAD_PLACES } from '../../pages/index.ts';
import { SqliteError, type SqliteLimits } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import { IdleThreads } from './idle-threads.ts';
import type { LongWrites, RemoteWrite } from './write-messages.ts';
import { WriteRunner, type WriteRunnerOwner } from './write-runner.ts';

/** Together they may use as much memory as SQL on the node's own thread. */
const MAX_THREADS = 4;

export class WriteRunners implements LongWrites, WriteRunnerOwner {
  readonly clock: Clock;
  readonly options: EngineOptions;
  readonly limits: SqliteLimits;
  readonly tempUsed: Int32Array = new Int32Array(new SharedArrayBuffer(4 * THREAD_PLACES));
  readonly pagesUsed: Int32Array;
  readonly #host: Threads;
  readonly #logger: Logger;
  readonly #threads = new Set<WriteRunner>();
  readonly #waiting = new Queue<RemoteWrite>();
  readonly #idle: IdleThreads;
  #lastNumber = 0;
  #lastPlace = 0;
  #isClosed = false;
  isAvailable = true;

  /** `pagesUsed`: `PageSlabs.usedByThread`. */
  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger, pagesUsed: Int32Array) {
    this.pagesUsed = pagesUsed;
    this.#host = threads;
    this.clock = clock;
    this.#idle = new IdleThreads(clock, this.#threads);
    this.options = options;
    this.#logger = logger;
    const { sqlite } = options;
    const heapBytes = sqlite.heapBytes / MAX_THREADS;
    // A write that changes pages in any order reads and writes each of them often if few fit into the cache.
    const cacheKib = Math.max(sqlite.cacheKib, heapBytes / 4 / 1024);
    // The journal of a write has all pages that it changes.
    this.limits = { ...sqlite, heapBytes, tempBytesPerConnection: sqlite.tempBytes, cacheKib };
  }

  nextNumber(): number {
    return ++this.#lastNumber;
  }

  start(write: RemoteWrite): void {
    this.#waiting.push(write);
    this.#dispatch();
  }

  stop(write: RemoteWrite): void {
    this.#waiting.remove(write);
    for (const thread of this.#threads) if (thread.running === write) thread.interrupt();
  }

  threadFree(): void {
    this.#dispatch();
  }

  threadEnded(thread: WriteRunner, error: Error | undefined): void {
    this.#threads.delete(thread);
    if (this.#isClosed) return;
    if (!thread.hasAnswered && error !== undefined) this.#unavailable(error);
    // A thread without work ends because nobody needed it.
    this.clock.defer(() => this.#dispatch());
  }

  endIdle(): void {
    this.#idle.end();
  }

  close(): void {
    this.#isClosed = true;
    this.#idle.cancel();
    for (const thread of this.#threads) thread.stop();
  }

  #dispatch(): void {
    while (!this.#isClosed && this.#waiting.length > 0) {
      const thread = this.#freeThread();
      if (thread === undefined) break;
      thread.run(this.#waiting.shift()!);
    }
    this.#idle.update([...this.#threads].every(({ running }) => running === undefined));
  }

  #freeThread(): WriteRunner | undefined {
    for (const thread of this.#threads) if (thread.running === undefined) return thread;
    if (this.#threads.size >= MAX_THREADS) return undefined;
    try {
      // There are more places than threads, because a thread that was stopped needs its place until it has ended. Place
      // 0 is that of the node's own thread.
      this.#lastPlace = (this.#lastPlace % (THREAD_PLACES - 1)) + 1;
      const started = new WriteRunner(this.#host, this, this.#lastPlace);
      this.#threads.add(started);
      return started;
    } catch (error) {
      this.#unavailable(error);
      return undefined;
    }
  }

  #unavailable(error: unknown): void {
    this.isAvailable = false;
    const reason = `cannot start worker threads for long-running statements: ${messageOf(error)}`;
    this.#logger.error({}, `${reason}. Long-running writes will run on the node's main thread`);
    // If the client tries again, the statement runs on the node's own thread.
    for (const write of this.#waiting.drain()) write.failed(new SqliteError(SQLITE_ERROR, `${reason}; try again`));
  }
}
