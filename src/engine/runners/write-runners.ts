/**
 * Threads for writes that take long (design rules, "Long writes"). They are not those of long reads, because a write
 * runs in one piece: a read would have to wait for its end.
 */

import type { Clock, Logger, Threads } from '../../host/types.ts';
import { Queue } from '../../lib/queue.ts';
import { THREAD_PLACES } from '../../pages/index.ts';
import type { SqliteLimits } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import { RunnerPool } from './runner-pool.ts';
import type { LongWrites, RemoteWrite } from './write-messages.ts';
import { WriteRunner, type WriteRunnerOwner } from './write-runner.ts';

/** Together they may use as much memory as SQL on the node's own thread. */
const MAX_THREADS = 4;

export class WriteRunners extends RunnerPool<WriteRunner> implements LongWrites, WriteRunnerOwner {
  readonly limits: SqliteLimits;
  readonly tempUsed: Int32Array = new Int32Array(new SharedArrayBuffer(4 * THREAD_PLACES));
  readonly pagesUsed: Int32Array;
  readonly #host: Threads;
  readonly #waiting = new Queue<RemoteWrite>();
  #lastPlace = 0;

  /** `pagesUsed`: `PageSlabs.usedByThread`. */
  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger, pagesUsed: Int32Array) {
    super(clock, options, logger);
    this.pagesUsed = pagesUsed;
    this.#host = threads;
    const { sqlite } = options;
    const heapBytes = sqlite.heapBytes / MAX_THREADS;
    // A write that changes pages in any order reads and writes each of them often if few fit into the cache.
    const cacheKib = Math.max(sqlite.cacheKib, heapBytes / 4 / 1024);
    // The journal of a write has all pages that it changes.
    this.limits = { ...sqlite, heapBytes, tempBytesPerConnection: sqlite.tempBytes, cacheKib };
  }

  start(write: RemoteWrite): void {
    this.#waiting.push(write);
    this.#dispatch();
  }

  stop(write: RemoteWrite): void {
    this.#waiting.remove(write);
    for (const thread of this.runners) if (thread.running === write) thread.interrupt(write.number);
  }

  threadFree(): void {
    this.#dispatch();
  }

  threadEnded(thread: WriteRunner, error: Error | undefined): void {
    this.runners.delete(thread);
    if (this.isClosed) return;
    if (!thread.hasAnswered && error !== undefined) this.giveUp(error, 'writes', this.#waiting.drain());
    // A thread without work ends because nobody needed it.
    this.clock.defer(() => this.#dispatch());
  }

  #dispatch(): void {
    while (!this.isClosed && this.#waiting.length > 0) {
      const thread = this.#freeThread();
      if (thread === undefined) break;
      thread.run(this.#waiting.shift()!);
    }
    this.updateIdle(({ running }) => running === undefined);
  }

  #freeThread(): WriteRunner | undefined {
    for (const thread of this.runners) if (thread.running === undefined) return thread;
    if (this.runners.size >= MAX_THREADS) return undefined;
    try {
      // There are more places than threads, because a thread that was stopped needs its place until it has ended. Place
      // 0 is that of the node's own thread.
      this.#lastPlace = (this.#lastPlace % (THREAD_PLACES - 1)) + 1;
      const started = new WriteRunner(this.#host, this, this.#lastPlace);
      this.runners.add(started);
      return started;
    } catch (error) {
      this.giveUp(error, 'writes', this.#waiting.drain());
      return undefined;
    }
  }
}
