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
    return await (convertsZero(column) ? checkNegativeZeros : checkDefault)(query, table, column, subject);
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

/** An UPDATE also writes to indexes that have nothing to do with the finding. */
async function updateWarnings(query: CheckQuery, table: CheckedTable): Promise<string[]> {
  const overrides = await overrideWarnings(query, table, expressionsOf(table).join(', '));
  return [...overrides, "The next statement fires the table's UPDATE triggers."];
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
  const isStale = `${quoteName(name)} COLLATE BINARY IS NOT ${value}${convertsZero(column) ? ` OR ${isRealZero(name)}` : ''}`;
  const count = await countRows(query, table, isStale);
  if (count === 0) return [];
  // An UPDATE computes all generated columns again.
  const expressions = table.columns.flatMap(other => other.expression ?? []).join(', ');
  const assignments = inputsOf(table, expressions).map(input => `${input} = ${input}`);
  const repair = {
    sql: `UPDATE ${quoteName(table.name)} SET ${assignments.join(', ')} WHERE ${isStale};`,
    warnings: await updateWarnings(query, table),
  };
  return [
    { kind: 'problem', text: `${subject} differs from its expression in ${countWithNoun(count, 'row')}`, repair },
  ];
}

/** SQLite updates the indexes of a generated column only if the statement assigns one of the column's inputs. */
function inputsOf({ columns }: CheckedTable, expressions: string): string[] {
  const names = new Set(wordsOf(expressions).map(({ name }) => name));
  const ordinary = columns.filter(({ expression }) => expression === undefined);
  const inputs = ordinary.filter(({ name }) => names.has(foldCase(name)));
  return (inputs.length > 0 ? inputs : ordinary).map(({ name }) => quoteName(name));
}

/** Whether the column stores a zero as an integer. ANY does not in a STRICT table. */
const convertsZero = ({ type }: CheckedColumn): boolean =>
  ['integer', 'numeric'].includes(affinityOf(type)) && foldCase(type) !== 'any';

/** Without the plus, SQLite replaces the column in `typeof` with the integer 0, and no row matches. */
const isRealZero = (column: string): string => `+${quoteName(column)} = 0 AND typeof(${quoteName(column)}) = 'real'`;

/**
 * An unpatched SQLite 3.55.0 stores a negative zero as a REAL. Any UPDATE of the row converts it to an integer, without
 * updating the indexes on expressions that tell the two apart.
 */
async function checkNegativeZeros(
  query: CheckQuery,
  table: CheckedTable,
  { name }: CheckedColumn,
  subject: string,
): Promise<CheckFinding[]> {
  const expressions = expressionsOf(table).filter(sql => sql !== quoteName(name));
  if (!wordsOf(expressions.join(', ')).some(word => word.name === foldCase(name))) return [];
  const count = await countRows(query, table, isRealZero(name));
  if (count === 0) return [];
  const repair = {
    sql: `UPDATE ${quoteName(table.name)} SET ${quoteName(name)} = 0 WHERE ${isRealZero(name)};`,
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
      repair: { sql: `UPDATE ${quoteName(table.name)} SET ${name} = ${before} WHERE ${condition};`, warnings },
    },
  ];
}
