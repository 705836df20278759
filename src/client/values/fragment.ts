/**
 * SQL with parameters, built by a tagged template. Values are always bound and never interpolated. Only fragments
 * become SQL text: another template, a quoted identifier, or `raw`.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import type { Parameter } from '../types.ts';
import { copyParameter } from './parameters.ts';
import { enableCrossBundleInstanceof } from './real.ts';

/** A value or a SQL fragment that can appear in `${}`. */
export type TemplateValue = Parameter | Fragment;

/** An immutable SQL fragment with its parameters. It can be reused in any number of templates. */
export class Fragment {
  readonly sql: string;
  readonly parameters: readonly Parameter[];

  constructor(sql: string, parameters: readonly Parameter[]);
  /** Takes parameters that are already copies. @internal */
  constructor(sql: string, parameters: readonly Parameter[], areCopies: true);
  constructor(sql: string, parameters: readonly Parameter[], areCopies = false) {
    this.sql = sql;
    this.parameters = areCopies ? parameters : parameters.map(copyParameter);
  }

  /** Called when the fragment becomes part of another statement or of a batch. @internal */
  onEmbedded?(): void;
}
enableCrossBundleInstanceof(Fragment, 'Fragment');

export interface SqlHelpers {
  /** Quotes a table or column name. Several parts form a qualified name: `identifier('main', 'user')`. */
  identifier(...parts: readonly string[]): Fragment;
  /** Builds a comma-separated list, as in `IN (${list(ids)})`. Nested arrays get parentheses, as in `VALUES ${list(rows)}`. */
  list(values: readonly (TemplateValue | readonly TemplateValue[])[]): Fragment;
  /** Joins fragments with a separator (default `, `): `join(conditions, ' AND ')`. */
  join(fragments: readonly Fragment[], separator?: string): Fragment;
  /** Inserts a string as SQL without escaping. Never pass untrusted input. */
  raw(sql: string): Fragment;
}

/** Builds a fragment without running it: `` sql`age > ${18}` ``. */
export interface SqlBuilder extends SqlHelpers {
  (strings: TemplateStringsArray, ...values: readonly TemplateValue[]): Fragment;
}

/** Builds a fragment from the parts of a tagged template. Throws DqliteError USAGE if a value is an array. */
export function buildFragment(strings: readonly string[], values: readonly TemplateValue[]): Fragment {
  let sql = strings[0]!;
  const parameters: Parameter[] = [];
  for (let i = 0; i < values.length; i++) sql += placeholderFor(values[i]!, parameters, i) + strings[i + 1]!;
  return new Fragment(sql, parameters, true);
}

/** Returns the SQL for one value, and appends its parameters to `parameters`. */
function placeholderFor(value: TemplateValue, parameters: Parameter[], position: number): string {
  if (value instanceof Fragment) {
    value.onEmbedded?.();
    for (const parameter of value.parameters) parameters.push(parameter);
    return value.sql;
  }
  if (Array.isArray(value)) {
    throw new DqliteError('USAGE', `value ${position + 1} of the template is an array`, {
      hint: 'use ${sql.list(values)} for a comma-separated list of values, or Float32Array.from(values) for a vector',
    });
  }
  parameters.push(copyParameter(value));
  return '?';
}

function quoteIdentifier(name: string): string {
  if (name === '' || name.includes('\0')) {
    throw new DqliteError('USAGE', `${JSON.stringify(name)} is not a valid SQL identifier`);
  }
  // Avoid double quotes: C dqlite treats a double-quoted name as a string if no such column exists.
  return `\`${name.replaceAll('`', '``')}\``;
}

const helpers: SqlHelpers = {
  identifier: (...parts) => new Fragment(parts.map(quoteIdentifier).join('.'), []),
  list(values) {
    const parameters: Parameter[] = [];
    const texts = values.map((value, i) =>
      Array.isArray(value)
        ? `(${value.map(inner => placeholderFor(inner, parameters, i)).join(', ')})`
        : placeholderFor(value as TemplateValue, parameters, i),
    );
    return new Fragment(texts.join(', '), parameters, true);
  },
  join(fragments, separator = ', ') {
    for (const fragment of fragments) fragment.onEmbedded?.();
    const sql = fragments.map(fragment => fragment.sql).join(separator);
    return new Fragment(
      sql,
      fragments.flatMap(fragment => fragment.parameters),
      true,
    );
  },
  raw: sql => new Fragment(sql, []),
};

export function withHelpers<Tag extends object>(tag: Tag): Tag & SqlHelpers {
  return Object.assign(tag, helpers);
}

export const sql: SqlBuilder = withHelpers((strings: TemplateStringsArray, ...values: readonly TemplateValue[]) =>
  buildFragment(strings, values),
);
