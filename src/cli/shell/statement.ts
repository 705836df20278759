/** Extracts the information that the shell needs from SQL statements. */

import type { Plan } from '../../client/internal.ts';
import { isTransactionControl } from '../../lib/sql/statements.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';
import { unquoted } from '../../lib/sql/quote.ts';

/** Tracks whether a transaction is open, based on the statements that have succeeded. */
export class TransactionWords {
  #hasBegun = false;
  #hasRead = false;
  #hasChanged = false;
  /** The savepoint names, outermost first. */
  #savepoints: string[] = [];

  get isOpen(): boolean {
    return this.#hasBegun || this.#savepoints.length > 0;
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
    this.#hasBegun = isOpen;
    this.#savepoints = [];
  }

  /** Must be called when a statement has succeeded. */
  run({ sql, first }: Plan): void {
    if (!this.isOpen) this.#hasRead = this.#hasChanged = false;
    else if (!isTransactionControl(first)) this.#hasChanged = true;
    switch (first.kind) {
      case 'begin':
        this.#hasBegun = true;
        break;
      case 'commit':
      case 'rollback':
        this.set(false);
        break;
      case 'savepoint':
        this.#savepoints.push(lastName(sql));
        break;
      case 'release':
      case 'rollbackTo':
        this.#endSavepoint(lastName(sql), first.kind === 'release');
        break;
    }
  }

  #endSavepoint(name: string, isReleased: boolean): void {
    const position = this.#savepoints.lastIndexOf(name);
    if (position !== -1) this.#savepoints.length = isReleased ? position : position + 1;
  }
}

/** Returns the last word or name of a statement without quotes, in lower case. */
function lastName(sql: string): string {
  let name = '';
  for (const { kind, start, end } of tokensOf(sql)) {
    if (kind === 'word') name = sql.slice(start, end);
    else if (kind === 'name' || kind === 'string') name = sql.slice(start + 1, end - 1);
  }
  return name.toLowerCase();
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
  const text = words.join(' ').toUpperCase();
  for (const [verb, pattern] of DEFINITIONS) {
    const prefix = pattern.exec(text)?.[0];
    if (prefix === undefined) continue;
    const [first = '', dot, second = ''] = words.slice(prefix.split(' ').length - 1).map(unquoted);
    if (dot !== '.') return { verb, table: first };
    return first.toLowerCase() === 'temp' ? undefined : { verb, table: second };
  }
  return undefined;
}

/** Returns the value that a `PRAGMA foreign_keys` sets; undefined for other statements. */
export function foreignKeysSetting(sql: string): boolean | undefined {
  const text = firstWords(sql, 6).map(unquoted).join(' ');
  const value = /^PRAGMA (?:\w+ \. )?foreign_keys [=(] (\w+)/i.exec(text)?.[1];
  return value === undefined ? undefined : /^(?:on|yes|true|0*[1-9]\d*)$/i.test(value);
}

function firstWords(sql: string, count: number): string[] {
  const words: string[] = [];
  for (const { start, end } of tokensOf(sql)) if (words.push(sql.slice(start, end)) === count) break;
  return words;
}
