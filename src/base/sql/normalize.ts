/**
 * Reduces a statement to the text for statistics and traces. The text contains no values, and is the same for all
 * executions that differ only in values, comments, the amount of whitespace or the length of a list.
 */

import { tokenAt, type Token } from './tokens.ts';

/** The suffix of a normalized statement that was cut short. */
export const TRUNCATED_SUFFIX = ' [truncated]';
/** Replaces all but the first element of a list. */
export const LIST_ELLIPSIS = ', ...';

const MAX_TEXT_BYTES = 16 * 1024;

/** Tokens that are followed by a value, so that a minus after them is a sign and not a subtraction. */
const BEFORE_VALUE = /^(?:[(,=<>]|[<>=!]=|<>|and|between|then|else)$/i;
/** Only a name can follow these tokens. */
const BEFORE_NAME = /^(?:\.|from|join|into|update|table|as)$/i;
const AFTER_COLUMN_POSITION = /^(?:[,);]|asc|desc|nulls|collate|limit|having|order|window|)$/i;
const ENDS_BY_CLAUSE = /^(?:limit|having|window|select|rows|range|groups)$/i;
const KEYWORD_AFTER_DEFAULT = /^(?:null|true|false|values|current_(?:date|time|timestamp)|on|not|deferrable)$/i;
/** Matches savepoint statements. The name is removed, because drivers generate unique names. */
const SAVEPOINT = /^((?:explain (?:query plan )?)?(?:savepoint|release|rollback(?: transaction)? to))\b.*/is;
/** Matches statements with file names or keys. All arguments are removed, because SQLite accepts these without single quotes. */
const FILE_ARGUMENTS = /^((?:explain (?:query plan )?)?(?:attach|detach|vacuum\b.*?\binto))\b.*/is;
/** Matches definitions that SQLite stores without resolving names, where a double-quoted token can be a string. */
const UNRESOLVED_DEFINITION = /^(?:explain (?:query plan )?)?create (?:temp(?:orary)? )?(?:view|trigger|virtual)\b/i;
/** Matches a pragma's argument. It is always removed, because it can be a value without quotes. */
const PRAGMA_ARGUMENT = /^((?:explain (?:query plan )?)?pragma\b[^=(]*?) ?[=(].*/is;

interface NormalizeOptions {
  /** If false, SQLite reads a double-quoted token as a string when it matches no column. */
  readonly strictNames: boolean;
  /** Whether the source is only the beginning of the statement. */
  readonly isPartial?: boolean;
  readonly isColumn?: ColumnTest | undefined;
}

/** Returns whether a double-quoted token is known to name a column. */
type ColumnTest = (token: string) => boolean;

/** Returns the normalized text up to the first semicolon. It may share memory with `source`. */
export function normalizeStatement(
  source: string,
  { strictNames, isPartial = false, isColumn }: NormalizeOptions,
): string {
  let text = new Normalizer(source, strictNames, isColumn).run(isPartial);
  if (strictNames && UNRESOLVED_DEFINITION.test(text)) text = new Normalizer(source, false).run(isPartial);
  return text.replace(SAVEPOINT, '$1 ?').replace(FILE_ARGUMENTS, '$1 ?').replace(PRAGMA_ARGUMENT, '$1 = ?');
}

class Normalizer {
  readonly #sql: string;
  readonly #strictNames: boolean;
  readonly #isColumn: ColumnTest | undefined;
  #position = 0;
  /** The normalized form of the input up to `#copiedUpTo`. The input from `#copiedUpTo` to `#position` is appended unchanged later. */
  #output = '';
  #copiedUpTo = 0;
  #depth = 0;
  /** The nesting depth of the current ORDER BY or GROUP BY clause; -1 outside one. */
  #byClauseDepth = -1;
  /** The nesting depth of the VALUES clause whose first row is being read; -1 outside one. */
  #valuesDepth = -1;
  #previous: Token | undefined = undefined;
  #beforePrevious: Token | undefined = undefined;

  constructor(sql: string, strictNames: boolean, isColumn?: ColumnTest) {
    this.#isColumn = isColumn;
    this.#sql = sql;
    this.#strictNames = strictNames;
  }

  run(isPartial: boolean): string {
    for (;;) {
      const token = this.#tokenFrom(this.#position);
      if (token === undefined) return this.#end(isPartial);
      const { kind, start, end } = token;
      if (kind === 'semicolon') return this.#end(false);
      const length = this.#output.length + this.#position - this.#copiedUpTo + (kind === 'string' ? 1 : end - start);
      if (length > MAX_TEXT_BYTES) return this.#end(true);
      const gap = start - this.#position;
      if (this.#previous === undefined) this.#copiedUpTo = start;
      else if (gap > 1 || (gap === 1 && this.#sql[start - 1] !== ' ')) this.#replace(this.#position, start, ' ');
      this.#position = end;
      this.#processToken(token);
      this.#beforePrevious = this.#previous;
      this.#previous = token;
    }
  }

  #end(isTruncated: boolean): string {
    return this.#output + this.#sql.slice(this.#copiedUpTo, this.#position) + (isTruncated ? TRUNCATED_SUFFIX : '');
  }

  #replace(start: number, end: number, text: string): void {
    this.#output += this.#sql.slice(this.#copiedUpTo, start) + text;
    this.#copiedUpTo = this.#position = end;
  }

  /** Returns the next token at or after `position`, skipping whitespace and comments. */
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

  #processToken(token: Token): void {
    const { kind, start, end } = token;
    const first = this.#sql[start];
    if (kind === 'word') this.#processWord(token);
    else if (this.#isValue(token)) this.#replace(start, end, '?');
    else if (first === '(') {
      if (!this.#follows(/^in$/i) || !this.#collapseValueList()) this.#depth++;
    } else if (first === ')') {
      if (--this.#depth < this.#byClauseDepth) this.#byClauseDepth = -1;
      if (this.#depth === this.#valuesDepth) this.#collapseRows();
    } else if (first === '-' && end === start + 1 && this.#follows(BEFORE_VALUE)) {
      const number = this.#tokenFrom(end);
      if (number?.kind === 'number') this.#replace(start, number.end, '?');
    }
  }

  #processWord(token: Token): void {
    const length = token.end - token.start;
    const initial = this.#sql.charCodeAt(token.start) | 0x20;
    // Check the length and first letter first, which rules out most words without creating a string.
    if (length === 2 && initial === 0x62 && /^by$/i.test(this.#textOf(token))) this.#byClauseDepth = this.#depth;
    else if (length === 6 && initial === 0x76 && /^values$/i.test(this.#textOf(token))) this.#valuesDepth = this.#depth;
    else if (this.#isBareDefault(token)) this.#replace(token.start, token.end, '?');
    else if (this.#depth === this.#byClauseDepth && ENDS_BY_CLAUSE.test(this.#textOf(token))) this.#byClauseDepth = -1;
  }

  /** Whether `word` is the unquoted value in `DEFAULT word`, which SQLite reads as a string. */
  #isBareDefault(word: Token): boolean {
    const previous = this.#previous;
    if (previous === undefined || previous.end - previous.start !== 7) return false;
    return this.#follows(/^default$/i) && !KEYWORD_AFTER_DEFAULT.test(this.#textOf(word));
  }

  #follows(pattern: RegExp): boolean {
    return pattern.test(this.#textOf(this.#previous));
  }

  #isValue(token: Token): boolean {
    const { kind, start } = token;
    if (kind === 'number') return !this.#isColumnPosition(token);
    if (kind === 'name') return this.#follows(/^default$/i) || (this.#sql[start] === '"' && this.#mayBeString(token));
    return kind === 'string' || kind === 'variable';
  }

  /** Whether a number is a column position, as in `ORDER BY 2`. It is kept, because the plan depends on it. */
  #isColumnPosition(number: Token): boolean {
    if (this.#depth !== this.#byClauseDepth || !/^\d{1,3}$/.test(this.#textOf(number))) return false;
    return this.#follows(/^(?:by|,)$/i) && AFTER_COLUMN_POSITION.test(this.#textOf(this.#tokenFrom(number.end)));
  }

  #mayBeString(token: Token): boolean {
    if (this.#follows(/^,$/) && /^(?:abort|fail|rollback)$/i.test(this.#textOf(this.#beforePrevious))) return true;
    if (this.#strictNames || this.#sql[this.#position] === '.') return false;
    if (this.#isColumn?.(this.#textOf(token)) === true) return false;
    return !this.#follows(BEFORE_NAME) || /^distinct$/i.test(this.#textOf(this.#beforePrevious));
  }

  /** Collapses an IN list that consists only of several values to one placeholder. Returns whether it did. */
  #collapseValueList(): boolean {
    let count = 0;
    for (let token = this.#tokenFrom(this.#position); token !== undefined; token = this.#tokenFrom(token.end)) {
      const { kind, start, end } = token;
      if (kind === 'string' || kind === 'number' || kind === 'variable') count++;
      else if (this.#sql[start] === ')' && count > 1) {
        this.#replace(this.#position, end, `?${LIST_ELLIPSIS})`);
        return true;
      } else if (!',-'.includes(this.#sql[start]!)) return false;
    }
    this.#replace(this.#position, this.#sql.length, `?${LIST_ELLIPSIS}`);
    return true;
  }

  /** Removes the rows after the first one of a VALUES clause. */
  #collapseRows(): void {
    this.#valuesDepth = -1;
    let end = this.#position;
    let depth = 0;
    for (let token = this.#tokenFrom(end); token !== undefined; token = this.#tokenFrom(end)) {
      const character = this.#sql[token.start];
      if (character === '(') depth++;
      else if (depth === 0 && character !== ',') break;
      else if (character === ')') depth--;
      end = token.end;
    }
    if (end > this.#position) this.#replace(this.#position, end, LIST_ELLIPSIS);
  }
}
