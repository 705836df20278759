/** Builds the query for one page of the table browser. */

import { quoteName } from './schema.js';
import { MAX_LENGTH } from './table.js';

export const PAGE_ROWS = 50;

/** Maps the label of each filter operator to the SQL that follows the column name. */
export const OPERATORS = {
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

export const needsValue = operator => OPERATORS[operator].includes('?');

const columnSql = name => `t.${quoteName(name)}`;

/** Returns SQL that keeps a value small: text is truncated, and a BLOB is replaced by a BLOB that holds its length. */
const truncateSql = value =>
  `CASE typeof(${value}) WHEN 'text' THEN substr(${value}, 1, ${MAX_LENGTH + 1})` +
  ` WHEN 'blob' THEN CAST(length(${value}) AS BLOB) ELSE ${value} END`;

function filterArgument({ column, operator, value }, { columns }) {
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
export function pageQuery(name, table, { filters, sort, offset }) {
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
export function parseRow(row, { columns, key }) {
  const values = row.map(value => (value?.base64 === undefined ? value : { bytes: Number(atob(value.base64)) }));
  return {
    values: values.slice(0, columns.length),
    key: key.length === 0 ? undefined : JSON.stringify(values.slice(columns.length)),
  };
}
