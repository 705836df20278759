/** Acquires the write lock for a request, and keeps the pending write until the lock is granted. */

import { assert } from '../../../base/lib/assert.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import type { LockOwner, LockWaiter } from '../database/write-lock.ts';
import { databaseLocked } from '../failure.ts';
import type { CompiledSql } from '../text/compile.ts';
import type { Timer } from '../../../base/host/types.ts';
import type { CancelableWait, RunningRequest } from './running-request.ts';

export interface QueuedWrite {
  /** Undefined if a runner compiles the write, or if it is compiled again after the lock is granted. */
  readonly compiled: CompiledSql | undefined;
  readonly kind: StatementKind;
  /** Whether the transaction is optimistic and must first be converted to one that holds the lock. */
  readonly isConversion?: boolean;
}

/** How a request continues once it has the lock. */
export interface LockContinuation {
  /** Runs the write. Throws SqlError. */
  lockGranted(write: QueuedWrite): void;
  /** Restarts the request from the current statement, because its connection was closed. */
  restart(): void;
}

export class LockWait implements LockWaiter, CancelableWait {
  /** The lock belongs to the session, for as long as its transaction writes. */
  readonly owner: LockOwner;
  deadlineMs = 0;
  readonly #running: RunningRequest;
  readonly #continuation: LockContinuation;
  #pendingWrite: QueuedWrite | undefined = undefined;
  /** The deadline, if the client has set its own lock timeout. */
  #clientDeadlineMs = 0;
  /** The monotonic time and the lock's grant count when the write joined the queue. */
  #enqueuedAtMs = 0;
  #grantCountAtEnqueue = 0;
  #timer: Timer | undefined = undefined;

  constructor(running: RunningRequest, work: LockContinuation) {
    this.owner = running.client.holder;
    this.#running = running;
    this.#continuation = work;
  }

  /** Requests the lock, and returns whether it was granted immediately. A later grant calls `LockContinuation.lockGranted`. */
  take(write: QueuedWrite): boolean {
    assert(this.#pendingWrite === undefined, 'a request waits for the lock once at a time');
    const { database, engine, isHalfClosed, lockTimeoutMs } = this.#running.client;
    database.lock.abortIdleOwner(engine.options.transactionIdleTimeoutMs, this.owner);
    // A write group may have opened while a script yielded to other clients between two statements.
    database.commitGroup();
    if (database.lock.request(this)) return true;
    this.#pendingWrite = write;
    this.#running.wait = this;
    this.#enqueuedAtMs = engine.clock.monotonicMs();
    this.#grantCountAtEnqueue = database.lock.grantCount;
    this.#running.response.transitionTo('waitingForLock');
    if (write.kind === 'begin' || this.#running.client.inTransaction) this.#running.client.queuedForLock();
    if (isHalfClosed) {
      this.cancel();
      this.#running.response.fail(databaseLocked());
    } else if (lockTimeoutMs === 0) this.#timeOut();
    else if (lockTimeoutMs !== undefined) {
      this.#clientDeadlineMs = this.#enqueuedAtMs + lockTimeoutMs;
      this.#timer = engine.clock.setTimer(lockTimeoutMs, () => this.#timeOut());
    }
    return false;
  }

  #timeOut(): void {
    this.#running.client.database.lock.removeWaiter(this);
    this.#fail();
  }

  granted(): void {
    this.#timer?.cancel();
    const write = this.#pendingWrite;
    assert(write !== undefined && this.#running.client.ownsWriteLock, 'a waiting write resumes under the lock');
    this.#pendingWrite = undefined;
    this.#running.response.transitionTo('running');
    if (this.#running.client.engine.sqlite.broken !== undefined) this.#continuation.restart();
    else this.#running.response.guard(() => this.#continuation.lockGranted(write));
  }

  expired(): void {
    if (this.#running.response.state !== 'waitingForLock') return;
    const nowMs = this.#running.client.engine.clock.monotonicMs();
    // Keep waiting if the lock's timeout has expired but the client's has not. After a lock reset, neither has expired.
    const keepsWaiting = nowMs >= this.deadlineMs && nowMs < this.#clientDeadlineMs;
    if (!keepsWaiting) this.#fail();
    else if (this.#running.client.database.lock.request(this)) this.granted();
  }

  #fail(): void {
    this.#discardWrite();
    const { database, engine, storedValues } = this.#running.client;
    const { lock } = database;
    // Omit the details if C dqlite would fail the same way, because its applications match the exact error message.
    const isPlain = !storedValues && lock.owner?.isShortLived !== false;
    this.#running.response.fail(
      engine.writeRejection() ??
        databaseLocked(isPlain ? undefined : lock.describeWait(this.#enqueuedAtMs, this.#grantCountAtEnqueue)),
    );
  }

  /** Leaves the lock's queue. */
  cancel(): void {
    this.#discardWrite();
    this.#running.client.database.lock.removeWaiter(this);
  }

  #discardWrite(): void {
    this.#timer?.cancel();
    if (this.#pendingWrite !== undefined) this.#running.client.database.lock.failedWaits++;
    const compiled = this.#pendingWrite?.compiled;
    this.#pendingWrite = undefined;
    if (compiled !== undefined && !compiled.statement.connection.closed)
      this.#running.client.finish(this.#running.request.key, compiled);
  }
}
