/**
 * The pool of threads for long writes (design rules, "Long writes"). It is separate from the read pool because a write
 * cannot yield, so reads would have to wait for it.
 */

import type { Clock, Logger, Threads } from '../../../base/host/types.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { assert } from '../../../base/lib/assert.ts';
import type { SqliteLimits } from '../../sqlite/index.ts';
import { largeBufferBytes, type EngineOptions } from '../options.ts';
import { RunnerPool } from './runner-pool.ts';
import type {
  FromWriteRunner,
  RunnerTransaction,
  LongWriteExecutor,
  RunnerWrite,
  ToWriteRunner,
} from './write-messages.ts';
import { RunnerThread } from './runner-thread.ts';
import { spoolLimitsOf } from '../rows/spool.ts';
import { allowsLongerLimit } from './time-limit.ts';
import { main } from './write-program.ts';

const PROGRAM = {
  module: new URL('./write-program.js', import.meta.url).href,
  main,
  hasSmallHeap: true,
};
/** After a write that has spilled to disk and run this long, its thread is stopped to free memory. */
const LARGE_WRITE_MS = 1000;

/** The node's handle to a worker thread that runs long writes, one at a time. */
class WriteRunner extends RunnerThread<ToWriteRunner, FromWriteRunner> {
  readonly #owner: WriteRunners;
  /** This thread's slot in `tempUsed`. */
  readonly #slot: number;
  running: RunnerWrite | undefined = undefined;
  readonly transactions: Set<RunnerTransaction> = new Set();

  constructor(threads: Threads, owner: WriteRunners, slot: number) {
    super(threads, PROGRAM, owner.clock);
    this.#owner = owner;
    this.#slot = slot;
    const { maxRowBytes, maxSchemaBytes, maxStatementMs, maxStepMs } = owner.options;
    const { limits, spill, tempUsed } = owner;
    const spoolLimits = spoolLimitsOf(owner.options);
    const options = { limits, spill, spoolLimits, maxRowBytes, maxSchemaBytes, maxStepMs };
    const exemptsMaintenance = allowsLongerLimit(maxStatementMs);
    this.post({ kind: 'begin', ...options, exemptsMaintenance, control: this.control, tempUsed, slot });
  }

