/**
 * Runs transactions in the application's thread. BEGIN takes the write lock on the leader and pins the newest version
 * of the local replica. COMMIT ships the changed pages. A transaction therefore takes two round trips, regardless of
 * how many statements it has (design rules, "Transactions in the application's thread").
 */

import type { StatementInfo } from '../../../base/sql/statements.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { SavepointStack } from '../../../base/sql/savepoints.ts';
import { sqliteFailure } from '../connection.ts';
import type { RunCounters, Cursor, RowSet, SqlFailure, RawValue } from '../connection.ts';
import type { LocalConnection } from './local-connection.ts';
import type { DatabaseHandle } from './handle.ts';
import { transactionEndedError, transactionLeftOpenError, outdatedQueryError } from './errors.ts';

export class LocalTransaction {
  readonly #handle: DatabaseHandle;
  readonly #local: LocalConnection;
  readonly #savepoints = new SavepointStack();
  #isActive = false;
  #hasWritten = false;
  #isAutocommit = false;
  /** Whether the transaction is ending. Open cursors then read their remaining rows, which may call user functions. */
  #isClosing = false;

  constructor(handle: DatabaseHandle, local: LocalConnection) {
    this.#handle = handle;
    this.#local = local;
  }

  /** Whether the open transaction runs in this thread. */
  get isActive(): boolean {
    return this.#isActive && !this.#handle.isClosed;
  }

  /** Takes the write lock. Returns where the transaction, which is now open, must run its statements. */
  begin(needsReplica: boolean): 'local' | 'leader' {
    try {
      if (!this.#local.checkReplica()) {
        // In a secondary process, this call starts the mirror.
        this.#handle.call('ensureReplica');
        this.#local.reopen();
      }
      const start = this.#handle.call('begin', needsReplica);
      this.#isActive = start !== undefined && this.#local.begin(start, start.counters);
      return this.#isActive ? 'local' : 'leader';
    } catch (error) {
      // Roll back, or later writes would join a transaction that the application never commits.
      if (this.#handle.inTransaction) this.#handle.call('run', 'ROLLBACK', []);
      throw error;
    }
  }

  run(sql: string, values: readonly RawValue[]): RunCounters {
    this.#hasWritten = true;
    return this.#runTracked(() => this.#local.run(sql, values));
  }

  rows(sql: string, values: readonly RawValue[], bigints: boolean, limit: number): RowSet {
    return this.#runTracked(() => this.#local.rowsInTransaction(sql, values, bigints, limit));
  }

  cursor(sql: string, values: readonly RawValue[], bigints: boolean): Cursor {
    return this.#runTracked(() => this.#local.cursorInTransaction(sql, values, bigints));
  }

  /** Runs a transaction control statement, including savepoint statements. COMMIT runs locally before its pages are shipped. */
  runTransactionControl(sql: string, info: StatementInfo): RunCounters {
    if (this.#local.hasLostLock) return this.#runControlAfterLockLoss(sql, info);
    let result: RunCounters;
    try {
      result = this.#runTracked(() => this.#local.runTransactionControl(sql));
    } catch (error) {
      // This statement may be the first to notice that the lock was lost.
      if (this.#local.hasLostLock) return this.#runControlAfterLockLoss(sql, info);
      throw error;
    }
    this.#savepoints.record(sql, info);
    if (!this.#local.inTransaction) this.#commitOrRollBack();
    return result;
  }

  /** Hands the transaction to the leader, for a statement that only the leader implements. Throws SqlFailure. */
  moveToLeader(): void {
    if (this.#hasWritten) {
      throw sqliteFailure(SQLITE_ERROR, 'this statement must be the only one in its transaction');
    }
    this.#endLocally();
  }

  /** Runs one statement in autocommit mode, so SQLite decides which changes survive an error. Call `begin` first. */
  autocommit<T>(work: () => T): T {
    this.#isAutocommit = true;
    try {
      return work();
    } finally {
      this.#isAutocommit = false;
      this.#endAutocommit();
    }
  }

  #endAutocommit(): void {
    const { inTransaction, hasUnshippedCommit } = this.#local;
    // A user function may leave a transaction open. If the function also committed an earlier transaction, those pages must
    // be shipped now, and shipping them rolls back the open transaction.
    if (inTransaction && !hasUnshippedCommit) return;
    this.#commitOrRollBack();
    if (inTransaction) throw transactionLeftOpenError();
  }

  /**
   * Returns whether the caller is a user function inside a statement whose transaction has already ended. That
   * statement still reads the old database version locally, so any nested statement must run on the leader. Throws if
   * the transaction is in the process of ending.
   */
  isInOrphanedStatement(): boolean {
    if (this.#isClosing) throw transactionEndedError();
    return this.#local.isInStatement && !this.isActive;
  }

  #runTracked<T>(work: () => T): T {
    try {
      return this.#handle.runAsActive(work);
    } catch (error) {
      // A user function has ended the transaction, and may have committed it.
      if (!this.isActive) throw this.#local.hasLostLock ? outdatedQueryError() : error;
      if (this.#local.hasLostLock) throw lockLostError();
      // SQLite may have rolled back automatically, for example because of OR ROLLBACK.
      if (!this.#local.inTransaction) this.#commitOrRollBack();
      throw error;
    }
  }

  /**
   * Handles transaction control after the write lock was lost. The transaction cannot continue, but ROLLBACK TO
   * succeeds, because applications unwind their savepoints before they send ROLLBACK.
   */
  #runControlAfterLockLoss(sql: string, info: StatementInfo): RunCounters {
    const isCommit = this.#savepoints.commitsTransaction(sql, info);
    if (isCommit || info.kind === 'rollback') this.#commitOrRollBack(isCommit);
    if (isCommit || info.kind === 'savepoint' || info.kind === 'begin') {
      throw lockLostError();
    }
    // Keep tracking savepoints: nested ones may share a name, and only the RELEASE of the outermost one commits.
    this.#savepoints.record(sql, info);
    return { changes: 0, latestChanges: 0, lastInsertRowid: 0n };
  }

  /**
   * Ships the pages if SQLite has committed, and otherwise rolls back on the leader. The SQL is no guide: RELEASE and a
   * failed autocommit statement can commit too, and a COMMIT may have nothing to ship.
   */
  #commitOrRollBack(isFailedCommit = false): void {
    // During an autocommit statement, only a user-defined function can end a transaction. Keep the write lock, because
    // the statement that called the function is still running.
    if (this.#isAutocommit) return;
    const { written, onlyDeletes, counters } = this.#endLocally();
    if (written === undefined) this.#handle.call('rollBack', counters, isFailedCommit);
    else this.#handle.call('commit', { size: written.size, pages: written.pages, onlyDeletes, ...counters });
  }

  /** Ends the local part of the transaction. The leader's part stays open and keeps the write lock. */
  #endLocally(): ReturnType<LocalConnection['end']> {
    this.#isActive = false;
    this.#hasWritten = false;
    this.#savepoints.clear();
    this.#isClosing = true;
    try {
      return this.#local.end();
    } finally {
      this.#isClosing = false;
    }
  }
}

const lockLostError = (): SqlFailure => {
  const message =
    'the transaction was rolled back because another client took the write lock. Retry it from the beginning';
  return sqliteFailure(SQLITE_ABORT_ROLLBACK, message, false);
};
