/**
 * Transactions in the thread of the program. The leader gives it the write lock, and the node here holds the newest version.
 * Then SQLite runs the statements in this thread, and the leader gets the changed pages at the end. So a transaction takes
 * two messages, however many statements it has (design rules, "Transactions in the program's thread").
 */

import type { StatementText } from '../../lib/sql/statements.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../lib/sqlite-codes.ts';
import { SqlFailure, type Changes, type Cursor, type Rows, type SqlValue } from '../connection.ts';
import type { LocalConnection } from './local-connection.ts';
import type { NodeThread } from './node-thread.ts';
import { TransactionState } from './transaction-state.ts';

/** The transaction has the lock at its leader, and must run there. */
export const AT_LEADER: unique symbol = Symbol('at the leader');

export class LocalTransaction {
  readonly #thread: NodeThread;
  readonly #id: number;
  readonly #near: LocalConnection;
  readonly #state = new TransactionState();
  #isOpen = false;
  #hasWritten = false;
  #isAlone = false;

  /** `id`: of the opened database. */
  constructor(thread: NodeThread, id: number, near: LocalConnection) {
    this.#thread = thread;
    this.#id = id;
    this.#near = near;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** Gets the lock. Returns whether the transaction runs here; otherwise it is open at the leader. */
  begin(): boolean {
    try {
      return this.#begin();
    } catch (error) {
      // Otherwise all later writes of the program would be part of a transaction that it does not know, and be lost.
      if (this.#thread.isInTransaction(this.#id)) this.#thread.call('run', this.#id, 'ROLLBACK', []);
      throw error;
    }
  }

  #begin(): boolean {
    if (!this.#near.isHere) {
      // A process without the node gets a copy now.
      this.#thread.call('copy', this.#id);
      this.#near.reopen();
    }
    const begun = this.#thread.call('begin', this.#id);
    this.#isOpen = begun !== undefined && this.#near.begin(begun, begun.counters);
    return this.#isOpen;
  }

  run(sql: string, values: readonly SqlValue[]): Changes {
    this.#hasWritten = true;
    return this.#work(() => this.#near.run(sql, values));
  }

  rows(sql: string, values: readonly SqlValue[], bigints: boolean, limit: number): Rows {
    return this.#work(() => this.#near.rowsWithin(sql, values, bigints, limit));
  }

  cursor(sql: string, values: readonly SqlValue[], bigints: boolean): Cursor {
    return this.#work(() => this.#near.cursorWithin(sql, values, bigints));
  }

  /** Runs a statement that begins or ends the transaction, or a savepoint. */
  control(sql: string, text: StatementText): Changes {
    if (this.#near.hasLostLock) return this.#afterLoss(sql, text);
    let result: Changes;
    try {
      result = this.#work(() => this.#near.runEnd(sql));
    } catch (error) {
      // The statement itself may be the first to notice it.
      if (this.#near.hasLostLock) return this.#afterLoss(sql, text);
      throw error;
    }
    this.#state.ran(sql, text);
    if (!this.#near.isOpen) this.#end();
    return result;
  }

  /** Lets the transaction go on at the leader, for something that SQLite here does not know. Throws SqlFailure. */
  leave(): void {
    if (this.#hasWritten) {
      throw new SqlFailure('it must be the only statement of its transaction', 'SQLITE_ERROR', SQLITE_ERROR);
    }
    this.#close();
  }

  /** Runs one statement in SQLite's autocommit mode, so that SQLite decides what a failed statement leaves behind. */
  alone<T>(work: () => T): T | typeof AT_LEADER {
    if (!this.begin()) return AT_LEADER;
    this.#isAlone = true;
    try {
      return work();
    } finally {
      this.#isAlone = false;
      if (!this.#near.isOpen) this.#end();
    }
  }

  #work<T>(work: () => T): T {
    this.#thread.works(this.#id);
    try {
      return work();
    } catch (error) {
      if (this.#near.hasLostLock) throw lost();
      // SQLite has ended the transaction by itself, for instance after OR ROLLBACK.
      if (!this.#near.isOpen) this.#end();
      throw error;
    } finally {
      this.#thread.works(this.#id);
    }
  }

  /** Others have written: the transaction can only end. Programs roll back to their savepoints first. */
  #afterLoss(sql: string, text: StatementText): Changes {
    const isCommit = this.#state.isEnd(sql, text);
    if (isCommit || text.kind === 'rollback') this.#end();
    if (isCommit || text.kind === 'savepoint' || text.kind === 'begin') {
      throw lost();
    }
    return { changes: 0, latestChanges: 0, lastInsertRowid: 0n };
  }

  /** SQLite has ended the transaction, or never will. */
  #end(): void {
    // A user function has ended its own transaction. The statement that called it still needs the lock.
    if (this.#isAlone) return;
    const { written, counters } = this.#close();
    if (written === undefined) this.#thread.call('rollBack', this.#id, counters);
    else this.#thread.call('commit', this.#id, { ...written, ...counters });
  }

  #close(): ReturnType<LocalConnection['end']> {
    this.#isOpen = false;
    this.#hasWritten = false;
    this.#state.ended();
    return this.#near.end();
  }
}

const lost = (): SqlFailure => {
  const message = 'the transaction was rolled back: others have got the write lock. Run it again from its beginning';
  return new SqlFailure(message, 'SQLITE_ABORT_ROLLBACK', SQLITE_ABORT_ROLLBACK, { committed: false });
};
