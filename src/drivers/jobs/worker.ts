/**
 * A worker's loop (design rules, "Jobs"). Each round stores the outcomes of finished jobs, and claims jobs for the free slots.
 * Between rounds, the worker sleeps on a live query. Its results only wake the worker, and the claim decides.
 */

import { nextTurn, realClock, repeatEvery, type Timer } from '../../base/host/index.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { Client } from '../../client/index.ts';
import { RELEASED, report, type Attempt, type Job, type Rescheduling } from './attempt.ts';
import { ClaimedJobs } from './claimed-jobs.ts';
import { checkOptions, TIMEOUT, type WorkSettings } from './options.ts';
import { WORKER_SQL, type QueueState } from './table.ts';
import { WorkerClient } from './target.ts';
import { Upkeep } from './upkeep.ts';

/** Limits how late a timer can be after the leader's clock has jumped. */
const MAX_SLEEP_MS = 60_000;
/** A live query stays silent if the table returns to the state that it reported last. This is the pause between reads until it agrees. */
const RECHECK_MS = 1000;
const ERROR_BACKOFF = { firstMs: 100, maxMs: 5000 };
/** How long a stopping worker tries to release its jobs. Otherwise their leases expire. */
const RELEASE_MS = 2000;
const UNKNOWN_STATE: QueueState = { due: null, expiry: null, origin: null, schedule: null, tick: null };

/** A running worker, which keeps the process alive. */
export interface Worker extends AsyncDisposable {
  /** Resolves after `stop`, or when the client is closed. Rejects if another cluster has replaced the client's: restart the application. */
  readonly done: Promise<void>;
  /**
   * Stops claiming jobs, and waits for the running ones. After `timeoutMs` (default 5 s), aborts their signals and returns them to
   * the queue, without counting the attempt. Settles like `done`, at most 2 s later.
   */
  stop(options?: { readonly timeoutMs?: number | undefined }): Promise<void>;
}

const earlier = (a: number | null, b: number | null): number | null =>
  a === null || b === null ? (a ?? b) : Math.min(a, b);

export class QueueWorker implements Worker {
  readonly done: Promise<void>;
  readonly #db: Client;
  readonly #settings: WorkSettings;
  readonly #handler: (payload: never, job: Job) => unknown;
  readonly #claimed: ClaimedJobs;
  readonly #upkeep: Upkeep;
  /** Aborted when the worker ends, which cancels its calls. */
  readonly #ended = new AbortController();
  /** The attempts that occupy a slot, with their timeouts. */
  readonly #running = new Map<Attempt, Timer | undefined>();
  readonly #timers: Timer[] = [];
  #fatalError: DqliteError | undefined = undefined;
  #isStopping = false;
  #isRenewing = false;
  #failures = { count: 0, lastMs: -Infinity };

  #state = UNKNOWN_STATE;
  #mustInspect = true;
  /** When the state was last read or reported. */
  #refreshedMs = 0;
  #results: AsyncGenerator<QueueState[], void> | undefined = undefined;
  #awaitsResult = false;
  /** The latest result of the live query, and whether the next round has yet to consider it. */
  #reported = { state: UNKNOWN_STATE, isNew: false };
  #watchError: unknown = undefined;
  /** Resolved by every event that the next round must handle. */
  #wakeUp = Promise.withResolvers<void>();

  /** Throws DqliteError USAGE for an invalid schedule. */
  constructor(db: Client, handler: (payload: never, job: Job) => unknown, settings: WorkSettings) {
    const client = new WorkerClient(db, this.#ended.signal);
    this.#db = db;
    this.#handler = handler;
    this.#settings = settings;
    this.#claimed = new ClaimedJobs(client, settings);
    this.#upkeep = new Upkeep(client, settings);
    this.#timers.push(repeatEvery(realClock, this.#renewalMs, () => void this.#renew()));
    this.done = this.#loop();
  }

  get #renewalMs(): number {
    return this.#settings.leaseMs / 5;
  }

