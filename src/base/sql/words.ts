/**
 * Splits SQL into statements and words, normalized the way SQLite compares them. Use this to inspect a statement instead of
 * matching its text, which comments, quotes and letter case can disguise.
 */

import { foldCase, unquote } from './quote.ts';
import { nextScanState, type ScanState } from './statements.ts';
import { tokensOf, type Token } from './tokens.ts';

/** A token that is neither a space nor a comment. */
export interface Word extends Pick<Token, 'kind' | 'start' | 'end'> {
  /** The token as written in the SQL. */
  readonly text: string;
  /** The text, unquoted and case-folded. Strings are unquoted too, because SQLite accepts a string where it expects a name. */
  readonly name: string;
  /** Equals `name` if the token is unquoted, and is otherwise empty. Compare this with keywords and punctuation. */
  readonly keyword: string;
}

export function wordOf(sql: string, { kind, start, end }: Token): Word {
  const text = sql.slice(start, end);
  const isQuoted = kind === 'name' || kind === 'string';
  const name = foldCase(isQuoted ? unquote(text) : text);
  return { kind, start, end, text, name, keyword: isQuoted ? '' : name };
}

export function wordsOf(sql: string): Word[] {
  return Array.from(tokensOf(sql), token => wordOf(sql, token));
}

/** Returns up to `count` words of the first statement, without reading the rest of the SQL. */
export function firstWords(sql: string, count: number): Word[] {
  const words: Word[] = [];
  for (const token of tokensOf(sql)) {
    if (token.kind !== 'semicolon') words.push(wordOf(sql, token));
    else if (words.length > 0) break;
    if (words.length === count) break;
  }
  return words;
}

/**
 * Yields each statement with its semicolon, and with the comments and empty statements before it. The statements
 * correspond to those of `scanSql`. `start` is the offset of `text` in the SQL.
 */
export function* splitStatements(sql: string): Generator<{ readonly text: string; readonly start: number }> {
  let start = 0;
  let state: ScanState = 'none';
  for (const token of tokensOf(sql)) {
    const next = nextScanState(state, sql, token);
    state = next === 'end' ? 'none' : next;
    if (next !== 'end') continue;
    yield { text: sql.slice(start, token.end), start };
    start = token.end;
  }
  if (state !== 'none') yield { text: sql.slice(start), start };
}

/** Returns the words of a single statement, without the semicolons around it. */
export function statementWords(statement: string): Word[] {
  const words = wordsOf(statement);
  const isContent = ({ kind }: Word): boolean => kind !== 'semicolon';
  return words.slice(words.findIndex(isContent), words.findLastIndex(isContent) + 1);
}

/** Returns the keyword after BEGIN that selects the locking mode, or an empty string if there is none. */
export function beginMode(statement: string): string {
  const mode = firstWords(statement, 2)[1]?.keyword ?? '';
  return mode === 'transaction' ? '' : mode;
}

const COUNTER_FUNCTIONS: ReadonlySet<string> = new Set(['last_insert_rowid', 'changes', 'total_changes']);

/** Returns the name of the first called function whose result depends on the connection's earlier writes, such as `changes`. */
export function findCounterFunction(sql: string): string | undefined {
  if (!/changes|last_insert_rowid/i.test(sql)) return undefined;
  const words = wordsOf(sql);
  const isCall = (i: number): boolean => words[i + 1]?.keyword === '(' && words[i + 2]?.keyword === ')';
  return words.find(({ name }, i) => COUNTER_FUNCTIONS.has(name) && isCall(i))?.name;
}
