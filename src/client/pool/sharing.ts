/**
 * Lets fast reads from several callers share a connection. The server responds in order, so a slow call delays the
 * calls behind it. Those are retried on another connection.
 */

import type { Clock } from '../../base/host/types.ts';
import type { PooledSession } from './pooled-session.ts';

/** The maximum number of calls on a shared connection. */
const MAX_SHARED_CALLS = 128;
/** Calls that are stuck behind a slow call move to another connection after one to two times this delay. */
const SLOW_CALL_MS = 50;

export class Sharing {
  readonly #clock: Clock;
  /** The connection that new calls may join. */
  #current: PooledSession | undefined = undefined;
  #isWatching = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Joins the shared connection. Returns undefined if there is none or it is full. */
  join(isUsable: (session: PooledSession) => boolean): PooledSession | undefined {
    const session = this.#current;
    if (session === undefined || session.sharers === MAX_SHARED_CALLS || !isUsable(session)) return undefined;
    session.sharers++;
    this.#watch(session);
    return session;
  }

  /** Makes this session the shared connection. */
  begin(session: PooledSession): void {
    session.sharers = 1;
    this.#current = session;
  }

  /** Must be called when a call ends. Returns whether other calls are still using its connection. */
  leave(session: PooledSession): boolean {
    if (session.sharers > 0) session.sharers--;
    if (session.sharers > 0) return true;
    if (this.#current === session) this.#current = undefined;
    return false;
  }

  #watch(session: PooledSession): void {
    if (this.#isWatching) return;
    this.#isWatching = true;
    const { oldest } = session;
    this.#clock.setTimer(SLOW_CALL_MS, () => {
      this.#isWatching = false;
      if (session.sharers > 1 && oldest !== undefined && oldest === session.oldest) {
        if (this.#current === session) this.#current = undefined;
        oldest.plan.isQuick = false;
        session.retryCallsBehind(oldest);
      }
      if (this.#current !== undefined && this.#current.sharers > 1) this.#watch(this.#current);
    });
  }
}
