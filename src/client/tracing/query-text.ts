/** Removes the values from the SQL of a trace, by the rules of statement statistics. */

import { normalizeStatement, TRUNCATED_SUFFIX } from '../../base/sql/normalize.ts';
import { tokensOf } from '../../base/sql/tokens.ts';

/**
 * Returns a script with each statement normalized. Only the server knows whether a double-quoted token is a name. It counts as
 * one if the client has `strictNames`, and the statement passes values as parameters.
 */
export function withoutLiterals(sql: string, strictNames: boolean): string {
  const end = reliableEnd(sql);
  const statements: string[] = [];
  let [from, hasParameters] = [0, false];
  const addStatement = (to: number): void => {
    const source = sql.slice(from, to);
    const text = normalizeStatement(source, { strictNames: strictNames && hasParameters });
    const before = source.slice(0, source.length - source.trimStart().length);
    statements.push(text === '' ? '' : before + text + source.slice(source.trimEnd().length));
    [from, hasParameters] = [to + 1, false];
  };
  for (const { kind, start } of tokensOf(sql.slice(0, end))) {
    if (kind === 'semicolon') addStatement(start);
    else if (kind === 'variable') hasParameters = true;
  }
  addStatement(end);
  return statements.join(';') + (end < sql.length ? `?${TRUNCATED_SUFFIX}` : '');
}

/** A stray quote, as in `'O'Brien'`, makes values look like SQL. If there is one, returns the offset of the first quote. */
function reliableEnd(sql: string): number {
  let firstQuote: number | undefined;
  for (const { kind, start, end, missingDelimiter } of tokensOf(sql)) {
    if (kind !== 'string' && kind !== 'name') continue;
    firstQuote ??= start;
    if (missingDelimiter !== undefined || /[\p{L}\d]/u.test(sql.charAt(end))) return firstQuote;
  }
  return sql.length;
}
