/** Tracks the savepoints of a transaction, to recognize the statement that commits it. */

import type { StatementText } from '../../lib/sql/statements.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';

export class Savepoints {
  #hasBegin = false;
  #names: string[] = [];

  /** Must be called after each successful statement. */
  ran(sql: string, { kind }: StatementText): void {
    if (kind === 'begin') this.#hasBegin = true;
    else if (kind === 'savepoint') this.#names.push(nameIn(sql));
    else if (kind === 'release' || kind === 'rollbackTo') {
      const position = this.#names.lastIndexOf(nameIn(sql));
      if (position !== -1) this.#names.length = kind === 'release' ? position : position + 1;
    }
  }

  /** Whether a statement commits: COMMIT, or RELEASE of the savepoint that began the transaction. */
  isEnd(sql: string, { kind }: StatementText): boolean {
    return kind === 'commit' || (kind === 'release' && !this.#hasBegin && this.#names.lastIndexOf(nameIn(sql)) === 0);
  }

  clear(): void {
    this.#hasBegin = false;
    this.#names = [];
  }
}

/** Returns the savepoint name in a SAVEPOINT, RELEASE or ROLLBACK TO statement, without quotes. */
function nameIn(sql: string): string {
  let name = '';
  for (const { kind, start, end } of tokensOf(sql)) {
    if (kind !== 'semicolon') name = sql.slice(start, end);
  }
  return name.replaceAll(/^["'`[]|["'`\]]$/g, '').toLowerCase();
}
