/**
 * The write lock of one database: one owner at a time, first come first served, each waiter with a deadline. Autocommit
 * writes hold it only while they execute, and a write group ends as soon as another request needs the lock. So requests
 * queue only behind explicit transactions, and while the lock is paused.
 */

import type { Clock, Timer } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import type { DurationObserver } from '../../../base/lib/observer.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SQLITE_ABORT_ROLLBACK } from '../../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { LongStepPause } from './pause.ts';

export interface LockOwner {
  /** The monotonic time when the owner began waiting for its client to send a request or read rows. Undefined while it is working. */
  readonly idleSince: number | undefined;
  /** Whether the owner is a client transaction or similarly short-lived. In C dqlite, every lock owner is of this kind. */
  readonly isShortLived: boolean;
  /** Whether the owner may stay idle indefinitely, as long as no other writer wants the lock. */
  readonly keepsIdleLock?: boolean;
  /** The address of the owner's client, if it is known. */
  readonly peer?: string | undefined;
  /** Makes the owner release the lock. An owner that is about to release it anyway may ignore the call. */
  abort(cause: SqlError): void;
  /** Describes the owner's activity, in a phrase that can be followed by "for 5 s". */
  describe(): string;
}

/** A request for the lock, while it is in the queue. */
export interface LockWaiter {
  /** The owner that will get the lock, and must then release it. */
  readonly owner: LockOwner;
  /** The monotonic time at which the wait expires. Set by `WriteLock.request`. */
  deadlineMs: number;
  granted(): void;
  /** Called if the waiter will not get the lock, because its deadline has passed or the lock was reset. */
  expired(): void;
}

/**
 * `backlog`: too many bytes are waiting for the log. `handover`: leadership is being transferred. `grants`: the database is being
 * deleted, and its grants are still in force.
 */
export type PauseReason = 'backlog' | 'handover' | 'grants';

export class WriteLock {
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #longStepPause: LongStepPause;
  readonly #queue = new Queue<LockWaiter>();
  #owner: LockOwner | undefined = undefined;
  /** When the owner got the lock, on the monotonic clock. */
  acquiredAtMs = 0;
  /** How many times the lock was granted to a waiter. */
  grantCount = 0;
  /** How many writes have timed out or given up in the queue since `acquiredAtMs`. */
  failedWaits = 0;
  #isGranting = false;
  /** Whether granting the lock is postponed until the pause after a long step is over. */
  #isGrantPostponed = false;
  #timer: Timer | undefined = undefined;
  /** The lock is not granted while this set has entries. */
  readonly #pauseReasons = new Set<PauseReason>();

  readonly #observer: () => DurationObserver | undefined;

  constructor(clock: Clock, timeoutMs: number, pause: LongStepPause, observer: () => DurationObserver | undefined) {
    this.#observer = observer;
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
    this.#longStepPause = pause;
  }

  get owner(): LockOwner | undefined {
    return this.#owner;
  }

  /** Describes who holds the lock and for how long, for the waiters' error messages. */
  describeOwner(): string | undefined {
    const owner = this.#owner;
    if (owner === undefined) return undefined;
    const nowMs = this.#clock.monotonicMs();
    const seconds = (sinceMs: number): string => `for ${Math.round((nowMs - sinceMs) / 1000)} s`;
    const { idleSince } = owner;
    const idleText = idleSince === undefined ? '' : `, and idle ${seconds(idleSince)}`;
    return `${owner.describe()} ${seconds(this.acquiredAtMs)}${idleText}`;
  }

  /**
   * Describes why a waiter did not get the lock. `sinceMs` and `grants` are the time and the grant count when it joined the
   * queue. Names the current holder if that holder had the lock for most of the wait.
   */
  describeWait(sinceMs: number, grants: number): string | undefined {
    const nowMs = this.#clock.monotonicMs();
    const waitedMs = nowMs - sinceMs;
    const isOneHolder = this.#owner !== undefined && nowMs - this.acquiredAtMs >= waitedMs / 2;
    if (isOneHolder || this.grantCount === grants) return this.describeOwner();
    const wait = waitedMs < 1000 ? `${Math.round(waitedMs)} ms` : `${Math.round(waitedMs / 1000)} s`;
    return FAILURES.writeQueue.text(wait, this.grantCount - grants + 1, this.#queue.length);
  }

  #setOwner(owner: LockOwner): void {
    this.#owner = owner;
    this.acquiredAtMs = this.#clock.monotonicMs();
    this.failedWaits = 0;
  }