  get #freeSlots(): number {
    return this.#isStopping ? 0 : this.#settings.concurrency - this.#running.size;
  }

  async #loop(): Promise<void> {
    // Waiting for a turn lets the handlers that finish in it share one round.
    for (await nextTurn(); !this.#ended.signal.aborted; await nextTurn()) {
      this.#wakeUp = Promise.withResolvers();
      const results = await Promise.allSettled([this.#store(), this.#claim()]);
      const failure = results.find(result => result.status === 'rejected');
      if (this.#isStopping && this.#claimed.isEmpty) this.#end();
      const sleepMs = failure === undefined ? this.#prepareSleep() : this.#handleFailure(failure.reason);
      if (sleepMs <= 0 || this.#ended.signal.aborted) continue;
      const timer = sleepMs === Infinity ? undefined : realClock.setTimer(sleepMs, this.#wakeUp.resolve);
      await this.#wakeUp.promise;
      timer?.cancel();
    }
    if (this.#fatalError !== undefined) throw this.#fatalError;
  }

  async #store(): Promise<void> {
    const hasStored = await this.#claimed.store();
    // The concurrent claim may have counted these jobs as running.
    if (hasStored && this.#settings.globalConcurrency !== undefined) this.#mustInspect = true;
  }

  async #claim(): Promise<void> {
    await this.#claimed.releaseOpenClaim();
    if (this.#isStopping) return;
    this.#considerResult();
    if (this.#mustInspect || this.#untilInspectionMs() <= 0) {
      this.#mustInspect = false;
      this.#state = await this.#upkeep.run();
      this.#refreshedMs = realClock.monotonicMs();
    }
    const count = this.#freeSlots;
    if (this.#untilClaimMs() > 0) return;
    const attempts = await this.#claimed.claim(count, this.#state.origin!);
    if (attempts.length < count) this.#mustInspect = true;
    for (const attempt of attempts) this.#start(attempt);
  }

  #start(attempt: Attempt): void {
    if (this.#isStopping) return this.#settle(attempt, RELEASED);
    const { timeoutMs } = this.#settings;
    const timeOut = (): void => {
      const error = new DqliteError('TIMEOUT', `the job did not finish within ${timeoutMs} ms (timeoutMs)`);
      this.#fail(attempt, error);
      attempt.controller.abort(error);
    };
    this.#running.set(attempt, timeoutMs === 0 ? undefined : realClock.setTimer(timeoutMs, timeOut));
    attempt.run(this.#handler).then(
      () => this.#running.has(attempt) && this.#settle(attempt),
      (error: unknown) => this.#running.has(attempt) && this.#fail(attempt, error),
    );
  }

  #fail(attempt: Attempt, error: unknown): void {
    const rescheduling = attempt.reschedulingAfter(error);
    this.#settle(attempt, rescheduling);
    const { id, attempts } = attempt.row;
    report(this.#settings, error, { id, attempt: attempts, willRetry: rescheduling.state === 'waiting' });
  }

  #settle(attempt: Attempt, rescheduling?: Rescheduling): void {
    this.#running.get(attempt)?.cancel();
    this.#running.delete(attempt);
    this.#claimed.settle(attempt, rescheduling);
    this.#wakeUp.resolve();
  }

  async #renew(): Promise<void> {
    if (this.#isRenewing) return;
    this.#isRenewing = true;
    const startMs = realClock.monotonicMs();
    const isRenewed = await this.#claimed.renew().then(
      () => true,
      (error: unknown) => (this.#handleError(error), false),
    );
    this.#isRenewing = false;
    // After a long wait, queue for the lock again at once, so that a rescue cannot overtake the renewal between two migrations.
    const hasWaited = realClock.monotonicMs() - startMs > ERROR_BACKOFF.firstMs;
    if (!isRenewed && hasWaited && !this.#ended.signal.aborted) void this.#renew();
  }

  #untilClaimMs(): number {
    return this.#freeSlots === 0 ? Infinity : (this.#state.due ?? Infinity) - this.#upkeep.leaderNowMs;
  }

  /** The time until the worker must read the state itself. */
  #untilInspectionMs(): number {
    const [state, reported] = [this.#state, this.#reported.state];
    let trustMs = Infinity;
    if (this.#freeSlots === 0 || this.#untilClaimMs() <= 0) trustMs = this.#renewalMs;
    else if (state.due !== reported.due || state.expiry !== reported.expiry) trustMs = RECHECK_MS;
    else if (Math.min(state.due ?? Infinity, this.#upkeep.nextDutyMs(state)) < Infinity) trustMs = MAX_SLEEP_MS;
    const untilDutyMs = this.#upkeep.nextDutyMs(state) - this.#upkeep.leaderNowMs;
    return Math.min(untilDutyMs, this.#refreshedMs + trustMs - realClock.monotonicMs());
  }

  /** Returns how long the worker may sleep. A busy worker does not watch the queue, because each commit would change the result. */
  #prepareSleep(): number {
    if (this.#isStopping) return Infinity;
    const sleepMs = this.#mustInspect ? 0 : Math.min(this.#untilClaimMs(), this.#untilInspectionMs());
    if (sleepMs > 0 && this.#freeSlots > 0 && !this.#awaitsResult) void this.#awaitResult();
    return sleepMs;
  }

  async #awaitResult(): Promise<void> {
    const { name, globalConcurrency: limit = null } = this.#settings;
    this.#awaitsResult = true;
    try {
      this.#results ??= this.#db
        .query<QueueState>(WORKER_SQL.watch, { name, limit }, { integers: 'number' })
        .live({ resume: true, signal: this.#ended.signal });
      const { done, value } = await this.#results.next();
      if (done === true) this.#end();
      else this.#reported = { state: value[0]!, isNew: true };
    } catch (error) {
      this.#results = undefined;
      this.#watchError = error;
    }
    this.#awaitsResult = false;
    this.#wakeUp.resolve();
  }

  /** A result can be older than the worker's own read, so it may only bring work forward. Throws the error of the live query. */
  #considerResult(): void {
    const [error, known, { state, isNew }] = [this.#watchError, this.#state, this.#reported];
    this.#watchError = undefined;
    if (error !== undefined) throw error;
    if (!isNew) return;
    this.#reported = { state, isNew: false };
    this.#refreshedMs = realClock.monotonicMs();
    // A job in the future can also mean that the leader's clock has jumped.
    const isDelayed = state.due !== known.due && (state.due ?? 0) > this.#upkeep.leaderNowMs;
    this.#mustInspect ||=
      isDelayed || (['origin', 'schedule', 'tick'] as const).some(field => state[field] !== known[field]);
    this.#state = { ...known, due: earlier(known.due, state.due), expiry: earlier(known.expiry, state.expiry) };
  }

  /** Returns the pause before the next round. */
  #handleFailure(error: unknown): number {
    this.#handleError(error);
    this.#mustInspect = true;
    const nowMs = realClock.monotonicMs();
    const count = nowMs - this.#failures.lastMs > 2 * ERROR_BACKOFF.maxMs ? 0 : this.#failures.count + 1;
    this.#failures = { count, lastMs: nowMs };
    return backoffDelayMs(ERROR_BACKOFF, this.#isStopping ? 0 : count);
  }

  #handleError(error: unknown): void {
    if (this.#ended.signal.aborted) return;
    if (!(error instanceof DqliteError) || (error.code !== 'CLOSED' && error.clusterChanged !== true))
      return report(this.#settings, error);
    if (error.clusterChanged === true) this.#fatalError = error;
    this.#end();
  }

  async stop(options: { readonly timeoutMs?: number | undefined } = {}): Promise<void> {
    checkOptions('stop()', options, { timeoutMs: TIMEOUT });
    this.#isStopping = true;
    this.#wakeUp.resolve();
    if (this.#claimed.isEmpty) this.#end();
    const giveUp = (): void => {
      this.#releaseRunning();
      this.#timers.push(realClock.setTimer(RELEASE_MS, () => this.#end()));
    };
    if (!this.#ended.signal.aborted) this.#timers.push(realClock.setTimer(options.timeoutMs ?? 5000, giveUp));
    return this.done;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  #releaseRunning(): void {
    for (const attempt of this.#running.keys()) {
      this.#settle(attempt, RELEASED);
      attempt.controller.abort(new DqliteError('ABORTED', 'the worker has stopped'));
    }
  }

  #end(): void {
    this.#isStopping = true;
    this.#ended.abort();
    this.#releaseRunning();
    for (const timer of this.#timers) timer.cancel();
    this.#wakeUp.resolve();
  }
}
