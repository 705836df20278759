/** Finds the parameters in a SQL string. SQLite can report them only for a statement that compiles. */

import { tokensOf } from '../../base/sql/tokens.ts';
import type { RawValue } from './connection.ts';

/** Parameter names, including their prefixes, in index order. Undefined for `?`. */
type ParameterNames = readonly (string | undefined)[];

export function parametersOf(sql: string): ParameterNames {
  const names: (string | undefined)[] = [];
  for (const { kind, start, end } of tokensOf(sql)) {
    if (kind !== 'variable') continue;
    const token = sql.slice(start, end);
    if (token === '?') names.push(undefined);
    else if (token.startsWith('?')) names[Math.min(Number(token.slice(1)), MAX_PARAMETERS) - 1] ??= token;
    else if (!names.includes(token)) names.push(token);
  }
  return Array.from(names);
}

/** SQLite's highest parameter number. A statement with a higher one is rejected when it runs. */
const MAX_PARAMETERS = 32_766;

/** Returns the statement with a literal in place of each parameter. */
export function expandParameters(
  sql: string,
  names: ParameterNames,
  values: readonly RawValue[],
  literal: (value: RawValue) => string,
): string {
  if (values.length === 0) return sql;
  let expanded = '';
  let position = 0;
  let last = 0;
  for (const { kind, start, end } of tokensOf(sql)) {
    if (kind !== 'variable') continue;
    const token = sql.slice(start, end);
    const index = token === '?' ? last + 1 : names.indexOf(token) + 1 || Number(token.slice(1));
    last = Math.max(last, index);
    expanded += sql.slice(position, start) + literal(values[index - 1] ?? null);
    position = end;
  }
  return expanded + sql.slice(position);
}
