/** How a request gets the write lock of its database, and what happens to its write meanwhile. */

import type { StatementKind } from '../../lib/sql/statements.ts';
import type { LockOwner, Waiter } from '../database/write-lock.ts';
import { databaseLocked } from '../failure.ts';
import type { ExecutionRequest } from '../request.ts';
import type { CompiledSql } from '../text/compile.ts';
import type { ClientState } from './client-state.ts';
import type { Response } from './response.ts';

export interface LockedWrite {
  /** Undefined: another thread compiles it, or it is compiled again later. */
  readonly compiled: CompiledSql | undefined;
  readonly kind: StatementKind;
  /** The transaction is concurrent, and must first become an ordinary one. */
  readonly isTakeover?: boolean;
}

/** How a request goes on when it has the lock. */
export interface LockedWork {
  /** Runs the write. Throws SqliteError. */
  lockGranted(write: LockedWrite): void;
  /** The connection is gone: the request starts again from the current statement. */
  startAgain(): void;
}

export class LockWait implements Waiter {
  /** The lock belongs to the session, for as long as its transaction writes. */
  readonly owner: LockOwner;
  deadlineMs = 0;
  readonly #client: ClientState;
  readonly #request: ExecutionRequest;
  readonly #response: Response;
  readonly #work: LockedWork;
  #waiting: LockedWrite | undefined = undefined;
  /** For clients that wait as long as they want. */
  #ownEndMs = 0;
  #timer: { cancel(): void } | undefined = undefined;

  constructor(client: ClientState, request: ExecutionRequest, response: Response, work: LockedWork) {
    this.owner = client.holder;
    this.#client = client;
    this.#request = request;
    this.#response = response;
    this.#work = work;
  }

  /** Returns whether the client has the lock now. Otherwise `LockedWork` goes on later. */
  take(write: LockedWrite): boolean {
    const { database, engine, isLeaving, lockTimeoutMs } = this.#client;
    database.lock.endIdleOwner(engine.options.transactionIdleTimeoutMs, this.owner);
    // A group may have begun between two statements of a script, when other clients had their turn.
    database.closeGroup();
    if (database.lock.request(this)) return true;
    this.#waiting = write;
    this.#response.enter('waitingForLock');
    if (isLeaving) {
      this.stop();
      this.#response.fail(databaseLocked());
    } else if (lockTimeoutMs === 0) this.#giveUp();
    else if (lockTimeoutMs !== undefined) {
      this.#ownEndMs = engine.clock.monotonicMs() + lockTimeoutMs;
      this.#timer = engine.clock.setTimer(lockTimeoutMs, () => this.#giveUp());
    }
    return false;
  }

  #giveUp(): void {
    this.#client.database.lock.withdraw(this);
    this.#fail();
  }

  granted(): void {
    this.#timer?.cancel();
    const write = this.#waiting!;
    this.#waiting = undefined;
    this.#response.enter('running');
    if (this.#client.engine.sqlite.broken !== undefined) this.#work.startAgain();
    else this.#response.guard(() => this.#work.lockGranted(write));
  }

  expired(): void {
    if (this.#response.state !== 'waitingForLock') return;
    const nowMs = this.#client.engine.clock.monotonicMs();
    // The lock's time is over, the client's is not. After a reset of the lock, both are not.
    const waitsOn = nowMs >= this.deadlineMs && nowMs < this.#ownEndMs;
    if (!waitsOn) this.#fail();
    else if (this.#client.database.lock.request(this)) this.granted();
  }

  #fail(): void {
    this.#forget();
    const { database, engine, storedValues } = this.#client;
    const { lock } = database;
    // Programs for C dqlite compare the whole text of its error.
    const isPlain = !storedValues && lock.owner?.isUsual === true;
    this.#response.fail(engine.writeRefusal() ?? databaseLocked(isPlain ? undefined : lock.describeOwner()));
  }

  /** Leaves the queue. */
  stop(): void {
    this.#forget();
    this.#client.database.lock.withdraw(this);
  }

  #forget(): void {
    this.#timer?.cancel();
    const compiled = this.#waiting?.compiled;
    this.#waiting = undefined;
    if (compiled !== undefined && !compiled.statement.connection.closed)
      this.#client.finish(this.#request.key, compiled);
  }
}
