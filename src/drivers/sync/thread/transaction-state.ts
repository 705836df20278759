/**
 * The transaction state of the leader connection. It sees only the savepoints of transactions that the leader runs.
 * Those of a local transaction never leave the application's thread.
 */

import type { StatementText } from '../../../base/sql/statements.ts';
import { SavepointStack } from '../../../base/sql/savepoints.ts';

/**
 * `lost`: the cluster has rolled the transaction back, but the application has not ended it yet. Further statements
 * must fail, or each would commit on its own. `failed`: COMMIT failed and ended the transaction, but the application
 * may still send ROLLBACK.
 */
type Phase = 'none' | 'open' | 'lost' | 'failed';

export class TransactionState {
  #phase: Phase = 'none';
  readonly #savepoints = new SavepointStack();
  /** Why the transaction was lost. */
  cause = '';

  /** Whether the application is in a transaction. */
  get isOpen(): boolean {
    return this.#phase === 'open' || this.#phase === 'lost';
  }

  get isLost(): boolean {
    return this.#phase === 'lost';
  }

  /** Whether the transaction has already been rolled back, so that a ROLLBACK would be a no-op. */
  get isRolledBack(): boolean {
    return this.#phase === 'lost' || this.#phase === 'failed';
  }

  /** Must be called after each successful statement. */
  recordStatement(text: string, statement: StatementText): void {
    const { kind } = statement;
    if (kind === 'rollback' || this.isEnd(text, statement)) return this.markEnded();
    if (kind === 'begin' || kind === 'savepoint') this.#phase = 'open';
    this.#savepoints.record(text, statement);
  }

  isEnd(text: string, statement: StatementText): boolean {
    return this.#savepoints.commitsTransaction(text, statement);
  }

  markEnded(): void {
    this.#phase = 'none';
    this.#savepoints.clear();
  }

  markLost(cause: string): void {
    this.#phase = 'lost';
    this.cause = cause;
  }

  markCommitFailed(): void {
    this.markEnded();
    this.#phase = 'failed';
  }
}
