/**
 * The connection that quick reads of several callers use at the same time. The server answers one after the other, so
 * calls behind one that takes long leave it, and run again elsewhere.
 */

import type { Clock } from '../../host/types.ts';
import type { LeaderSession } from '../transport/session.ts';

/** The most calls that share a connection. */
const MAX_SHARERS = 128;
/** Calls leave the connection if the one before them takes longer than this, or twice as long at most. */
const OVERTAKE_MS = 50;

export class Sharing {
  readonly #clock: Clock;
  /** The connection that further calls may join. */
  #current: LeaderSession | undefined = undefined;
  #isWatching = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns the connection for one more call; undefined if there is none, or no room on it. */
  join(isUsable: (session: LeaderSession) => boolean): LeaderSession | undefined {
    const session = this.#current;
    if (session === undefined || session.sharers === MAX_SHARERS || !isUsable(session)) return undefined;
    session.sharers++;
    this.#watch(session);
    return session;
  }

  /** Lets further calls join the one that gets this connection. */
  begin(session: LeaderSession): void {
    session.sharers = 1;
    this.#current = session;
  }

  /** A call has ended. Returns whether others still use its connection. */
  leave(session: LeaderSession): boolean {
    if (session.sharers > 0) session.sharers--;
    if (session.sharers > 0) return true;
    if (this.#current === session) this.#current = undefined;
    return false;
  }

  #watch(session: LeaderSession): void {
    if (this.#isWatching) return;
    this.#isWatching = true;
    const { oldest } = session;
    this.#clock.setTimer(OVERTAKE_MS, () => {
      this.#isWatching = false;
      if (session.sharers > 1 && oldest !== undefined && oldest === session.oldest) {
        if (this.#current === session) this.#current = undefined;
        oldest.plan.isQuick = false;
        session.overtake(oldest);
      }
      if (this.#current !== undefined && this.#current.sharers > 1) this.#watch(this.#current);
    });
  }
}
