/**
 * Reduces a statement to the text under which it is counted. The text contains no values, and is the same for all
 * executions that differ only in values, comments, the amount of whitespace or the length of a list.
 */

import { tokenAt, type Token } from '../../lib/sql/tokens.ts';
import { bytesKey, skipBlank, type SqlText } from '../text/sql-text.ts';

/** Ends a text that is incomplete. */
export const TRUNCATED = ' [truncated]';
/** Replaces all but the first element of a list. */
export const MORE = ', ...';

/** Only this much of a statement is read, so that a large INSERT does not block the thread. */
const MAX_READ_BYTES = 64 * 1024;
const MAX_TEXT_BYTES = 16 * 1024;

/** A value can follow these tokens, so a sign after them is not an operator. */
const BEFORE_VALUE = /^(?:[(,=<>]|[<>=!]=|<>|and|between|then|else)$/i;
/** Only a name can follow these tokens. */
const BEFORE_NAME = /^(?:\.|from|join|into|update|table|as)$/i;
const AFTER_POSITION = /^(?:[,);]|asc|desc|nulls|collate|limit|having|order|window|)$/i;
const ENDS_ORDERING = /^(?:limit|having|window|select|rows|range|groups)$/i;
/** Drivers generate savepoint names. */
const SAVEPOINT = /^(savepoint|release|rollback(?: transaction)? to)\b.*/is;
/** A pragma's argument can be a value without quotes. */
const PRAGMA_ARGUMENT = /^((?:explain (?:query plan )?)?pragma\b[^=(]*?) ?[=(].*/is;

/**
 * Returns the normalized statement at `offset` as a byte string. It may share memory with the original text.
 *
 * In a statement that did not compile, a missing quote can make a value look like SQL. Unless `isValid`, the text
 * therefore ends before its first quote.
 */
export function normalize(
  { sql, strictNames }: Pick<SqlText, 'sql' | 'strictNames'>,
  offset: number,
  end: number,
  isValid: boolean,
): string {
  const start = skipBlank(sql, offset, true);
  const readEnd = Math.min(end, start + MAX_READ_BYTES);
  const text = new Normalizer(bytesKey(sql.subarray(start, readEnd)), strictNames).run(isValid, readEnd < end);
  return text.replace(SAVEPOINT, '$1 ?').replace(PRAGMA_ARGUMENT, '$1 = ?');
}

class Normalizer {
  readonly #sql: string;
  /** If false, SQLite reads a double-quoted token as a string when it matches no column. */
  readonly #strictNames: boolean;
  #position = 0;
  #output = '';
  #depth = 0;
  /** The nesting depth of the current ORDER BY or GROUP BY clause; -1 outside one. */
  #orderingDepth = -1;
  /** The nesting depth of the VALUES clause whose first row is being read; -1 outside one. */
  #valuesDepth = -1;
  #previous = '';
  #beforePrevious = '';

  constructor(sql: string, strictNames: boolean) {
    this.#sql = sql;
    this.#strictNames = strictNames;
  }

  run(isValid: boolean, isPartial: boolean): string {
    for (;;) {
      const token = this.#tokenFrom(this.#position);
      if (token === undefined) return isPartial ? this.#output + TRUNCATED : this.#output;
      if (token.kind === 'semicolon') return this.#output;
      const isUnsafe = !isValid && (token.kind === 'string' || token.kind === 'name');
      const isTooLong = this.#output.length + (token.kind === 'string' ? 1 : token.end - token.start) > MAX_TEXT_BYTES;
      if (isUnsafe || isTooLong) return this.#output + TRUNCATED;
      if (token.start > this.#position) this.#output += ' ';
      this.#position = token.end;
      const text = this.#replacement(token);
      this.#output += text;
      this.#trackClause(token, text);
      this.#beforePrevious = this.#previous;
      this.#previous = text;
    }
  }

  /** Skips whitespace and comments. */
  #tokenFrom(position: number): Token | undefined {
    const sql = this.#sql;
    for (let at = position; at < sql.length;) {
      if (sql.charCodeAt(at) === 0x20) {
        at++;
        continue;
      }
      const token = tokenAt(sql, at);
      if (token.kind !== 'space' && token.kind !== 'comment') return token;
      at = token.end;
    }
    return undefined;
  }

  #textOf(token: Token | undefined): string {
    return token === undefined ? '' : this.#sql.slice(token.start, token.end);
  }

  #replacement(token: Token): string {
    if (token.kind === 'string' || token.kind === 'variable') return '?';
    const text = this.#textOf(token);
    if (token.kind === 'number') return this.#isColumnPosition(text) ? text : '?';
    if (token.kind === 'name') return text.startsWith('"') && this.#mayBeString() ? '?' : text;
    if (text === '(' && /^in$/i.test(this.#previous)) return this.#valueList() ?? text;
    if (text !== '-' || !BEFORE_VALUE.test(this.#previous)) return text;
    const number = this.#tokenFrom(token.end);
    if (number?.kind !== 'number') return text;
    this.#position = number.end;
    return '?';
  }

  /** The 2 in `ORDER BY 2` is not a value, and the plan depends on it. */
  #isColumnPosition(number: string): boolean {
    if (this.#depth !== this.#orderingDepth || !/^\d{1,3}$/.test(number)) return false;
    return /^(?:by|,)$/i.test(this.#previous) && AFTER_POSITION.test(this.#textOf(this.#tokenFrom(this.#position)));
  }

  #mayBeString(): boolean {
    if (/^default$/i.test(this.#previous)) return true;
    if (this.#strictNames || this.#sql[this.#position] === '.') return false;
    return !BEFORE_NAME.test(this.#previous) || /^(?:distinct|vacuum)$/i.test(this.#beforePrevious);
  }

  /** Consumes the rest of an IN list that has several values and nothing else. */
  #valueList(): string | undefined {
    let count = 0;
    for (let token = this.#tokenFrom(this.#position); token !== undefined; token = this.#tokenFrom(token.end)) {
      const { kind, start, end } = token;
      if (kind === 'string' || kind === 'number' || kind === 'variable') count++;
      else if (this.#sql[start] === ')' && count > 1) {
        this.#position = end;
        return `(?${MORE})`;
      } else if (!',-'.includes(this.#sql[start]!)) return undefined;
    }
    this.#position = this.#sql.length;
    return `(?${MORE}`;
  }

  #trackClause({ kind }: Token, text: string): void {
    if (text === '(') {
      this.#depth++;
    } else if (text === ')') {
      if (--this.#depth < this.#orderingDepth) this.#orderingDepth = -1;
      if (this.#depth === this.#valuesDepth) this.#skipRows();
    } else if (kind === 'word') {
      if (text.length === 2 && /^by$/i.test(text)) this.#orderingDepth = this.#depth;
      else if (text.length === 6 && /^values$/i.test(text)) this.#valuesDepth = this.#depth;
      else if (this.#depth === this.#orderingDepth && ENDS_ORDERING.test(text)) this.#orderingDepth = -1;
    }
  }

  /** Consumes the rows after the first one of a VALUES clause. */
  #skipRows(): void {
    this.#valuesDepth = -1;
    let token = this.#tokenFrom(this.#position);
    if (this.#textOf(token) !== ',') return;
    this.#output += MORE;
    for (let depth = 0; token !== undefined; token = this.#tokenFrom(token.end)) {
      const character = this.#sql[token.start];
      if (character === '(') depth++;
      else if (depth === 0 && character !== ',') return;
      else if (character === ')') depth--;
      this.#position = token.end;
    }
  }
}
