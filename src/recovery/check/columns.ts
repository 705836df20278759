/** Checks the values that `integrity_check` does not: stored generated columns, negative zeros and changed defaults. */

import { countWithNoun } from '../../base/lib/counted.ts';
import { foldCase, quoteName, quoteText } from '../../base/sql/quote.ts';
import { wordsOf } from '../../base/sql/words.ts';
import { affinityOf } from '../../core/row-diff/index.ts';
import { failedRead, needsApplication, type CheckFinding } from './findings.ts';
import { applicationNameIn, overrideWarnings } from './functions.ts';
import type { CheckedColumn, CheckedTable, CheckQuery } from './table.ts';

export async function checkColumn(
  query: CheckQuery,
  table: CheckedTable,
  column: CheckedColumn,
): Promise<CheckFinding[]> {
  const subject = `the column ${quoteName(column.name)} of ${quoteName(table.name)}`;
  try {
    if (column.isStored) return await checkStoredValues(query, table, column, subject);
    if (column.expression !== undefined) return [];
    return await (isNumeric(column) ? checkNegativeZeros : checkDefault)(query, table, column, subject);
  } catch (error) {
    return [failedRead(subject, error)];
  }
}

async function countRows(query: CheckQuery, { scan }: CheckedTable, condition: string): Promise<number> {
  return (await query<{ dqlite_count: number }>(`SELECT count(*) AS dqlite_count FROM ${scan} WHERE ${condition}`))[0]!
    .dqlite_count;
}

/** Returns the keys and conditions of all indexes, and the expressions of all generated columns. */
const expressionsOf = ({ indexes, columns }: CheckedTable): string[] => [
  ...indexes.flatMap(({ keys, condition }) => [condition, ...keys.map(({ sql }) => sql)]),
  ...columns.flatMap(({ expression }) => expression ?? []),
];

/** Whether an indexed or generated expression, or the condition of an index, reads the column. */
function isInput(table: CheckedTable, name: string): boolean {
  const expressions = expressionsOf(table).filter(sql => sql !== quoteName(name));
  return wordsOf(expressions.join(', ')).some(word => word.name === foldCase(name));
}

/**
 * Any UPDATE computes the row's generated columns again and converts its negative zeros, but SQLite maintains only the indexes
 * that depend on an assigned column. A repair therefore also assigns each input to itself.
 */
function updateSql(table: CheckedTable, condition: string, change?: { name: string; value: string }): string {
  const ordinary = table.columns.filter(({ expression }) => expression === undefined).map(({ name }) => name);
  const assigned = ordinary.filter(name => name === change?.name || isInput(table, name));
  const assignments = (assigned.length > 0 ? assigned : ordinary).map(
    name => `${quoteName(name)} = ${name === change?.name ? change.value : quoteName(name)}`,
  );
  // ON CONFLICT REPLACE would delete the row that already has the new value. Other tables get no OR ABORT, because it also
  // overrides the OR REPLACE and OR IGNORE in their triggers.
  const verb = table.resolvesConflicts ? 'UPDATE OR ABORT' : 'UPDATE';
  return `${verb} ${quoteName(table.name)} SET ${assignments.join(', ')} WHERE ${condition};`;
}

/** An UPDATE also writes to indexes that have nothing to do with the finding. */
async function updateWarnings(query: CheckQuery, table: CheckedTable): Promise<string[]> {
  const overrides = await overrideWarnings(query, table, expressionsOf(table).join(', '));
  return [
    ...overrides,
    "The next statement fires the table's UPDATE triggers, and the ON UPDATE actions of foreign keys.",
  ];
}

async function checkStoredValues(
  query: CheckQuery,
  table: CheckedTable,
  column: CheckedColumn,
  subject: string,
): Promise<CheckFinding[]> {
  const { name, type, expression } = column;
  const applicationName = applicationNameIn(table, expression!);
  if (applicationName !== undefined) return [needsApplication(subject, applicationName)];
  // The comparison applies the column's affinity, but does not round a large integer as a REAL column does.
  const value =
    affinityOf(type) === 'real'
      ? `CASE WHEN +${expression} = CAST(${expression} AS NUMERIC) THEN CAST(${expression} AS REAL) ELSE ${expression} END`
      : `+${expression}`;
  const isStale = `${quoteName(name)} COLLATE BINARY IS NOT ${value}${isNumeric(column) ? ` OR ${isNegativeZero(column)}` : ''}`;
  const count = await countRows(query, table, isStale);
  if (count === 0) return [];
  const repair = {
    sql: updateSql(table, isStale),
    warnings: await updateWarnings(query, table),
  };
  return [
    { kind: 'problem', text: `${subject} differs from its expression in ${countWithNoun(count, 'row')}`, repair },
  ];
}

