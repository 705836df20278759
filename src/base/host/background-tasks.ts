/** Turns background work that keeps failing, or that hangs, into findings (design rules, "Health"). */

import { DqliteError, messageOf } from '../lib/errors.ts';
import type { Finding } from '../lib/finding.ts';
import type { Clock, Logger, Timer } from './types.ts';

const REPEAT_INTERVAL_MS = 10_000;
/** A failed attempt is retried early, so that both a fault and its repair are noticed soon. */
const RETRY_INTERVAL_MS = 1000;
/** Fewer failures in a row are normal, for example while a certificate and its key are replaced one after the other. */
const FAILURES_TO_REPORT = 3;
const DEFAULT_HUNG_MS = 10_000;

export interface MonitoredTask extends Omit<Finding, 'message'> {
  /** What a failure means. The finding's message adds the error and its hint. */
  readonly failure: string;
  /** An attempt that takes longer than this is reported. Default 10 s. */
  readonly hungMs?: number;
  /** The error to log when the task fails for a new reason. Without it, nothing is logged. */
  readonly logMessage?: string;
}

interface TaskState {
  failures: number;
  reason: string | undefined;
  /** When the running attempt began. */
  startMs: number | undefined;
}

export class BackgroundTasks {
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** The tasks that are running, or whose last attempt failed. */
  readonly #states = new Map<MonitoredTask, TaskState>();
  readonly #timers = new Map<MonitoredTask, Timer>();
  #isClosed = false;

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock;
    this.#logger = logger;
  }

  /** Runs one attempt of a task that has its own schedule. Settles like `work`. Attempts of one task must not overlap. */
  async attempt(task: MonitoredTask, work: () => unknown): Promise<void> {
    const state = this.#states.get(task) ?? { failures: 0, reason: undefined, startMs: undefined };
    this.#states.set(task, state);
    state.startMs = this.#clock.monotonicMs();
    try {
      await work();
      this.#states.delete(task);
    } catch (error) {
      const hint = error instanceof DqliteError ? error.hint : undefined;
      const reason = hint === undefined ? messageOf(error) : `${messageOf(error)} (${hint})`;
      if (task.logMessage !== undefined && reason !== state.reason && !this.#isClosed)
        this.#logger.error({ error: messageOf(error) }, task.logMessage);
      state.failures++;
      state.reason = reason;
      state.startMs = undefined;
      throw error;
    }
  }

  /**
   * Runs `work` every 10 s, until `cancel` or `close`. A hung attempt delays the next one, so that none pile up. The first
   * attempt comes `earlyMs` sooner.
   */
  repeat(task: MonitoredTask, work: () => unknown, earlyMs = 0): void {
    const schedule = (delayMs: number): void => {
      this.#timers.set(
        task,
        this.#clock.setTimer(delayMs, () => void run()),
      );
    };
    const run = async (): Promise<void> => {
      const delayMs = await this.attempt(task, work).then(
        () => REPEAT_INTERVAL_MS,
        () => RETRY_INTERVAL_MS,
      );
      if (this.#timers.has(task)) schedule(delayMs);
    };
    if (!this.#isClosed) schedule(REPEAT_INTERVAL_MS - earlyMs);
  }

  /** Restarts the time limits of the running attempts. The caller reports what delays them. */
  excuseDelay(): void {
    for (const state of this.#states.values()) {
      if (state.startMs !== undefined) state.startMs = this.#clock.monotonicMs();
    }
  }

  /** Ends a task for good, and withdraws its finding. */
  cancel(task: MonitoredTask): void {
    this.#timers.get(task)?.cancel();
    this.#timers.delete(task);
    this.#states.delete(task);
  }

  /** Cancels all tasks. Does not wait for running attempts, because they may hang. */
  close(): void {
    this.#isClosed = true;
    for (const task of this.#timers.keys()) this.cancel(task);
  }

  get findings(): Finding[] {
    const nowMs = this.#clock.monotonicMs();
    return [...this.#states].flatMap(([task, { failures, reason, startMs = nowMs }]) => {
      const { kind, severity, peer, failure, hungMs = DEFAULT_HUNG_MS } = task;
      const isHung = nowMs - startMs > hungMs;
      if (!isHung && failures < FAILURES_TO_REPORT) return [];
      const cause = isHung ? `the check has not finished within ${Math.round(hungMs / 1000)} s` : reason!;
      return { kind, severity, message: `${failure}: ${cause}`, ...(peer !== undefined && { peer }) };
    });
  }
}
