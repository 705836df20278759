/** Extracts the information that the shell needs from SQL statements. */

import type { Plan } from '../../client/internal.ts';
import { foldUpper, unquoted } from '../../lib/sql/quote.ts';
import { SavepointStack } from '../../lib/sql/savepoints.ts';
import { isTransactionControl } from '../../lib/sql/statements.ts';
import { firstWords } from '../../lib/sql/words.ts';

/** Tracks whether a transaction is open, based on the statements that have succeeded. */
export class TransactionWords {
  readonly #savepoints = new SavepointStack();
  #hasRead = false;
  #hasChanged = false;

  get isOpen(): boolean {
    return this.#savepoints.isOpen;
  }

  /** Whether the open transaction has performed only reads. */
  get hasOnlyRead(): boolean {
    return this.#hasRead && !this.#hasChanged;
  }

  /** Must be called when a statement reads. */
  read(): void {
    this.#hasRead = true;
  }

  /** Must be called when a transaction begins or ends other than through `run`. */
  set(isOpen: boolean): void {
    this.#savepoints.clear();
    if (isOpen) this.#savepoints.ran('BEGIN', { kind: 'begin' });
  }

  /** Must be called when a statement has succeeded. */
  run({ sql, first }: Plan): void {
    if (!this.isOpen) this.#hasRead = this.#hasChanged = false;
    else if (!isTransactionControl(first)) this.#hasChanged = true;
    this.#savepoints.ran(sql, first);
  }
}

export interface TableDefinition {
  readonly verb: 'CREATE' | 'DROP' | 'RENAME';
  readonly table: string;
}

const DEFINITIONS = [
  ['CREATE', /^CREATE (?:VIRTUAL )?TABLE (?:IF NOT EXISTS )?/],
  ['DROP', /^DROP TABLE (?:IF EXISTS )?/],
  ['RENAME', /^ALTER TABLE (?=.* RENAME TO\b)/],
] as const;

/** Returns undefined unless the statement creates, drops or renames a table that is not temporary. */
export function tableDefinition(sql: string): TableDefinition | undefined {
  const words = firstWords(sql, 9);
  const text = foldUpper(words.map(({ keyword }) => keyword || '?').join(' '));
  for (const [verb, pattern] of DEFINITIONS) {
    const prefix = pattern.exec(text)?.[0];
    if (prefix === undefined) continue;
    const [first, dot, second] = words.slice(prefix.split(' ').length - 1);
    if (dot?.keyword !== '.') return { verb, table: unquoted(first?.text ?? '') };
    return first!.name === 'temp' ? undefined : { verb, table: unquoted(second?.text ?? '') };
  }
  return undefined;
}
