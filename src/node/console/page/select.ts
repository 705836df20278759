/** Builds the query for one page of the table browser. */

import { quoteName } from '../../../base/sql/quote.ts';
import type { JsonValue } from './responses.ts';

export const PAGE_ROWS = 50;
/** Longer text is shortened in a table. */
export const MAX_LENGTH = 1000;

/** The table browser fetches only the size of a BLOB. */
export type ShownValue = JsonValue | { readonly bytes: number };

export interface Filter {
  readonly column: string;
  readonly operator: string;
  readonly value: string;
}

export interface PageSelection {
  readonly filters: readonly Filter[];
  readonly sort: { readonly column: string; readonly isDescending: boolean } | undefined;
  readonly offset: number;
}

export interface TableShape {
  readonly columns: readonly { readonly column: string; readonly declared: string }[];
  /** The columns that identify a row, in storage order. A view has none. */
  readonly key: readonly string[];
}

export interface Query {
  readonly sql: string;
  readonly args: readonly unknown[];
}

export interface ShownRow {
  readonly values: readonly ShownValue[];
  readonly key: string | undefined;
}

/** Maps the label of each filter operator to the SQL that follows the column name. */
export const OPERATORS: Readonly<Record<string, string>> = {
  '=': '= ?',
  '≠': 'IS NOT ?',
  '<': '< ?',
  '≤': '<= ?',
  '>': '> ?',
  '≥': '>= ?',
  contains: "LIKE ? ESCAPE '!'",
  'is NULL': 'IS NULL',
  'is not NULL': 'IS NOT NULL',
};

export const needsValue = (operator: string): boolean => OPERATORS[operator]!.includes('?');

const columnSql = (name: string): string => `t.${quoteName(name)}`;

/** Returns SQL that keeps a value small: text is truncated, and a BLOB is replaced by a BLOB that holds its length. */
const truncateSql = (value: string): string =>
  `CASE typeof(${value}) WHEN 'text' THEN substr(${value}, 1, ${MAX_LENGTH + 1})` +
  ` WHEN 'blob' THEN CAST(length(${value}) AS BLOB) ELSE ${value} END`;

function filterArgument({ column, operator, value }: Filter, { columns }: TableShape): unknown {
  if (operator === 'contains') return `%${value.replaceAll(/[!%_]/g, '!$&')}%`;
  // SQLite converts a text argument to a number only for numeric columns, so convert it here for untyped ones.
  const declared = columns.find(other => other.column === column)?.declared ?? '';
  if (!/^(?:|any|blob)$/i.test(declared)) return value;
  if (/^-?\d{1,18}$/.test(value)) return { integer: value };
  return /^-?\d*\.\d+$/.test(value) ? { real: Number(value) } : value;
}

/**
 * Returns the request for one page. It fetches one extra row to detect a next page, because counting would scan the whole table.
 * The key columns break ties, in the same direction as the sort column so that an index can provide the order.
 */
export function pageQuery(name: string, table: TableShape, { filters, sort, offset }: PageSelection): Query {
  const values = [...table.columns.map(({ column }) => column), ...table.key].map(columnSql).map(truncateSql);
  const conditions = filters.map(({ column, operator }) => `${columnSql(column)} ${OPERATORS[operator]}`);
  const order = [...(sort === undefined ? [] : [sort.column]), ...table.key].map(
    column => `${columnSql(column)}${sort?.isDescending ? ' DESC' : ''}`,
  );
  const clauses = [
    `SELECT ${values.join(', ')} FROM ${quoteName(name)} AS t`,
    conditions.length > 0 && `WHERE ${conditions.join(' AND ')}`,
    order.length > 0 && `ORDER BY ${order.join(', ')}`,
    `LIMIT ${PAGE_ROWS + 1} OFFSET ${offset}`,
  ];
  const args = filters.filter(({ operator }) => needsValue(operator)).map(filter => filterArgument(filter, table));
  return { sql: clauses.filter(Boolean).join(' '), args };
}

/** Splits a result row of `pageQuery` into its values and its key. Rows of views have no key. */
export function parseRow(row: readonly JsonValue[], { columns, key }: TableShape): ShownRow {
  const values = row.map(value =>
    typeof value === 'object' && value !== null && 'base64' in value ? { bytes: Number(atob(value.base64)) } : value,
  );
  return {
    values: values.slice(0, columns.length),
    key: key.length === 0 ? undefined : JSON.stringify(values.slice(columns.length)),
  };
}
