/** The pool of threads for reads. Decides which read runs next, and on which thread (design rules, "Read scheduling"). */

import type { Clock, Logger, Threads } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import { MIB } from '../../../base/lib/bytes.ts';
import { SLICE_MS, type EngineOptions } from '../options.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import { BatchBuffers } from '../memory/batch-buffers.ts';
import type { UnreadResponses } from '../memory/unread.ts';
import { FairQueue } from './fair-queue.ts';
import { ReadHistory } from './read-history.ts';
import { LANES, lanesOf, MAX_AGE_MS, sharedThreadsOf, SHORT_LANES, type Lane } from './read-lanes.ts';
import type { ReadJob } from './read-messages.ts';
import {
  isUrgent,
  lanesByPriority,
  maxTargetSize,
  mayAdmit,
  nextSize,
  shouldLowerPriority,
  sizeLimit,
  type PoolFacts,
} from './read-policy.ts';
import { ReadRunner } from './read-runner.ts';
import type { LongReadExecutor, PinnedVersion, ReadScheduler, RunnerRead } from './runner-read.ts';
import { IDLE_TIMEOUT_MS, RunnerPool } from './runner-pool.ts';
import { ScheduledRead } from './scheduled-read.ts';

/** The budget covers only the shared threads' heaps, so no more runners than that may keep this much memory when idle. */
const LARGE_MEMORY_BYTES = 64 * MIB;
/** How long a long read keeps its thread after the first chunk of its turn. */
const TURN_MS = 250;
/** How long a database without a thread waits for one before it displaces a read. */
const DISPLACE_AFTER_MS = 1000;
/** A database's only running read cannot be displaced for this long. The time doubles with each displacement, so the read finishes. */
const PROTECTED_MS = 2000;
/** A displaced read takes another database's only thread once the read there has run this many times as long. */
const MUCH_LONGER_FACTOR = 8;
/** With this many reads from the disk per idle timeout, one runner stays started. */
const STANDBY_DISK_READS = 100;

