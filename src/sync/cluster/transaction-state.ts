/** Follows whether a connection is in a transaction. A savepoint begins one too, if there is none. */

import type { StatementText } from '../../lib/sql/statements.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';

/**
 * `lost`: the cluster has rolled the transaction back, and the program has not ended it yet. Its other statements must
 * fail: each of them would be committed alone. `failed`: COMMIT has failed, and nothing is open any more. Programs send
 * ROLLBACK then.
 */
type Phase = 'none' | 'open' | 'lost' | 'failed';

export class TransactionState {
  #phase: Phase = 'none';
  #hasBegin = false;
  #savepoints: string[] = [];
  /** Why it was lost. */
  cause = '';

  /** Whether the program is in a transaction. */
  get isOpen(): boolean {
    return this.#phase === 'open' || this.#phase === 'lost';
  }

  get isLost(): boolean {
    return this.#phase === 'lost';
  }

  /** Whether ROLLBACK has nothing to do. */
  get isRolledBack(): boolean {
    return this.#phase === 'lost' || this.#phase === 'failed';
  }

  /** Must be called after each statement that has succeeded. */
  ran(text: string, statement: StatementText): void {
    const { kind } = statement;
    if (kind === 'begin') {
      this.#phase = 'open';
      this.#hasBegin = true;
    } else if (kind === 'savepoint') {
      this.#phase = 'open';
      this.#savepoints.push(nameIn(text));
    } else if (kind === 'rollback' || this.isEnd(text, statement)) this.ended();
    else if (kind === 'release' || kind === 'rollbackTo') {
      const position = this.#savepoints.lastIndexOf(nameIn(text));
      this.#savepoints = this.#savepoints.slice(0, Math.max(0, kind === 'release' ? position : position + 1));
    }
  }

  /** Whether a statement commits: COMMIT, or RELEASE of the savepoint that began the transaction. */
  isEnd(text: string, { kind }: StatementText): boolean {
    if (kind === 'commit') return true;
    return kind === 'release' && !this.#hasBegin && this.#savepoints.lastIndexOf(nameIn(text)) === 0;
  }

  ended(): void {
    this.#phase = 'none';
    this.#hasBegin = false;
    this.#savepoints = [];
  }

  lost(cause: string): void {
    this.#phase = 'lost';
    this.cause = cause;
  }

  /** COMMIT has failed and ended the transaction. */
  failed(): void {
    this.ended();
    this.#phase = 'failed';
  }
}

/** The last word of SAVEPOINT and RELEASE, without quotes. */
function nameIn(text: string): string {
  let name = '';
  for (const { kind, start, end } of tokensOf(text)) {
    if (kind !== 'semicolon') name = text.slice(start, end);
  }
  return name.replaceAll(/^["'`[]|["'`\]]$/g, '').toLowerCase();
}
