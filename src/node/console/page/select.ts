/** Builds the query for one page of the table browser. */

import { quoteName } from '../../../base/sql/quote.ts';
import { decodeBase64, MAX_BLOB_BYTES, MAX_LENGTH, type ShownValue, type CellValue } from './value.ts';

export const PAGE_ROWS = 50;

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

export interface TableQuery {
  readonly sql: string;
  readonly args: readonly unknown[];
}

export interface ShownRow {
  readonly values: readonly ShownValue[];
  /** Empty for a row of a view. */
  readonly key: readonly CellValue[];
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

/** Returns SQL that keeps a value small. It replaces each BLOB and each long text with a BLOB that holds a JSON summary. */
const summarySql = (value: string): string => `CASE
  WHEN typeof(${value}) = 'blob' THEN CAST(iif(length(${value}) > ${MAX_BLOB_BYTES},
    json_object('bytes', length(${value})), json_object('hex', hex(${value}))) AS BLOB)
  WHEN octet_length(${value}) > ${4 * MAX_LENGTH} THEN CAST(json_object('start', substr(${value}, 1, ${MAX_LENGTH})) AS BLOB)
  ELSE ${value} END`;

function parseSummary(value: CellValue): ShownValue {
  if (typeof value !== 'object' || value === null || !('base64' in value)) return value;
  const summary = JSON.parse(new TextDecoder().decode(decodeBase64(value.base64))) as
    | { bytes: number }
    | { start: string }
    | { hex: string };
  if (!('hex' in summary)) return summary;
  return { base64: btoa(summary.hex.replaceAll(/../g, byte => String.fromCharCode(parseInt(byte, 16)))) };
}

/** Returns the SQL literal for a text that shows a value of another type, if SQLite would not convert the text itself. */
function literalOf(text: string, declared: string): string | undefined {
  if (/^x'(?:[\da-f]{2})*'$/i.test(text)) return text;
  if (/^-?Inf$/.test(text)) return text.replace('Inf', '9e999');
  const isUntyped = /^(?:|any|blob)$/i.test(declared);
  return isUntyped && /^-?(?:\d*\.)?\d+(?:e[+-]?\d+)?$/i.test(text) ? text : undefined;
}

function filterCondition({ column, operator, value }: Filter, { columns }: TableShape): TableQuery {
  const [name, comparison] = [columnSql(column), OPERATORS[operator]!];
  if (!needsValue(operator)) return { sql: `${name} ${comparison}`, args: [] };
  if (operator === 'contains')
    return { sql: `${name} ${comparison}`, args: [`%${value.replaceAll(/[!%_]/g, '!$&')}%`] };
  const literal = literalOf(value, columns.find(other => other.column === column)?.declared ?? '');
  if (literal === undefined) return { sql: `${name} ${comparison}`, args: [value] };
  // The text '1' and the number 1 look the same on the page, so an equality covers both.
  if (operator === '=') return { sql: `${name} IN (?, ${literal})`, args: [value] };
  if (operator === '≠') return { sql: `${name} IS NOT ? AND ${name} IS NOT ${literal}`, args: [value] };
  // SQLite sorts all text after all numbers, so each value is compared with an operand of its own type.
  const others = `${name} ${comparison.replace('?', literal)}`;
  return { sql: `CASE typeof(${name}) WHEN 'text' THEN ${name} ${comparison} ELSE ${others} END`, args: [value] };
}

/** The key columns break ties, in the same direction as the sort column so that an index can provide the order. */
function selectQuery(
  values: readonly string[],
  name: string,
  table: TableShape,
  { filters, sort, offset }: PageSelection,
  limit: number,
): TableQuery {
  const conditions = filters.map(filter => filterCondition(filter, table));
  const order = [...(sort === undefined ? [] : [sort.column]), ...table.key].map(
    column => `${columnSql(column)}${sort?.isDescending ? ' DESC' : ''}`,
  );
  const clauses = [
    `SELECT ${values.join(', ')} FROM ${quoteName(name)} AS t`,
    conditions.length > 0 && `WHERE ${conditions.map(({ sql }) => sql).join(' AND ')}`,
    order.length > 0 && `ORDER BY ${order.join(', ')}`,
    `LIMIT ${limit} OFFSET ${offset}`,
  ];
  return { sql: clauses.filter(Boolean).join(' '), args: conditions.flatMap(({ args }) => args) };
}

const allColumnsSql = ({ columns }: TableShape): string[] => columns.map(({ column }) => columnSql(column));

/** Returns the request for one page. It fetches one extra row to detect a next page, because counting would scan the whole table. */
export function pageQuery(name: string, table: TableShape, selection: PageSelection): TableQuery {
  const values = [...allColumnsSql(table).map(summarySql), ...table.key.map(columnSql)];
  return selectQuery(values, name, table, selection, PAGE_ROWS + 1);
}

/** Returns the request for the whole values of one row. Without a key, that is the row at the selection's offset. */
export function rowQuery(
  name: string,
  table: TableShape,
  selection: PageSelection,
  key: readonly CellValue[],
): TableQuery {
  if (key.length === 0) return selectQuery(allColumnsSql(table), name, table, selection, 1);
  const condition = table.key.map(column => `${columnSql(column)} = ?`).join(' AND ');
  return {
    sql: `SELECT ${allColumnsSql(table).join(', ')} FROM ${quoteName(name)} AS t WHERE ${condition}`,
    args: key,
  };
}

/** Splits a result row of `pageQuery` into its values and its key. */
export function parseRow(row: readonly CellValue[], { columns }: TableShape): ShownRow {
  return { values: row.slice(0, columns.length).map(parseSummary), key: row.slice(columns.length) };
}
