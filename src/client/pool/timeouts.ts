/** What a pool does when a call times out: it names the cause, and ends a deadlock of holders (design rules, "Pool admission"). */

import type { Clock } from '../../base/host/types.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { longerTimeoutAdvice } from '../../base/lib/setting-names.ts';
import type { ClientSettings } from '../options.ts';
import { isBusy, unwrapOrmError, withOutcome } from '../transport/failure.ts';
import { isAtConnectionLimit } from '../transport/leader.ts';
import type { Admission, ConnectionUse, UseCounts, Waiting } from './admission.ts';
import type { ConnectionLimit } from './connection-limit.ts';
import type { PooledSession } from './pooled-session.ts';

/** A lock holder that is idle for less does not suggest a deadlock, because short lock timeouts make SQLITE_BUSY routine. */
const IDLE_LOCK_HOLDER_MS = 2000;

export interface TimedWaiter extends Waiting {
  readonly startMs: number;
  readonly reject: (error: unknown) => void;
}

/** The state of the pool's attempts to open connections. */
interface Openings {
  readonly count: number;
  /** Why the last attempt failed; undefined if it succeeded. */
  readonly lastError: unknown;
  /** The number of the pool's connections, including those being opened. */
  readonly poolSize: number;
}

type TimeoutSettings = ClientSettings & { readonly limit?: ConnectionLimit | undefined };

export class PoolTimeouts<Waiter extends TimedWaiter> {
  readonly #settings: TimeoutSettings;
  readonly #clock: Clock;
  readonly #admission: Admission<Waiter>;
  readonly #openings: () => Openings;
  /** When a call of each use last got a connection. */
  readonly #lastLentMs: Partial<Record<ConnectionUse, number>> = {};

  constructor(settings: TimeoutSettings, clock: Clock, admission: Admission<Waiter>, openings: () => Openings) {
    this.#settings = settings;
    this.#clock = clock;
    this.#admission = admission;
    this.#openings = openings;
  }

  lent(session: PooledSession, use: ConnectionUse): void {
    session.lastActiveMs = this.#lastLentMs[use] = this.#clock.monotonicMs();
  }

  /** Must be called when a statement has ended on a session that holds the write lock. */
  lockHeld(session: PooledSession): void {
    const admission = this.#admission;
    session.wasPoolFull = admission.isFull || (admission.waitingCount > 0 && !this.#canOpenMore());
  }

  #canOpenMore(): boolean {
    return this.#settings.limit?.availableCount !== 0 && !isAtConnectionLimit(this.#openings().lastError);
  }

  /** Returns the error for a call whose wait for a connection has expired. `refundedMs` is that of its `WaitBudget`. */
  errorFor(use: ConnectionUse, refundedMs: number): DqliteError {
    const admission = this.#admission;
    const { acquireTimeoutMs, isAcquireTimeoutExplicit, maxConnections, isLimitExplicit, limit } = this.#settings;
    const { lastError, poolSize } = this.#openings();
    const expired = `no connection became available within ${Math.round(acquireTimeoutMs + refundedMs)} ms`;
    const message = `${expired}: ${describeUses(admission.inUse)}`;
    if (use === 'read' && admission.inUse.read > 0 && !admission.admits(use)) {
      const hint = `earlier reads are still running: check for slow queries, or ${longerTimeoutAdvice('acquireTimeoutMs or maxConnections')}`;
      return timeoutError(message, hint);
    }
    if (admission.hasPendingWrite && admission.isBehindWriters(use)) {
      const raise = longerTimeoutAdvice(
        isAcquireTimeoutExplicit ? 'acquireTimeoutMs and busyTimeoutMs' : 'busyTimeoutMs',
      );
      const hint = `earlier writes are still running or waiting for the write lock: ${raise} to outlast a long write`;
      return timeoutError(message, hint);
    }
    if (this.#awaitsOpening(use))
      return lastError instanceof DqliteError ? lastError : noResponseError(acquireTimeoutMs);
    const advice = 'check whether a row loop or transaction holds a connection while it awaits this call, or raise';
    if (limit !== undefined && (poolSize < maxConnections || admission.admits(use)))
      return timeoutError(`${expired}: ${limit.max} are in use`, `${advice} maxTotalConnections (${limit.max})`);
    const size = isLimitExplicit ? `(${maxConnections})` : `above ${2 * maxConnections}`;
    return timeoutError(message, `${advice} maxConnections ${size}`);
  }

  #awaitsOpening(use: ConnectionUse): boolean {
    const { count, lastError } = this.#openings();
    if (count === 0) return false;
    return lastError === undefined ? this.#admission.admits(use) : this.#admission.hasRoomFor(use);
  }