  run(write: RunnerWrite): void {
    assert(this.running === undefined, 'a thread runs one write at a time');
    this.running = write;
    const { jobNumber, transaction, maxMs = this.#owner.options.maxStatementMs } = write;
    if (transaction !== undefined) this.transactions.add(transaction);
    this.post({ kind: 'run', job: jobNumber, maxMs, start: write.start() });
    this.startWatchdog(jobNumber, maxMs === 0 ? Infinity : maxMs);
  }

  protected received(message: FromWriteRunner): void {
    this.stopWatchdog();
    const write = this.running!;
    this.running = undefined;
    write.done(message);
    const { changed, computedMs } = message;
    this.#owner.onRunnerFree(this, changed !== undefined && 'stored' in changed && computedMs >= LARGE_WRITE_MS);
  }

  protected ended(error: Error | undefined): void {
    Atomics.store(this.#owner.tempUsed, this.#slot, 0);
    const write = this.running;
    this.running = undefined;
    this.#owner.runnerEnded(this, error);
    if (write?.transaction === undefined) write?.failed(this.exitError(error));
    for (const transaction of this.transactions) transaction.threadLost(this.exitError(error));
  }
}

/** The maximum number of busy write runners. Together they may use as much memory as SQL on the main thread. */
const MAX_BUSY_THREADS = 4;
/** The maximum number of threads. At this limit, threads that hold idle transactions also run other writes. */
const MAX_TOTAL_THREADS = 8;
/** The number of slots in `tempUsed` for the main thread and this pool. */
const THREAD_SLOTS = 16;
/** The slot of an online index build. */
export const INDEX_BUILD_SLOT: number = THREAD_SLOTS;

const isIdle = ({ running, transactions }: WriteRunner): boolean => running === undefined && transactions.size === 0;

export class WriteRunners extends RunnerPool<WriteRunner> implements LongWriteExecutor {
  readonly limits: SqliteLimits;
  /** The size of each thread's temporary files (`SharedMemoryBudget`). */
  readonly tempUsed: Int32Array = new Int32Array(new SharedArrayBuffer(4 * (INDEX_BUILD_SLOT + 1)));
  readonly #queuedWrites = new Queue<RunnerWrite>();
  /** The position of each write in the order of arrival. */
  readonly #arrivals = new WeakMap<RunnerWrite, number>();
  #arrivalCount = 0;
  #lastSlot = 0;
  readonly #closeWaiters: (() => void)[] = [];

  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger) {
    super(threads, clock, options, logger);
    const { sqlite } = options;
    const heapBytes = sqlite.heapBytes / MAX_BUSY_THREADS;
    const cacheBytes = Math.min(
      heapBytes / 4,
      Math.max(largeBufferBytes(options), options.cacheBytes / MAX_BUSY_THREADS),
    );
    // With a small cache, a write that changes pages in random order would read and write each one many times.
    const cacheKib = Math.max(sqlite.cacheKib, cacheBytes / 1024);
    // One connection may use all the temporary space, because a write's journal contains every page that it changes.
    this.limits = { ...sqlite, heapBytes, tempBytesPerConnection: sqlite.tempBytes, cacheKib };
  }

  /** Whether a thread is executing a write. */
  get isBusy(): boolean {
    return [...this.runners].some(({ running }) => running !== undefined);
  }

  /** Writes start in order of arrival. Databases thus take turns, because the write lock allows each only one write. */
  start(write: RunnerWrite): void {
    this.#arrivals.set(write, ++this.#arrivalCount);
    this.#queuedWrites.push(write);
    this.#dispatch();
  }

  stop(write: RunnerWrite): boolean {
    this.#queuedWrites.remove(write);
    const thread = [...this.runners].find(({ running }) => running === write);
    thread?.interrupt(write.jobNumber);
    return thread !== undefined;
  }

  transactionClosed(transaction: RunnerTransaction): void {
    for (const { transactions } of this.runners) transactions.delete(transaction);
    if (!this.isClosed) this.updateIdleTimer(isIdle);
  }

  /** Resolves when no thread can write to the page file any more. Its descriptor must stay open until then. */
  override close(): Promise<void> {
    super.close();
    return new Promise(resolve => {
      this.#closeWaiters.push(resolve);
      this.#resolveCloseIfIdle();
    });
  }

  #resolveCloseIfIdle(): void {
    if (this.isBusy) return;
    for (const resolve of this.#closeWaiters.splice(0)) resolve();
  }

  onRunnerFree(thread: WriteRunner, isLarge: boolean): void {
    // Stop the thread after a large write, because replication needs the memory.
    if (isLarge && isIdle(thread) && this.#queuedWrites.length === 0) {
      this.runners.delete(thread);
      thread.stop();
    }
    if (this.isClosed) this.#resolveCloseIfIdle();
    this.#dispatch();
  }

  runnerEnded(thread: WriteRunner, error: Error | undefined): void {
    this.runners.delete(thread);
    // Drop the queued steps of the thread's transactions. `WriteRunner.ended` notifies those transactions.
    this.#takeQueued(({ transaction }) => transaction !== undefined && thread.transactions.has(transaction));
    if (this.isClosed) return this.#resolveCloseIfIdle();
    if (!thread.hasReplied && error !== undefined) this.#disable(error);
    this.clock.defer(() => this.#dispatch());
  }

  #dispatch(): void {
    // Search the queue again each time: if a thread fails to start, the failure callbacks change the queue.
    for (let next = this.#nextAssignment(); next !== undefined; next = this.#nextAssignment()) {
      this.#queuedWrites.remove(next.write);
      next.thread.run(next.write);
    }
    this.updateIdleTimer(isIdle);
  }

  /** Returns the first waiting write that a thread can take now. */
  #nextAssignment(): { write: RunnerWrite; thread: WriteRunner } | undefined {
    if (this.isClosed) return undefined;
    for (const write of this.#queuedWrites) {
      const thread = this.#threadOf(write) ?? this.#findIdleThread(write);
      if (thread !== undefined && thread.running === undefined) return { write, thread };
    }
    return undefined;
  }

  #threadOf({ transaction }: RunnerWrite): WriteRunner | undefined {
    return transaction && [...this.runners].find(({ transactions }) => transactions.has(transaction));
  }

  #takeQueued(isTaken: (write: RunnerWrite) => boolean): RunnerWrite[] {
    const taken = [...this.#queuedWrites].filter(isTaken);
    for (const write of taken) this.#queuedWrites.remove(write);
    return taken;
  }

  /** Disables the pool and fails the waiting writes, except steps of transactions that are already open on a thread. */
  #disable(error: unknown): void {
    this.disable(
      error,
      'writes',
      this.#takeQueued(write => this.#threadOf(write) === undefined),
    );
  }

  /** Counts the running writes that arrived earlier. Steps of open transactions skip the queue, and must not starve it. */
  #runningAheadOf(write: RunnerWrite): number {
    const arrival = this.#arrivals.get(write)!;
    return [...this.runners].filter(({ running }) => running !== undefined && this.#arrivals.get(running)! < arrival)
      .length;
  }

  /** Returns a free thread, or starts one. Threads with open transactions are the last choice, because their next steps would wait. */
  #findIdleThread(write: RunnerWrite): WriteRunner | undefined {
    const free = [...this.runners].filter(({ running }) => running === undefined);
    const [emptiest] = free.sort((one, other) => one.transactions.size - other.transactions.size);
    if (emptiest?.transactions.size === 0 || this.runners.size >= MAX_TOTAL_THREADS) return emptiest;
    if (this.#runningAheadOf(write) >= MAX_BUSY_THREADS) return undefined;
    try {
      // There are more slots than threads, because a stopped thread keeps its slot until it exits. Slot 0 belongs to
      // the main thread.
      this.#lastSlot = (this.#lastSlot % (THREAD_SLOTS - 1)) + 1;
      const started = new WriteRunner(this.threads, this, this.#lastSlot);
      this.runners.add(started);
      return started;
    } catch (error) {
      this.#disable(error);
      return undefined;
    }
  }
}
