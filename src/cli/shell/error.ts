/** Locates an error in a statement and underlines it. */

import { onOneLine } from '../../base/lib/terminal-text.ts';
import { tokensOf } from '../../base/sql/tokens.ts';
import { foldCase, unquote } from '../../base/sql/quote.ts';
import { displayWidth } from './width.ts';

export interface SqlSpan {
  readonly start: number;
  readonly end: number;
}

/** Error messages that quote a name from the statement. The name may be qualified. */
const NAME_ERROR_PATTERNS = [
  /^no such (?:table|column|function|index|view|trigger|module|collation sequence|savepoint): (.+)$/s,
  /^ambiguous column name: (.+)$/s,
  /^(?:table|index|view|trigger) (.+) already exists$/s,
  /^there is already (?:a table|an index) named (.+)$/s,
  /^table .+ has no column named (.+)$/s,
  /^duplicate column name: (.+)$/s,
  /^wrong number of arguments to function (.+)\(\)$/s,
  /^misuse of (?:aggregate|window function)(?: function)?:? (.+?)\(\)$/s,
  /^unrecognized token: "(.+)"$/s,
];

const SYNTAX_ERROR = /^near "(.*)": syntax error$/s;

const normalizeName = (text: string): string => foldCase(unquote(text));

/** Returns all occurrences of `name`, which may be qualified with dots. */
function findOccurrences(sql: string, name: string): SqlSpan[] {
  const tokens = [...tokensOf(sql)];
  const normalized = normalizeName(name);
  const spans: SqlSpan[] = [];
  for (const [position, { start, end }] of tokens.entries()) {
    const text = sql.slice(start, end);
    if (normalizeName(text) === normalized) spans.push({ start, end });
    else if (normalized.includes('.')) {
      const chain = tokens.slice(position, position + normalized.split('.').length * 2 - 1);
      const last = chain.at(-1)!;
      if (chain.map(token => normalizeName(sql.slice(token.start, token.end))).join('') === normalized) {
        spans.push({ start, end: last.end });
      }
    }
  }
  return spans;
}

/**
 * Returns the span of `sql` that an error message refers to, if any. If the token of a syntax error occurs several times,
 * `check` compiles the statement up to each occurrence, and the first that produces the same message is chosen.
 */
export async function errorSpan(
  sql: string,
  message: string,
  check: (sql: string) => Promise<string | undefined>,
): Promise<SqlSpan | undefined> {
  if (message === 'incomplete input') return { start: sql.length, end: sql.length };
  const near = SYNTAX_ERROR.exec(message)?.[1];
  if (near !== undefined) {
    // The message quotes the token exactly as it appears in the statement.
    const spans = findOccurrences(sql, near).filter(({ start, end }) => sql.slice(start, end) === near);
    if (spans.length <= 1) return spans[0];
    for (const span of spans) {
      if ((await check(sql.slice(0, span.end))) === message) return span;
    }
    return undefined;
  }
  for (const pattern of NAME_ERROR_PATTERNS) {
    const name = pattern.exec(message)?.[1];
    if (name === undefined) continue;
    const exact = sql.indexOf(name);
    const [first] = findOccurrences(sql, name);
    return (
      first ?? (exact === -1 || message.startsWith('no such') ? undefined : { start: exact, end: exact + name.length })
    );
  }
  return undefined;
}

/** Hints for common errors in scripts that other programs generated. */
const HINTS: readonly (readonly [message: RegExp, hint: string])[] = [
  [
    /^table sqlite_(?:master|schema) may not be modified$/,
    'this dump contains a full-text or R-Tree table that only sqlite3 can load. Convert the dump to a database file and import the file: ' +
      'sqlite3 new.db < dump.sql, then dqlite-node import -s SERVER DATABASE new.db',
  ],
  [
    /should this be a string literal in single-quotes\?$/,
    'use single quotes for strings, or pass --double-quoted-strings for an old dump',
  ],
  // Curly quotes, as pasted from web pages and word processors.
  [/[\u2018-\u201f]/, `use straight quotes: 'text' and "name"`],
  [
    /[\u00a0\u2007\u202f]/,
    'the SQL contains a non-breaking space, perhaps copied from a web page: replace it with a normal space',
  ],
];

export function hintFor(message: string): string | undefined {
  return HINTS.find(([pattern]) => pattern.test(message))?.[1];
}

/** The number of characters to show before and after the error position. */
const CONTEXT_BEFORE = 50;
const CONTEXT_AFTER = 25;

/** Returns the line that contains the error, followed by a line that underlines it. */
export function underlineSpan(sql: string, { start, end }: SqlSpan): string {
  const lineStart = sql.lastIndexOf('\n', start - 1) + 1;
  const lineEnd = sql.indexOf('\n', start) === -1 ? sql.length : sql.indexOf('\n', start);
  const from = start - lineStart > CONTEXT_BEFORE ? start - CONTEXT_BEFORE : lineStart;
  const to = Math.min(lineEnd, Math.max(start + CONTEXT_AFTER, Math.min(end, start + CONTEXT_BEFORE)));
  const before = `${from > lineStart ? '...' : ''}${onOneLine(sql.slice(from, start))}`;
  const at = onOneLine(sql.slice(start, Math.min(end, to)));
  const after = `${onOneLine(sql.slice(Math.min(end, to), to))}${to < lineEnd ? '...' : ''}`;
  const lineNumber = sql.slice(0, lineStart).split('\n').length;
  const label = sql.includes('\n') ? `line ${lineNumber}: ` : '';
  const indent = ' '.repeat(label.length + displayWidth(before));
  return `  ${label}${before}${at}${after}\n  ${indent}${'^'.repeat(Math.max(1, displayWidth(at)))}`;
}

/** An error from an earlier statement of a script. It is reported late because its foreign key check was deferred. */
export class EarlierStatementError extends Error {
  override readonly name = 'EarlierFailure';
  readonly where: string;

  constructor(cause: Error, where: string) {
    super(cause.message, { cause });
    this.where = where;
  }
}
