/**
 * Orders the calls on one database. An exclusive call waits until no call is running, and blocks later calls while it runs.
 * Other calls skip the queue, so a statement that a callback starts runs before a `close` that is already waiting.
 */

import type { EventEmitter } from 'node:events';
import { nextTick } from '../../../base/host/index.ts';
import { Queue } from '../../../base/lib/queue.ts';
import type { SqlFailure } from '../connection.ts';
import { closedError, type AsyncConnection } from './connection.ts';

interface ScheduledCall {
  readonly isExclusive: boolean;
  start(connection: AsyncConnection): void;
  reject(error: SqlFailure): void;
}

export class CallScheduler {
  /** Whether new calls are exclusive, as in `serialize`. */
  isSerial = false;
  #connection: AsyncConnection | 'opening' | 'closed' = 'opening';
  readonly #waitingCalls = new Queue<ScheduledCall>();
  #runningCount = 0;
  #isRunningExclusive = false;
  /** Whether the running call started without waiting, and is exclusive only because of `serialize`. */
  #isRunningFirstSerial = false;
  #isInCallback = false;

  get isOpen(): boolean {
    return typeof this.#connection !== 'string';
  }

  /** Sets the connection, calls `announce`, and then starts or rejects the waiting calls. */
  setConnection(connection: AsyncConnection | 'closed', announce: () => void): void {
    this.#connection = connection;
    announce();
    this.#startWaitingCalls();
  }

  submit(call: ScheduledCall): void {
    const connection = this.#connection;
    const isExclusive = call.isExclusive || this.isSerial;
    // As in `sqlite3`, a serialized statement that did not wait takes no lock, so its callback's calls start at once.
    const isNested = this.#isInCallback && this.#isRunningFirstSerial && !isExclusive;
    // As in the `sqlite3` package, statements that the running call's callback starts must run before a queued `close`.
    if (call.isExclusive && this.#isRunningFirstSerial) this.#isRunningExclusive = false;
    if (connection === 'closed') nextTick(() => call.reject(closedError()));
    else if (connection !== 'opening' && isNested) call.start(connection);
    else if (connection === 'opening' || this.#mustWait(isExclusive)) this.#waitingCalls.push({ ...call, isExclusive });
    else this.#start({ ...call, isExclusive }, connection, isExclusive && !call.isExclusive);
  }

  /** Wraps the callback of a statement, so that `submit` recognizes the calls that it makes. */
  wrapCallback(callback: unknown): unknown {
    if (typeof callback !== 'function') return callback;
    const run = (target: unknown, values: unknown[]): void => {
      this.#isInCallback = true;
      try {
        Reflect.apply(callback, target, values);
      } finally {
        this.#isInCallback = false;
      }
    };
    return function (this: unknown, ...values: unknown[]): void {
      run(this, values);
    };
  }

  /** Counts `work`, which must not reject, as running. If it resolves with a function, that function runs before queued calls. */
  track(work: Promise<(() => void) | void>): void {
    this.#runningCount++;
    void work.then(finished => {
      this.#runningCount--;
      finished?.();
      this.#startWaitingCalls();
    });
  }

  #mustWait(isExclusive: boolean): boolean {
    return this.#runningCount > 0 && (isExclusive || this.#isRunningExclusive);
  }

  #start(call: ScheduledCall, connection: AsyncConnection, isFirstSerial = false): void {
    this.#isRunningExclusive = call.isExclusive;
    this.#isRunningFirstSerial = isFirstSerial;
    call.start(connection);
  }

  #startWaitingCalls(): void {
    for (let call = this.#waitingCalls.peek(); call !== undefined; call = this.#waitingCalls.peek()) {
      const connection = this.#connection;
      if (connection === 'opening' || (connection !== 'closed' && this.#mustWait(call.isExclusive))) return;
      this.#waitingCalls.shift();
      if (connection === 'closed') call.reject(closedError('Database handle'));
      else this.#start(call, connection);
    }
  }
}

export const INTERNALS: unique symbol = Symbol('internals');

export interface DatabaseInternals {
  readonly scheduler: CallScheduler;
  interruptCount: number;
}

export interface SchedulerOwner extends EventEmitter {
  /** @internal */
  readonly [INTERNALS]: DatabaseInternals;
}
