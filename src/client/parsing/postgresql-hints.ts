/** Hints for PostgreSQL syntax that SQLite has rejected. */

import { wordsOf } from '../../base/sql/words.ts';

export const CAST_HINT = 'SQLite has no :: operator: write CAST(x AS INTEGER) instead of x::integer';
const ILIKE_HINT =
  'SQLite has no ILIKE: use LIKE, which ignores the case of ASCII letters only, or casefold(x) LIKE casefold(y)';
const NOW_HINT = 'SQLite has no now(): use CURRENT_TIMESTAMP for text in UTC, or unixepoch() for seconds';

/** Returns `CAST_HINT` if the SQL has `::` outside of strings, quoted names and comments. */
export function castHint(sql: string): string | undefined {
  if (!sql.includes('::')) return undefined;
  const hasCast = wordsOf(sql).some(({ keyword, start }) => keyword.includes('::') || sql.startsWith('::', start));
  return hasCast ? CAST_HINT : undefined;
}

/** `message` is SQLite's error for the SQL. */
export function postgresqlHint(message: string, sql: string): string | undefined {
  if (/(?:no such|unknown) function: now\b/i.test(message)) return NOW_HINT;
  if (message.startsWith('unrecognized token: ":')) return castHint(sql);
  const near = /^near "([^]*)": syntax error/.exec(message)?.[1];
  if (near === undefined || !/ilike|now/i.test(sql)) return undefined;
  const words = wordsOf(sql);
  for (const [i, { keyword, text }] of words.entries()) {
    const next = words[i + 1]?.text;
    // In a result column, SQLite reads ILIKE as an alias and fails at the next token.
    if (keyword === 'ilike' && (text === near || next === near)) return ILIKE_HINT;
    if (keyword === 'now' && next === '(' && near === '(') return NOW_HINT;
  }
  return undefined;
}
