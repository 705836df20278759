/**
 * SQL with parameters, built by a tagged template. Values are always bound and never interpolated. Only fragments
 * become SQL text: another template, a quoted identifier, or `raw`.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { NumberedParameters } from './numbered-parameters.ts';
import type { Parameter } from '../types.ts';
import { copyParameter } from '../values/parameters.ts';
import { enableCrossBundleInstanceof } from '../real.ts';

/** A value or a SQL fragment that can appear in `${}`. */
export type TemplateValue = Parameter | Fragment;

/** An immutable SQL fragment with its parameters. It can be reused in any number of templates. */
export class Fragment {
  readonly sql: string;
  /** The values in the order in which `query` and `exec` take them with `sql`. */
  readonly parameters: readonly Parameter[];
  /** The values in the order of SQLite's parameter indexes, if `$n` make that differ. It is not enumerable. @internal */
  declare readonly byIndex?: readonly Parameter[];

  constructor(sql: string, parameters: readonly Parameter[]);
  /** Takes parameters that are already copies. @internal */
  constructor(sql: string, parameters: readonly Parameter[], byIndex: readonly Parameter[]);
  constructor(sql: string, parameters: readonly Parameter[], byIndex?: readonly Parameter[]) {
    this.sql = sql;
    this.parameters = byIndex === undefined ? parameters.map(copyParameter) : parameters;
    if (byIndex !== undefined && byIndex !== parameters) Object.defineProperty(this, 'byIndex', { value: byIndex });
  }

  /** Called when the fragment becomes part of another statement or of a batch. @internal */
  onEmbedded?(): void;
}
enableCrossBundleInstanceof(Fragment, 'Fragment');

export const valuesByIndex = (fragment: Fragment): readonly Parameter[] => fragment.byIndex ?? fragment.parameters;

const isReordered = (part: unknown): boolean =>
  Array.isArray(part) ? part.some(isReordered) : part instanceof Fragment && part.byIndex !== undefined;

/** Returns the fragment that was assembled from `parts`. `values` are copies, in index order. */
function assembled(sql: string, values: readonly Parameter[], parts: readonly unknown[]): Fragment {
  const byNumber = isReordered(parts) ? NumberedParameters.ofSql(sql)?.byNumber(values) : undefined;
  return new Fragment(sql, byNumber ?? values, values);
}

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
  return assembled(sql, parameters, values);
}

/** Returns the SQL for one value, and appends its parameters to `parameters`. */
function placeholderFor(value: TemplateValue, parameters: Parameter[], position: number): string {
  if (value instanceof Fragment) {
    value.onEmbedded?.();
    for (const parameter of valuesByIndex(value)) parameters.push(parameter);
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
    return assembled(texts.join(', '), parameters, values);
  },
  join(fragments, separator = ', ') {
    for (const fragment of fragments) fragment.onEmbedded?.();
    const sql = fragments.map(fragment => fragment.sql).join(separator);
    return assembled(sql, fragments.flatMap(valuesByIndex), fragments);
  },
  raw: sql => new Fragment(sql, []),
};

export function withHelpers<Tag extends object>(tag: Tag): Tag & SqlHelpers {
  return Object.assign(tag, helpers);
}

export const sql: SqlBuilder = withHelpers((strings: TemplateStringsArray, ...values: readonly TemplateValue[]) =>
  buildFragment(strings, values),
);
