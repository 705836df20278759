/**
 * A transaction that the application has begun, but the leader has not. SQLite's plain BEGIN never fails with SQLITE_BUSY,
 * and libraries lose track of their transactions if it does (design rules, "Pending BEGIN").
 */

import { SavepointStack } from '../../../base/sql/savepoints.ts';
import { isTransactionControl, type StatementInfo } from '../../../base/sql/statements.ts';
import { beginMode } from '../../../base/sql/words.ts';
import { isBusyFailure, type SqlFailure } from '../connection.ts';
import { checkSyntax } from './syntax.ts';

const PLAIN_MODES: ReadonlySet<string> = new Set(['', 'deferred']);

interface Postponed {
  readonly sql: string;
  readonly error: SqlFailure;
  readonly savepoints: SavepointStack;
  /** The SAVEPOINT, RELEASE and ROLLBACK TO statements since the BEGIN. */
  readonly savepointStatements: string[];
}

export class PendingBegin {
  #postponed: Postponed | undefined = undefined;

  /** The BEGIN that must succeed before the next statement runs, if any. */
  get sql(): string | undefined {
    return this.#postponed?.sql;
  }

  /**
   * Handles the error of a statement outside a transaction. Returns whether it was a BEGIN that is now pending. Throws
   * SqlFailure if that BEGIN is invalid.
   */
  postpone(sql: string, info: StatementInfo, error: unknown): boolean {
    if (info.kind !== 'begin' || !PLAIN_MODES.has(beginMode(sql)) || !isBusyFailure(error)) return false;
    checkSyntax(sql);
    this.#postponed = { sql, error, savepoints: new SavepointStack(), savepointStatements: [] };
    return true;
  }

  /**
   * Emulates transaction control, which needs no leader while the transaction is empty. Returns whether it did. Throws
   * SqlFailure if the statement is invalid.
   */
  emulate(sql: string, info: StatementInfo): boolean {
    if (this.#postponed === undefined) return false;
    const { savepoints, savepointStatements } = this.#postponed;
    const { kind } = info;
    if (isTransactionControl(info) && kind !== 'begin') checkSyntax(sql);
    if (kind === 'commit' || kind === 'rollback') {
      this.#postponed = undefined;
      return true;
    }
    // SQLite reports the error for an unknown savepoint.
    const isKnown = (kind === 'release' || kind === 'rollbackTo') && savepoints.has(sql);
    if (kind !== 'savepoint' && !isKnown) return false;
    savepoints.record(sql, info);
    savepointStatements.push(sql);
    return true;
  }

  /** Must be called when the BEGIN has succeeded. Returns the emulated statements, which the caller must now run. */
  complete(): readonly string[] {
    const { savepointStatements } = this.#postponed!;
    this.#postponed = undefined;
    return savepointStatements;
  }

  /** Makes a pending BEGIN fail after all: ends its transaction, and throws its error. */
  reject(): void {
    const postponed = this.#postponed;
    this.#postponed = undefined;
    if (postponed !== undefined) throw postponed.error;
  }
}