  /** Must be called when a wait for a connection has expired. */
  waitExpired(use: ConnectionUse): void {
    const admission = this.#admission;
    if (this.#awaitsOpening(use) && !isAtConnectionLimit(this.#openings().lastError)) return;
    if (!admission.mayWaitForHolders(use)) return;
    const sinceMs = this.#clock.monotonicMs() - this.#settings.acquireTimeoutMs / 2;
    // If the queue moves, or writes wait for the lock, only the lock's holder can be the cause.
    const isMoving = (this.#lastLentMs[use] ?? -Infinity) > sinceMs;
    const mustHoldLock = isMoving || admission.hasPendingWrite;
    this.#breakDeadlock(sinceMs, holder => holder.mayUseLock || !mustHoldLock);
  }

  /** Must be called when a call has failed for good, because its wait for the lock may have expired. */
  callFailed(thrown: unknown): void {
    const error = unwrapOrmError(thrown);
    if (!(error instanceof DqliteError) || !isBusy(error)) return;
    const sinceMs = this.#clock.monotonicMs() - IDLE_LOCK_HOLDER_MS;
    if ((this.#admission.oldestHolder?.startMs ?? Infinity) > sinceMs) return;
    // Any slow transaction fills the pool with its lock's waiters. One that is blocked on the pool found it full already.
    this.#breakDeadlock(sinceMs, holder => holder.holdsLock && holder.wasPoolFull);
  }

  /** Fails the waiting holders if a holder has been idle since then. It may be awaiting one, and the next would block likewise. */
  #breakDeadlock(sinceMs: number, isSuspect: (holder: PooledSession) => boolean): void {
    const admission = this.#admission;
    const isStalled = (holder: PooledSession): boolean =>
      !holder.connection.awaitsResponse && holder.lastActiveMs <= sinceMs && isSuspect(holder);
    if (!admission.hasHolder(isStalled)) return;
    const { lastError } = this.#openings();
    const refusal = isAtConnectionLimit(lastError) ? (lastError as DqliteError) : undefined;
    for (const holder of admission.removeHolders(use => refusal !== undefined || !this.#awaitsOpening(use)))
      holder.reject(refusal ? withOutcome(refusal, { committed: false }) : deadlockError(admission.inUse));
  }
}

export function noResponseError(acquireTimeoutMs: number): DqliteError {
  return timeoutError(
    `no server responded within ${acquireTimeoutMs} ms`,
    `check whether the servers are overloaded, or ${longerTimeoutAdvice('acquireTimeoutMs')}`,
  );
}

function deadlockError(inUse: UseCounts): DqliteError {
  return timeoutError(
    `the connection pool may be deadlocked, because another call timed out while a connection was held but idle: ${describeUses(inUse)}`,
    'in a row loop or transaction, await queries instead of starting further loops, transactions or reserve() on the same client',
  );
}

function describeUses({ read, write, locked, snapshot, reserve, stream }: UseCounts): string {
  const counts = {
    'row loop': stream,
    transaction: locked + snapshot,
    'reserved connection': reserve,
    write,
    read,
  };
  const used = Object.entries(counts).filter(([, count]) => count > 0);
  const total = used.reduce((sum, [, count]) => sum + count, 0);
  return `${total} ${total === 1 ? 'is' : 'are'} in use (${used.map(([noun, count]) => countWithNoun(count, noun)).join(', ')})`;
}

function timeoutError(message: string, hint: string): DqliteError {
  return new DqliteError('TIMEOUT', message, { hint, committed: false });
}