  get waiting(): number {
    return this.#queue.length;
  }

  /** Takes the lock, or queues the waiter. Returns whether the lock was granted immediately. */
  request(waiter: LockWaiter): boolean {
    if (this.#owner === waiter.owner || this.tryAcquire(waiter.owner)) return true;
    waiter.deadlineMs = this.#clock.monotonicMs() + this.#timeoutMs;
    this.#queue.push(waiter);
    this.#armTimer();
    return false;
  }

  /** Takes the lock if it is free and the queue is empty. Returns whether it did. */
  tryAcquire(owner: LockOwner): boolean {
    if (this.#owner !== undefined || this.#queue.length > 0 || this.#pauseReasons.size > 0) return false;
    this.#setOwner(owner);
    return true;
  }

  /** Aborts an owner that has been idle for more than `limitMs` (0: no limit). `wantedBy` is about to request the lock. */
  abortIdleOwner(limitMs: number, wantedBy?: LockOwner): void {
    const owner = this.#owner;
    if (limitMs === 0 || owner === wantedBy || owner?.idleSince === undefined) return;
    if (owner.keepsIdleLock === true && wantedBy === undefined && this.#queue.length === 0) return;
    if (this.#clock.monotonicMs() - owner.idleSince <= limitMs) return;
    const cause = `the client was idle for more than ${limitMs} ms inside a write transaction`;
    owner.abort(new SqlError(SQLITE_ABORT_ROLLBACK, cause));
  }

  removeWaiter(waiter: LockWaiter): void {
    this.#queue.remove(waiter);
  }

  release(owner: LockOwner): void {
    if (this.#owner !== owner) return;
    this.#owner = undefined;
    this.#grant();
  }

  /** Passes the lock to another owner, bypassing the queue. */
  transfer(from: LockOwner, to: LockOwner): void {
    assert(this.#owner === from, 'the lock is passed on by its owner');
    this.#setOwner(to);
  }

  pause(reason: PauseReason): void {
    this.#pauseReasons.add(reason);
  }

  resume(reason: PauseReason): void {
    this.#pauseReasons.delete(reason);
    this.#grant();
  }

  /**
   * Empties the queue and frees the lock, when the owner's transaction is undone. Returns the waiters: the caller must
   * call their `expired`.
   */
  reset(): LockWaiter[] {
    this.#owner = undefined;
    this.#timer?.cancel();
    this.#timer = undefined;
    return this.#queue.drain();
  }

  /**
   * Grants the lock to the first waiter. It loops instead of recursing, because a waiter may release the lock inside `granted`.
   * After a long step, granting waits until the pause is over (design rules, "Pauses").
   */
  #grant(): void {
    if (this.#isGranting) return;
    this.#isGranting = true;
    try {
      while (this.#owner === undefined && this.#pauseReasons.size === 0 && this.#queue.length > 0) {
        if (this.#longStepPause.isActive) {
          this.#postponeGrant();
          break;
        }
        const waiter = this.#queue.shift()!;
        this.#setOwner(waiter.owner);
        this.grantCount++;
        this.#reportWait(waiter);
        waiter.granted();
      }
    } finally {
      this.#isGranting = false;
    }
  }

  /** Reports how long a waiter was in the queue, even if it did not get the lock. */
  #reportWait({ deadlineMs }: LockWaiter): void {
    this.#observer()?.lockWaited(this.#clock.monotonicMs() - deadlineMs + this.#timeoutMs);
  }

  #postponeGrant(): void {
    if (this.#isGrantPostponed) return;
    this.#isGrantPostponed = true;
    this.#longStepPause.whenResumed(() => {
      this.#isGrantPostponed = false;
      this.#grant();
    });
  }

  /** Sets the timer for the first waiter. One timer is enough, because the queue is ordered by deadline. */
  #armTimer(): void {
    const first = this.#queue.peek();
    if (first === undefined || this.#timer !== undefined) return;
    this.#timer = this.#clock.setTimer(Math.max(1, first.deadlineMs - this.#clock.monotonicMs()), () => {
      this.#timer = undefined;
      const nowMs = this.#clock.monotonicMs();
      for (
        let waiter = this.#queue.peek();
        waiter !== undefined && waiter.deadlineMs <= nowMs;
        waiter = this.#queue.peek()
      ) {
        this.#queue.shift();
        this.#reportWait(waiter);
        waiter.expired();
      }
      this.#armTimer();
    });
  }
}
