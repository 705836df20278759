/**
 * Orders the calls on one database. An exclusive call starts when no other is running, and holds back later ones. All
 * other calls start at once, so a statement that a callback starts still runs before a `close` that is already waiting.
 */

import { Queue } from '../../lib/queue.ts';
import type { SqlFailure } from '../connection.ts';
import { closed, type AsyncConnection } from './connection.ts';

interface Call {
  readonly isExclusive: boolean;
  start(connection: AsyncConnection): void;
  refuse(error: SqlFailure): void;
}

export class CallScheduler {
  /** Whether new calls are exclusive, as in `serialize`. */
  isSerial = false;
  #connection: AsyncConnection | 'opening' | 'closed' = 'opening';
  readonly #waiting = new Queue<Call>();
  #running = 0;
  #isRunningExclusive = false;

  get isOpen(): boolean {
    return typeof this.#connection !== 'string';
  }

  /** Runs `announce` before the calls that have been waiting for the connection. */
  setConnection(connection: AsyncConnection | 'closed', announce: () => void): void {
    this.#connection = connection;
    announce();
    this.#advance();
  }

  submit(call: Call): void {
    const connection = this.#connection;
    const isExclusive = call.isExclusive || this.isSerial;
    if (connection === 'closed') process.nextTick(() => call.refuse(closed()));
    else if (connection === 'opening' || this.#mustWait(isExclusive)) this.#waiting.push({ ...call, isExclusive });
    else this.#start({ ...call, isExclusive }, connection);
  }

  /** Counts `work` as running. It must not reject. */
  track(work: Promise<void>): void {
    this.#running++;
    void work.then(() => {
      this.#running--;
      this.#advance();
    });
  }

  #mustWait(isExclusive: boolean): boolean {
    return this.#running > 0 && (isExclusive || this.#isRunningExclusive);
  }

  #start(call: Call, connection: AsyncConnection): void {
    this.#isRunningExclusive = call.isExclusive;
    call.start(connection);
  }

  #advance(): void {
    for (let call = this.#waiting.peek(); call !== undefined; call = this.#waiting.peek()) {
      const connection = this.#connection;
      if (connection === 'opening' || (connection !== 'closed' && this.#mustWait(call.isExclusive))) return;
      this.#waiting.shift();
      if (connection === 'closed') call.refuse(closed('Database handle'));
      else this.#start(call, connection);
    }
  }
}
