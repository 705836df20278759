/** Retries calls that had no effect: the server was not the leader, the connection broke, or the database was locked. */

import { sleep } from '../../base/host/index.ts';
import { jitteredDelayMs } from '../../base/lib/backoff.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ClientHost } from '../host.ts';
import type { LocalReplica } from './local-replica.ts';
import type { ClientSettings } from '../options.ts';
import type { ParsedSql } from '../parsing/parsed-sql.ts';
import { eventChannels } from '../tracing/events.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { isBusy, canRetryOnAnotherServer, notSentError, RetryElsewhere } from '../transport/failure.ts';
import { BEGIN, BEGIN_IMMEDIATE } from '../transport/session.ts';
import type { ConnectionUse } from './admission.ts';
import type { Pool } from './pool.ts';
import type { PooledSession } from './pooled-session.ts';
import type { WaitBudget } from './wait-budget.ts';

/** The backoff between retries. `backOff` adds jitter. */
const BACKOFF = { firstMs: 2, maxMs: 200 };
/** A follower rejects at once. A slower "not leader" response suggests that the statement itself caused a failover. */
const SLOW_REJECTION_MS = 250;
/** Stop retrying after this many servers have failed while running the statement, because the statement may be the cause. */
const MAX_SERVER_FAILURES = 2;

type SessionWork<T> = (session: PooledSession, pool: Pool) => Promise<T>;

interface RunOptions {
  readonly budget?: WaitBudget;
  /** The read token. */
  readonly after?: string | undefined;
  /** A connection that the caller already holds, to use for the first attempt. */
  readonly acquired?: PooledSession;
  /** Whether `work` opens a row loop. */
  readonly isStream?: boolean;
}

function useOf(plan: ParsedSql, isStream: boolean): ConnectionUse {
  if (plan === BEGIN.plan) return 'snapshot';
  if (plan === BEGIN_IMMEDIATE.plan) return 'locked';
  if (isStream) return plan.mayTakeLock ? 'locked' : 'stream';
  return plan.mayTakeLock ? 'write' : 'read';
}

export class RetryRunner {
  readonly #settings: ClientSettings;
  readonly #host: ClientHost;
  readonly #pool: Pool;
  readonly #replica: LocalReplica | undefined;

  /** `replica` is the local replica, if reads may use it. */
  constructor(settings: ClientSettings, host: ClientHost, pool: Pool, replica: LocalReplica | undefined) {
    this.#settings = settings;
    this.#host = host;
    this.#pool = pool;
    this.#replica = replica;
  }

  /** Returns the time budget for one call, which may use `run` several times. */
  createWaitBudget(): WaitBudget {
    return this.#pool.createWaitBudget();
  }

  /**
   * Runs `work` on a connection, and retries it if it had no effect. Releases the connection after each failure. On success,
   * `work` or the caller must release it.
   */
  async run<T>(
    plan: ParsedSql,
    cancellation: Cancellation | undefined,
    work: SessionWork<T>,
    { budget = this.createWaitBudget(), after, acquired, isStream = false }: RunOptions = {},
  ): Promise<T> {
    const { clock } = this.#host;
    const use = useOf(plan, isStream);
    const mayBeLocal = plan.isRead && !plan.needsLeader && this.#replica?.isFresh === true;
    const replica = mayBeLocal && !this.#pool.hasConnectionState ? this.#replica : undefined;
    if (replica !== undefined && (after === undefined || (await replica.waitForToken(after, cancellation)))) {
      let session: PooledSession | undefined;
      try {
        session = replica.pool.takeIdle(use) ?? (await replica.pool.acquire(use, cancellation));
        return await work(session, replica.pool);
      } catch (error) {
        if (session !== undefined) replica.pool.release(session, error);
        if (!(error instanceof DqliteError)) throw error;
        if (cancellation?.error !== undefined || !replica.shouldFallBack(plan, error)) throw error;
      }
    }
    let firstTryMs: number | undefined;
    let lostServers = 0;
    for (let attempt = 1; ; attempt++) {
      // A row loop or a call that can be canceled must not share a connection: an interrupt could stop another call's statement.
      const canShare = plan.isFastRead && !plan.isCold && cancellation === undefined && !isStream;
      const session =
        (attempt === 1 ? acquired : undefined) ??
        this.#take(plan, use, canShare) ??
        (await this.#acquire(plan, use, cancellation, budget, canShare, after));
      if (session === undefined) return this.run(plan, cancellation, work, { budget, after, isStream });
      budget.stop();
      const startMs = clock.monotonicMs();
      firstTryMs ??= startMs;
      try {
        const running = work(session, this.#pool);
        this.#pool.started(session);
        return await running;
      } catch (error) {
        this.#pool.release(session, error);
        if (error instanceof RetryElsewhere) {
          // Do not share a connection on the next attempt.
          plan.isFastRead = false;
          continue;
        }
        if (!(error instanceof DqliteError)) throw error;
        const nowMs = clock.monotonicMs();
        const needsAnotherServer = canRetryOnAnotherServer(error);
        if (needsAnotherServer) budget.start();
        if (needsAnotherServer && (error.code === 'CONNECTION' || nowMs - startMs > SLOW_REJECTION_MS)) lostServers++;
        const hasTimeLeft = needsAnotherServer
          ? budget.leftMs > 0
          : isBusy(error) && nowMs - firstTryMs < this.#settings.busyTimeoutMs;
        const mayRetry = hasTimeLeft && error.committed !== 'unknown' && lostServers < MAX_SERVER_FAILURES;
        if (!mayRetry || cancellation?.error !== undefined) throw error;
        await this.backOff(attempt, error);
        if (cancellation?.error !== undefined) throw notSentError(cancellation.error, plan);
      }
    }
  }

  /** Returns a connection if one is available without waiting. */
  #take(plan: ParsedSql, use: ConnectionUse, canShare: boolean): PooledSession | undefined {
    if (plan.stateUse.hazard?.state === 'counters') this.#pool.preferLastWriter();
    return (canShare ? this.#pool.takeShared() : undefined) ?? this.#pool.takeIdle(use);
  }

  /** Waits for a connection. Returns undefined if the read should use the local replica instead. */
  async #acquire(
    plan: ParsedSql,
    use: ConnectionUse,
    cancellation: Cancellation | undefined,
    budget: WaitBudget,
    canShare: boolean,
    after: string | undefined,
  ): Promise<PooledSession | undefined> {
    try {
      return await this.#pool.acquire(use, cancellation, budget, canShare);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      const mayBeLocal = error.code === 'NO_LEADER' && !this.#pool.hasConnectionState;
      if (mayBeLocal && this.#replica?.canServeWithoutLeader(plan, after) === true) return undefined;
      throw notSentError(this.#replica?.withStalenessNote(plan, error) ?? error, plan);
    }
  }

  /** Waits before a retry, and publishes the retry event. */
  async backOff(attempt: number, error: unknown): Promise<void> {
    const delayMs = jitteredDelayMs(BACKOFF, attempt, this.#host.random.uint32());
    const { retry } = eventChannels;
    if (retry.hasSubscribers) retry.publish({ database: this.#settings.database, attempt, delayMs, error });
    await sleep(this.#host.clock, delayMs, true);
  }
}