export class ReadRunners extends RunnerPool<ReadRunner> implements LongReadExecutor, ReadScheduler {
  readonly unread: UnreadResponses;
  readonly batchBuffers: BatchBuffers;
  readonly #sharedThreads: number;
  /** The reads that wait for their next chunk. Each is in the queue of every lane that it may use. */
  readonly #queues = new Map(LANES.map(lane => [lane, new FairQueue<ScheduledRead>()]));
  readonly #history = new ReadHistory();
  /** The size of the pool when the system refused another thread. It applies until all threads have stopped. */
  #systemThreadLimit = Infinity;
  /** The size to which the pool is growing, or 0. */
  #targetSize = 0;
  /** The read that gets the thread of a displaced one. */
  #successor: ScheduledRead | undefined = undefined;
  #diskReads = 0;
  /** When `#diskReads` last reached a multiple of `STANDBY_DISK_READS`. */
  #diskReadsCountedMs = this.clock.monotonicMs();

  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger, unread: UnreadResponses) {
    super(threads, clock, options, logger);
    this.unread = unread;
    this.batchBuffers = new BatchBuffers(unread);
    this.#sharedThreads = sharedThreadsOf(options, threads.cores ?? 1);
  }

  start(job: ReadJob, version: PinnedVersion, meter?: StatementMeter): RunnerRead {
    const read = new ScheduledRead(this.nextJobNumber(), job, version, this);
    read.meter = meter;
    read.requestChunk();
    return read;
  }

  scheduleChunk(read: ScheduledRead): void {
    if (this.#continueTurn(read)) return;
    this.#enqueue(read);
    this.#dispatch();
  }

  drop(read: ScheduledRead): void {
    this.#dequeue(read);
    const runner = this.#runnerOf(read);
    if (runner?.running === read) return runner.interruptRead();
    runner?.closeStatement(read);
    read.version.release();
    this.#dispatch();
  }

  closeIdleConnections(databaseKey: string): void {
    for (const runner of this.runners) runner.closeIdleConnections(databaseKey);
  }

  // --- Events of the runners ------------------------------------------------------------------------------------

  readAged(runner: ReadRunner, read: ScheduledRead): void {
    // A read that produces rows ends its chunk after `SLICE_MS`, and then changes lanes without losing its work.
    if (runner.chunkMs < SLICE_MS) return;
    if (read.ageMs >= MAX_AGE_MS[runner.lane]) this.#changeLane(runner, read);
    else if (runner.lane === 'long') this.#displaceIfNeeded();
    this.#lowerPriorityIfDue(runner);
    this.#dispatch();
  }

  readCompleted(read: ScheduledRead): void {
    this.#history.record(read);
  }

  runnerReplied(runner: ReadRunner): void {
    const large = [...this.runners].filter(({ memoryBytes }) => memoryBytes > LARGE_MEMORY_BYTES);
    if (runner.jobs.size === 0 && large.includes(runner) && large.length > this.#sharedThreads) this.#retire(runner);
    this.#dispatch();
    if (this.#busyRunners.length === 0 || this.isClosed) this.#targetSize = 0;
    this.#grow();
  }

  /** Handles the exit of a runner's thread. `error` is undefined if the node terminated the thread. */
  runnerEnded(runner: ReadRunner, error: Error | undefined): void {
    if (this.isClosed) return;
    this.runners.delete(runner);
    const hasFailedToStart = !runner.hasReplied && error !== undefined;
    const culprit = hasFailedToStart || runner.isInterrupted ? undefined : runner.running;
    if (hasFailedToStart) this.#startFailed(error);
    if (culprit !== undefined) this.logger.warn({}, 'terminated a worker thread because its statement did not stop');
    // The other reads restart on another runner when they need their next chunk, and skip the rows already sent.
    const lost = [...runner.jobs.keys()].filter(
      read => read.isClosed || read === culprit || !read.mayRestart || !this.isAvailable,
    );
    if (runner.running !== undefined) this.#enqueue(runner.running);
    // Dequeue all of them first, because the callbacks below can dispatch.
    for (const read of lost) this.#dequeue(read);
    for (const read of lost) {
      read.version.release();
      if (!read.isClosed) read.failed(runner.exitError(error));
    }
    this.#dispatch();
  }

  // --- Lanes ----------------------------------------------------------------------------------------------------

  #lanesOf(read: ScheduledRead): readonly Lane[] {
    return lanesOf(read.ageMs, this.#history.lastRunMs(read));
  }

  #enqueue(read: ScheduledRead): void {
    read.queuedAtMs = this.clock.monotonicMs();
    for (const lane of this.#lanesOf(read)) this.#queues.get(lane)!.add(read);
  }

  #dequeue(read: ScheduledRead): void {
    if (read === this.#successor) this.#successor = undefined;
    for (const queue of this.#queues.values()) queue.delete(read);
  }

  /** Lets a read that has outgrown its lane continue in the next one, or preempts it if that lane is full. */
  #changeLane(runner: ReadRunner, read: ScheduledRead): void {
    const lane = this.#lanesOf(read)[0]!;
    if (lane === 'long') this.#history.record(read);
    if (mayAdmit(this.#facts, lane, read.holdsWriteLock, runner)) runner.lane = lane;
    else runner.interruptRead();
    // Start threads ahead of need, because that takes longer than a short read.
    if (!this.#queues.get('new')!.isEmpty) this.#ensureIdleRunners(SHORT_LANES.length + 1);
    else if (lane === 'long') this.#ensureIdleRunners(1);
  }

  /** Skips the queue during a read's turn. Otherwise a finished aggregate would wait for others just to end its result. */
  #continueTurn(read: ScheduledRead): boolean {
    const runner = this.#runnerOf(read);
    if (runner === undefined || !runner.isIdle || !this.#lanesOf(read).includes('long')) return false;
    read.turnEndMs ??= read.computedMs + TURN_MS;
    if (read.computedMs >= read.turnEndMs || !mayAdmit(this.#facts, 'long', read.holdsWriteLock)) return false;
    runner.run(read, 'long');
    this.#lowerPriorityIfDue(runner);
    return true;
  }

  #dispatch(): void {
    if (this.isClosed) return;
    while (lanesByPriority(this.#facts).some(lane => this.#serveQueue(lane)));
    // New reads cannot use a thread with a low priority.
    for (const runner of this.runners) if (runner.hasLowPriority && runner.jobs.size === 0) this.#retire(runner);
    this.updateIdleTimer(({ jobs }) => jobs.size === 0);
  }

  /** Takes one read from a lane's queue. Returns false if none can run now. */
  #serveQueue(lane: Lane): boolean {
    const queue = this.#queues.get(lane)!;
    if (queue.isEmpty || !mayAdmit(this.#facts, lane, true)) return false;
    const isForHolders = !mayAdmit(this.#facts, lane, false);
    if (isForHolders && queue.peek([], read => read.holdsWriteLock) === undefined) return false;
    this.#ensureIdleRunners(1);
    // Prefer a thread that already has a low priority, so that the read need not lower another.
    const idle = [this.#bestIdleRunner(true), this.#bestIdleRunner(false)].filter(runner => runner !== undefined);
    if (idle.length === 0) return false;
    const idleFor = (read: ScheduledRead): ReadRunner | undefined => idle.find(runner => runner.mayServe(read, lane));
    const mayRun = (read: ScheduledRead): boolean =>
      (read.holdsWriteLock || !isForHolders) && this.#isReady(read, lane) && idleFor(read) !== undefined;
    const running = this.#busyRunners.filter(runner => runner.lane === lane).map(runner => runner.running!);
    const successor = this.#successor;
    const isPromised = successor !== undefined && queue.has(successor) && mayRun(successor);
    const first = isPromised ? successor : queue.peek(running, read => isUrgent(read) && mayRun(read));
    const read = queue.take(running, waiting => (first === undefined ? mayRun(waiting) : waiting === first));
    if (read === undefined) return false;
    // Check the lane again, because the statement's history may have changed while the read waited.
    if (this.#lanesOf(read).includes(lane)) this.#run(read, lane, idleFor(read)!);
    else this.#enqueue(read);
    return true;
  }

  /** A read waits for the runner that has its statement open, until the wait costs more than a restart elsewhere. */
  #isReady(read: ScheduledRead, lane: Lane): boolean {
    const runner = this.#runnerOf(read);
    if (runner?.running === undefined || !runner.mayServe(read, lane)) return true;
    return read.mayRestart && runner.chunkMs >= SLICE_MS + read.computedMs;
  }

  #run(read: ScheduledRead, lane: Lane, idle: ReadRunner): void {
    this.#dequeue(read);
    read.turnEndMs = undefined;
    const previous = this.#runnerOf(read);
    if (previous?.running !== undefined || previous?.mayServe(read, lane) === false) previous.closeStatement(read);
    const runner = this.#runnerOf(read) ?? idle;
    runner.run(read, lane);
    this.#lowerPriorityIfDue(runner);
  }

  #lowerPriorityIfDue(runner: ReadRunner): void {
    if (!shouldLowerPriority(this.#facts, runner)) return;
    const size = Math.max(this.runners.size, this.#targetSize);
    runner.lowerPriority();
    // Start its replacement now, or later reads would wait for one.
    if (runner.hasLowPriority) this.#growTo(size + 1);
  }

  // --- Displacement ---------------------------------------------------------------------------------------------

  /** Interrupts one long read if a database without a running long read has waited too long. */
  #displaceIfNeeded(): void {
    const runners = this.#busyRunners.filter(({ lane }) => lane === 'long');
    if (mayAdmit(this.#facts, 'long', false) || runners.some(({ isInterrupted }) => isInterrupted)) return;
    const running = runners.map(runner => runner.running!);
    const runningBeside = (read: ScheduledRead): ScheduledRead[] =>
      running.filter(other => other !== read && other.databaseKey === read.databaseKey);
    const workMs = (runner: ReadRunner): number => runner.running!.computedMs + runner.chunkMs;
    // A read that produces rows frees its thread at the end of its turn, without losing work.
    const candidates = runners
      .filter(runner => runner.chunkMs >= TURN_MS && runner.running!.mayRestart)
      .sort((a, b) => workMs(a) - workMs(b));
    // Of a database's reads, the oldest keeps its thread, unless another keeps one anyway.
    const isSurplus = ({ running: read }: ReadRunner): boolean =>
      runningBeside(read!).some(other => other.jobNumber < read!.jobNumber || !other.mayRestart);
    const isUnprotected = (runner: ReadRunner): boolean =>
      workMs(runner) >= PROTECTED_MS * 2 ** runner.running!.displacements;
    const hasSurplus = runners.some(runner => isSurplus(runner) && runner.running!.mayRestart);
    const victim = candidates.find(hasSurplus ? isSurplus : isUnprotected);
    if (victim === undefined) return;
    // Reads of similar length must not keep displacing each other, or an overloaded node would mostly repeat work.
    const isEntitled = (read: ScheduledRead): boolean =>
      runningBeside(read).length === 0 &&
      (hasSurplus || read.displacements === 0 || workMs(victim) >= MUCH_LONGER_FACTOR * read.ageMs);
    this.#successor = this.#overdueRead(running, isEntitled);
    if (this.#successor === undefined) return;
    this.#successor.hasDisplaced = true;
    if (!hasSurplus) victim.running!.displacements++;
    victim.interruptRead();
  }

  #overdueRead(
    running: readonly ScheduledRead[],
    isEntitled: (read: ScheduledRead) => boolean,
  ): ScheduledRead | undefined {
    const overdueMs = this.clock.monotonicMs() - DISPLACE_AFTER_MS;
    return this.#queues
      .get('long')!
      .peek(
        running,
        read => (read.hasDisplaced || read.queuedAtMs <= overdueMs) && isEntitled(read) && this.#isReady(read, 'long'),
      );
  }

  // --- Threads --------------------------------------------------------------------------------------------------

  diskReadFinished(): void {
    if (++this.#diskReads % STANDBY_DISK_READS !== 0) return;
    const nowMs = this.clock.monotonicMs();
    const isFrequent = nowMs - this.#diskReadsCountedMs <= IDLE_TIMEOUT_MS;
    this.#diskReadsCountedMs = nowMs;
    if (!isFrequent || this.runners.size > 0 || !this.isAvailable || this.isClosed) return;
    this.#ensureIdleRunners(1);
    this.#dispatch();
  }

  override stopIdleThreads(): void {
    super.stopIdleThreads();
    this.batchBuffers.freeSpare();
  }

  protected override chooseKeptRunner(): ReadRunner | undefined {
    const isWanted = this.clock.monotonicMs() - this.#diskReadsCountedMs <= IDLE_TIMEOUT_MS;
    return isWanted ? [...this.runners].find(({ memoryBytes }) => memoryBytes <= LARGE_MEMORY_BYTES) : undefined;
  }

  get #facts(): PoolFacts {
    return {
      runners: this.runners,
      sharedThreads: this.#sharedThreads,
      systemThreadLimit: this.#systemThreadLimit,
      cores: this.threads.cores ?? 1,
    };
  }

  get #busyRunners(): ReadRunner[] {
    return [...this.runners].filter(({ running }) => running !== undefined);
  }

  get #loweredRunners(): ReadRunner[] {
    return [...this.runners].filter(({ hasLowPriority }) => hasLowPriority);
  }

  #runnerOf(read: ScheduledRead): ReadRunner | undefined {
    for (const runner of this.runners) if (runner.jobs.has(read)) return runner;
    return undefined;
  }

  #retire(runner: ReadRunner): void {
    this.runners.delete(runner);
    runner.stop();
  }

  /** Returns the idle runner of a priority with the fewest open statements. */
  #bestIdleRunner(hasLowPriority: boolean): ReadRunner | undefined {
    // Skip threads that are still starting, because one that has started may be free much sooner.
    const hasAnyStarted = [...this.runners].some(({ hasReplied }) => hasReplied);
    let best: ReadRunner | undefined;
    for (const runner of this.runners) {
      if (!runner.isIdle || runner.hasLowPriority !== hasLowPriority || (hasAnyStarted && !runner.hasReplied)) continue;
      if (best === undefined || runner.jobs.size < best.jobs.size) best = runner;
    }
    return best;
  }

  /** Starts threads until `count` of normal priority are idle or starting, as far as the pool may grow. */
  #ensureIdleRunners(count: number): void {
    const unusable = this.#loweredRunners.filter(({ isIdle }) => isIdle).length;
    this.#growTo(this.#busyRunners.length + unusable + count);
  }

  #growTo(size: number): void {
    if (this.runners.size === 0) this.#systemThreadLimit = Infinity;
    this.#targetSize = Math.min(maxTargetSize(this.#facts), Math.max(this.#targetSize, size));
    this.#grow();
  }

  #grow(): void {
    if (this.#targetSize === 0) return;
    const size = nextSize(this.#facts, this.#targetSize);
    if (size === this.#targetSize) this.#targetSize = 0;
    try {
      while (this.runners.size < size) this.runners.add(new ReadRunner(this.threads, this));
    } catch (error) {
      this.#startFailed(error);
    }
    assert(this.runners.size <= sizeLimit(this.#sharedThreads), 'the pool stays within its size limit');
  }

  /** Continues with the existing threads, or disables the pool if there are none. */
  #startFailed(error: unknown): void {
    this.#targetSize = 0;
    // If no other thread is left, the lowered ones must serve all reads.
    const lowered = this.#loweredRunners;
    if (lowered.length === this.runners.size) for (const runner of lowered) runner.hasLowPriority = false;
    if (this.runners.size > 0) this.#systemThreadLimit = this.runners.size;
    else this.disable(error, 'statements', new Set([...this.#queues.values()].flatMap(queue => queue.drain())));
  }
}
