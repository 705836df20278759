/** Lets fast reads share a connection. Responses arrive in order, so calls stuck behind a slow one move to another connection. */

import type { Clock } from '../../base/host/types.ts';
import type { PooledSession } from './pooled-session.ts';

/** The maximum number of calls on a shared connection. */
const MAX_SHARED_CALLS = 128;
/** How often to check for a slow call. The calls behind it move to another connection after one to two intervals. */
const SLOW_CALL_MS = 50;

export class ReadSharing {
  readonly #clock: Clock;
  /** The connection that new calls may join. */
  #sharedSession: PooledSession | undefined = undefined;
  #hasSlowCallTimer = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Joins the shared connection. Returns undefined if there is none or it is full. */
  join(isUsable: (session: PooledSession) => boolean): PooledSession | undefined {
    const session = this.#sharedSession;
    if (session === undefined || session.sharedCallCount === MAX_SHARED_CALLS || !isUsable(session)) return undefined;
    session.sharedCallCount++;
    this.#watchForSlowCall(session);
    return session;
  }

  startSharing(session: PooledSession): void {
    session.sharedCallCount = 1;
    this.#sharedSession = session;
  }

  /** Must be called when a call ends. Returns whether other calls are still using its connection. */
  leave(session: PooledSession): boolean {
    if (session.sharedCallCount > 0) session.sharedCallCount--;
    if (session.sharedCallCount > 0) return true;
    if (this.#sharedSession === session) this.#sharedSession = undefined;
    return false;
  }

  #watchForSlowCall(session: PooledSession): void {
    if (this.#hasSlowCallTimer) return;
    this.#hasSlowCallTimer = true;
    const { oldestCall } = session;
    this.#clock.setTimer(SLOW_CALL_MS, () => {
      this.#hasSlowCallTimer = false;
      if (session.sharedCallCount > 1 && oldestCall !== undefined && oldestCall === session.oldestCall) {
        if (this.#sharedSession === session) this.#sharedSession = undefined;
        oldestCall.plan.isFastRead = false;
        session.retryCallsBehind(oldestCall);
      }
      if (this.#sharedSession !== undefined && this.#sharedSession.sharedCallCount > 1)
        this.#watchForSlowCall(this.#sharedSession);
    });
  }
}
