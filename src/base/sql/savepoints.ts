/** Tracks the savepoints of a transaction, to recognize the statement that commits it before that statement is sent. */

import type { StatementInfo } from './statements.ts';
import { statementWords } from './words.ts';

export class SavepointStack {
  #isOpenedByBegin = false;
  /** The names of the open savepoints, outermost first. */
  #names: string[] = [];

  /** Whether the recorded statements leave a transaction open. An error may have rolled it back since. */
  get isOpen(): boolean {
    return this.#isOpenedByBegin || this.#names.length > 0;
  }

  /** The number of open savepoints. */
  get depth(): number {
    return this.#names.length;
  }

  /** Updates the stack. Must be called after each successful statement. */
  record(sql: string, { kind }: Pick<StatementInfo, 'kind'>): void {
    if (kind === 'begin') this.#isOpenedByBegin = true;
    else if (kind === 'commit' || kind === 'rollback') this.clear();
    else if (kind === 'savepoint') this.#names.push(savepointName(sql));
    else if (kind === 'release' || kind === 'rollbackTo') {
      const position = this.#names.lastIndexOf(savepointName(sql));
      if (position !== -1) this.#names.length = kind === 'release' ? position : position + 1;
    }
  }

  /** Whether the savepoint of a RELEASE or ROLLBACK TO statement is open. */
  has(sql: string): boolean {
    return this.#names.includes(savepointName(sql));
  }

  /** Whether a statement commits: COMMIT, or RELEASE of the savepoint that began the transaction. */
  commitsTransaction(sql: string, { kind }: Pick<StatementInfo, 'kind'>): boolean {
    if (kind !== 'release') return kind === 'commit';
    return !this.#isOpenedByBegin && this.#names.lastIndexOf(savepointName(sql)) === 0;
  }

  clear(): void {
    this.#isOpenedByBegin = false;
    this.#names = [];
  }
}

/** Returns the name in a SAVEPOINT, RELEASE or ROLLBACK TO statement. */
const savepointName = (statement: string): string => statementWords(statement).at(-1)?.name ?? '';