/** Whether the column converts a negative zero. ANY does not in a STRICT table. */
const isNumeric = ({ type }: CheckedColumn): boolean =>
  ['integer', 'numeric', 'real'].includes(affinityOf(type)) && foldCase(type) !== 'any';

/** Without the plus, SQLite replaces the column in `typeof` with the integer 0, and no row matches. */
function isNegativeZero({ name, type }: CheckedColumn): string {
  const column = quoteName(name);
  // Every zero of a REAL column is a REAL, and neither a comparison nor its text shows the sign.
  return `+${column} = 0 AND ${affinityOf(type) === 'real' ? `atan2(${column}, -1) < 0` : `typeof(${column}) = 'real'`}`;
}

/**
 * An unpatched SQLite 3.55.0 stores a negative zero as a REAL. Any UPDATE of the row converts it to zero, without
 * updating the indexes on expressions that tell the two apart.
 */
async function checkNegativeZeros(
  query: CheckQuery,
  table: CheckedTable,
  column: CheckedColumn,
  subject: string,
): Promise<CheckFinding[]> {
  const { name } = column;
  if (!isInput(table, name)) return [];
  const count = await countRows(query, table, isNegativeZero(column));
  if (count === 0) return [];
  const repair = {
    sql: updateSql(table, isNegativeZero(column), { name, value: '0' }),
    warnings: await updateWarnings(query, table),
  };
  const text = `${subject} has a negative zero in ${countWithNoun(count, 'row')}, which an UPDATE can convert without updating the indexes`;
  return [{ kind: 'problem', text, repair }];
}

/**
 * Returns the default of a TEXT column as it is written, if it is an unquoted real number. In rows that are older than the
 * column, SQLite 3.54 and earlier read that text, and later versions read the formatted number.
 */
export function realDefaultOf(type: string, defaultSql: string | null): string | undefined {
  if (defaultSql === null || affinityOf(type) !== 'text') return undefined;
  const words = wordsOf(defaultSql).filter(({ keyword }) => !['(', ')', '+'].includes(keyword));
  const text = words.map(word => word.text.replaceAll('_', '')).join('');
  return words.at(-1)?.kind === 'number' && /^-?\d*[.e][\d.e+-]*$/i.test(text) ? text : undefined;
}

/** SQL cannot tell a row that is older than the column from one that stores the same text, so the finding is not a proof. */
async function checkDefault(
  query: CheckQuery,
  table: CheckedTable,
  column: CheckedColumn,
  subject: string,
): Promise<CheckFinding[]> {
  const written = realDefaultOf(column.type, column.defaultSql);
  // ALTER TABLE cannot have added the first column, or one of the primary key.
  if (written === undefined || column === table.columns[0] || column.keyPosition > 0) return [];
  const { text } = (await query<{ text: string }>(`SELECT CAST(${written} AS TEXT) AS text`))[0]!;
  if (text === written) return [];
  const [name, before, now] = [quoteName(column.name), quoteText(written), quoteText(text)];
  const condition = `${name} = ${now} COLLATE BINARY`;
  const count = await countRows(query, table, condition);
  if (count === 0) return [];
  const warnings = [
    `Limit the next statement to the rows that are older than the column. Skip it if there are none, or if ${now} is acceptable.`,
    ...(await updateWarnings(query, table)),
  ];
  return [
    {
      kind: 'unchecked',
      text: `${subject} has a changed default: ${countWithNoun(count, 'row reads', 'rows read')} ${now}, but SQLite before 3.55 read ${before} in those that are older than the column`,
      repair: { sql: updateSql(table, condition, { name: column.name, value: before }), warnings },
    },
  ];
}
