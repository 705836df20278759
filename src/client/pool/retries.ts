/** Repeats what had no effect: the server did not lead, its connection broke, or the database was locked. */

import type { Clock } from '../../host/types.ts';
import { delayOf } from '../../lib/backoff.ts';
import { DqliteError } from '../../lib/errors.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import type { Channels } from '../tracing/events.ts';
import { isBusy, mayRunElsewhere, notRun, RetryElsewhere } from '../transport/failure.ts';
import { sleep, type ClientHost } from '../host.ts';
import type { LocalReplica } from '../local/local-replica.ts';
import type { Settings } from '../options.ts';
import type { Plan } from '../query/plan.ts';
import type { Pool } from './pool.ts';
import type { LeaderSession } from '../transport/session.ts';

/** Pauses before a statement that had no effect is repeated. They grow, and are a little random. */
const BACKOFF = { firstMs: 2, maxMs: 200 };
/**
 * If a server answers "not leader" only after this time, the statement may have kept it too busy to stay leader. A
 * server that did not lead in the first place answers at once.
 */
const SUSPICIOUS_MS = 250;
/** A statement is not retried after this many servers were lost while it ran: perhaps it crashes every server. */
const MAX_LOST_SERVERS = 2;

/** How long one call may still wait for a connection to the leader. All its attempts count together. */
export class Patience {
  readonly #clock: Clock;
  #leftMs: number;
  #sinceMs: number | undefined = undefined;

  constructor(clock: Clock, limitMs: number) {
    this.#clock = clock;
    this.#leftMs = limitMs;
  }

  get leftMs(): number {
    return this.#leftMs - (this.#sinceMs === undefined ? 0 : this.#clock.monotonicMs() - this.#sinceMs);
  }

  /** The call waits from now on, unless it did so before. */
  lost(): void {
    this.#sinceMs ??= this.#clock.monotonicMs();
  }

  /** The call has a connection. */
  found(): void {
    this.#leftMs = this.leftMs;
    this.#sinceMs = undefined;
  }
}

type Work<T> = (session: LeaderSession, pool: Pool) => Promise<T>;

export class Retries {
  readonly #settings: Settings;
  readonly #host: ClientHost;
  readonly #channels: Channels;
  readonly #pool: Pool;
  readonly #replica: LocalReplica | undefined;

  /** `replica` is the local replica, if reads may use it. */
  constructor(settings: Settings, host: ClientHost, channels: Channels, pool: Pool, replica: LocalReplica | undefined) {
    this.#settings = settings;
    this.#host = host;
    this.#channels = channels;
    this.#pool = pool;
    this.#replica = replica;
  }

  /** For one call, which may run several works. */
  patience(): Patience {
    return new Patience(this.#host.clock, this.#settings.acquireTimeoutMs);
  }

  /**
   * Runs work on a connection, and repeats it if it had no effect. Releases the connection after each failure. After a
   * success, `work` or the caller of this method must release it. `after`: the read token of a read.
   */
  async run<T>(
    plan: Plan,
    cancellation: Cancellation | undefined,
    work: Work<T>,
    patience: Patience = this.patience(),
    after?: string,
  ): Promise<T> {
    const { clock } = this.#host;
    const mayBeLocal = plan.isRead && !plan.needsLeader && this.#replica?.isFresh === true;
    const replica = mayBeLocal && !this.#pool.hasConnectionState ? this.#replica : undefined;
    if (replica !== undefined && (after === undefined || (await replica.hasWrite(after, cancellation)))) {
      let session: LeaderSession | undefined;
      try {
        session = replica.pool.takeIdle() ?? (await replica.pool.acquire(cancellation));
        return await work(session, replica.pool);
      } catch (error) {
        if (session !== undefined) replica.pool.release(session, error);
        if (!(error instanceof DqliteError) || cancellation?.error !== undefined || !replica.refused(plan, error))
          throw error;
      }
    }
    let firstTryMs: number | undefined;
    let lostServers = 0;
    for (let attempt = 1; ; attempt++) {
      // Nothing may interrupt statements on a shared connection.
      const shares = plan.isQuick && cancellation === undefined;
      const session =
        (shares ? this.#pool.takeShared() : undefined) ??
        this.#pool.takeIdle() ??
        (await this.#acquire(plan, cancellation, patience, shares, after));
      if (session === undefined) return this.run(plan, cancellation, work, patience, after);
      patience.found();
      const startMs = clock.monotonicMs();
      firstTryMs ??= startMs;
      try {
        return await work(session, this.#pool);
      } catch (error) {
        this.#pool.release(session, error);
        if (error instanceof RetryElsewhere) {
          // The next attempt has a connection of its own.
          plan.isQuick = false;
          continue;
        }
        if (!(error instanceof DqliteError)) throw error;
        const nowMs = clock.monotonicMs();
        const isElsewhere = mayRunElsewhere(error);
        if (isElsewhere) patience.lost();
        if (isElsewhere && (error.code === 'CONNECTION' || nowMs - startMs > SUSPICIOUS_MS)) lostServers++;
        const isWorthIt = isElsewhere
          ? patience.leftMs > 0
          : isBusy(error) && nowMs - firstTryMs < this.#settings.busyTimeoutMs;
        const mayRetry = isWorthIt && error.committed !== 'unknown' && lostServers < MAX_LOST_SERVERS;
        if (!mayRetry || cancellation?.error !== undefined) throw error;
        await this.pause(attempt, error);
        if (cancellation?.error !== undefined) throw notRun(cancellation.error, plan);
      }
    }
  }

  /** Waits for a connection. Returns undefined if the own node's replica is to be read instead. */
  async #acquire(
    plan: Plan,
    cancellation: Cancellation | undefined,
    patience: Patience,
    shares: boolean,
    after: string | undefined,
  ): Promise<LeaderSession | undefined> {
    patience.lost();
    try {
      return await this.#pool.acquire(cancellation, patience.leftMs, shares);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      const mayBeLocal = error.code === 'NO_LEADER' && !this.#pool.hasConnectionState;
      if (mayBeLocal && this.#replica?.isBetterThanNothing(plan, after) === true) return undefined;
      throw notRun(this.#replica?.explained(plan, error) ?? error, plan);
    }
  }

  /** Waits before the next attempt. */
  async pause(attempt: number, error: unknown): Promise<void> {
    const delayMs = delayOf(BACKOFF, attempt) * (0.5 + this.#host.random.uint32() / 2 ** 33);
    const { retry } = this.#channels;
    if (retry.hasSubscribers) retry.publish({ database: this.#settings.database, attempt, delayMs, error });
    await sleep(this.#host.clock, delayMs);
  }
}
