/** The base class of the read and write runner pools. Stops idle threads, and disables the pool if a thread cannot start. */

import type { Clock, Logger, Timer, Threads } from '../../../base/host/types.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { SpillOptions } from './read-messages.ts';

/** Threads stop after this much idle time. Stopping one frees 19 MiB, plus the memory that its statements used. */
export const IDLE_TIMEOUT_MS = 60_000;
/** Job numbers never wrap. They start just below 2^32, so that every run would notice code that keeps only 32 bits. */
const JOB_NUMBER_OFFSET = 2 ** 32 - 3;

export class RunnerPool<Runner extends { stop(): void }> {
  readonly clock: Clock;
  readonly options: EngineOptions;
  spill: SpillOptions | undefined = undefined;
  protected readonly threads: Threads;
  protected readonly logger: Logger;
  protected readonly runners: Set<Runner> = new Set();
  protected isClosed = false;
  isAvailable = true;
  #lastJobNumber = 0;
  #idleTimer: Timer | undefined = undefined;

  constructor(threads: Threads, clock: Clock, options: EngineOptions, logger: Logger) {
    this.threads = threads;
    this.clock = clock;
    this.options = options;
    this.logger = logger;
  }

  nextJobNumber(): number {
    return JOB_NUMBER_OFFSET + ++this.#lastJobNumber;
  }

  /** Must be called whenever a runner starts or finishes its work. */
  protected updateIdleTimer(isIdle: (runner: Runner) => boolean): void {
    if (![...this.runners].every(isIdle)) this.#cancelIdleTimer();
    else if (this.runners.size > 0)
      this.#idleTimer ??= this.clock.setTimer(IDLE_TIMEOUT_MS, () => this.stopIdleThreads());
  }

  /** Stops the threads now, unless one of them has work. */
  stopIdleThreads(): void {
    if (this.#idleTimer === undefined) return;
    this.#cancelIdleTimer();
    const kept = this.chooseKeptRunner();
    for (const runner of this.runners) {
      if (runner === kept) continue;
      runner.stop();
      this.runners.delete(runner);
    }
    this.updateIdleTimer(() => true);
  }

  /** Returns the idle runner that stays for another timeout, if any. */
  protected chooseKeptRunner(): Runner | undefined {
    return undefined;
  }

  #cancelIdleTimer(): void {
    this.#idleTimer?.cancel();
    this.#idleTimer = undefined;
  }

  /** Disables the pool and fails the waiting jobs, because a thread could not start. Retries then run on the main thread. */
  protected disable(error: unknown, jobKind: string, waiting: Iterable<{ failed(error: SqlError): void }>): void {
    this.isAvailable = false;
    const reason = `cannot start worker threads for long-running statements: ${messageOf(error)}`;
    this.logger.error({}, `${reason}. Long-running ${jobKind} will run on the node's main thread`);
    for (const job of waiting) job.failed(new SqlError(SQLITE_ERROR, `${reason}; try again`));
  }

  close(): void {
    this.isClosed = true;
    this.#cancelIdleTimer();
    for (const runner of this.runners) runner.stop();
  }
}
