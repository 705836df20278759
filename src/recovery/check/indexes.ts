/** Compares one index with its table, and finds the rows that would make its REINDEX fail. */

import { countWithNoun } from '../../base/lib/counted.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { failedRead, needsApplication, type CheckFinding } from './findings.ts';
import { applicationNameIn, overrideWarnings } from './functions.ts';
import type { CheckedIndex, CheckedTable, CheckQuery } from './table.ts';

/** How many duplicate keys of an index are listed, and how many characters of each key and of its rows. */
const MAX_DUPLICATES = 100;
const MAX_LISTED_CHARACTERS = 500;

/** `isReported` is set if `integrity_check` has found a fault in the index. That counts even if the comparison finds none. */
export async function checkIndex(
  query: CheckQuery,
  table: CheckedTable,
  index: CheckedIndex,
  isReported: boolean,
): Promise<CheckFinding[]> {
  const subject = `the index ${quoteName(index.name)} of ${quoteName(table.name)}`;
  const definition = [...collatedKeys(index), index.condition].join(', ');
  const applicationName = applicationNameIn(table, definition);
  if (applicationName !== undefined) return [needsApplication(subject, applicationName)];
  let counts = '';
  try {
    const { missing, surplus } = (await query<{ missing: number; surplus: number }>(differenceSql(table, index)))[0]!;
    if (missing + surplus > 0)
      counts = `: ${countWithNoun(missing, 'entry is', 'entries are')} missing, and ${surplus} surplus`;
  } catch (error) {
    const failure = failedRead(subject, error);
    if (!isReported) return [failure];
  }
  if (counts === '' && !isReported) return [];
  const duplicates = index.isUnique ? await findDuplicates(query, table, index) : [];
  const warnings = await overrideWarnings(query, table, definition);
  if (duplicates.length > 0) warnings.push('The next statement fails until you delete or change the duplicates.');
  // Without `main`, REINDEX would prefer a collation of the same name.
  const repair = { sql: `REINDEX main.${quoteName(index.name)};`, warnings };
  return [{ kind: 'problem', text: `${subject} does not match its table${counts}`, repair }, ...duplicates];
}

const collatedKeys = ({ keys }: CheckedIndex): string[] =>
  keys.map(({ sql, collation }) => `(${sql}) COLLATE ${quoteName(collation)}`);

/** One statement reads both sides, so concurrent writes cannot cause a difference. The unary plus prevents conversions. */
function differenceSql(table: CheckedTable, index: CheckedIndex): string {
  const values = [...index.keys.map(({ sql }) => sql), ...table.rowKey];
  const list = values.map((sql, i) => `+(${sql}) AS dqlite_${i}`).join(', ');
  return `SELECT total(max(balance, 0)) AS missing, total(max(-balance, 0)) AS surplus FROM (
    SELECT sum(dqlite_side) AS balance FROM (
      SELECT ${list}, 1 AS dqlite_side FROM ${table.scan} WHERE ${index.condition}
      UNION ALL
      SELECT ${list}, -1 FROM ${quoteName(table.name)} INDEXED BY ${quoteName(index.name)} WHERE ${index.condition}
    ) GROUP BY ${values.map((_sql, i) => `dqlite_${i} COLLATE BINARY`).join(', ')})`;
}

async function findDuplicates(query: CheckQuery, table: CheckedTable, index: CheckedIndex): Promise<CheckFinding[]> {
  const name = quoteName(index.name);
  const keys = collatedKeys(index);
  // GROUP BY would read a key that is an integer constant as a column number.
  const groupKeys = index.keys.map(({ sql, collation }) => `coalesce(${sql}, NULL) COLLATE ${quoteName(collation)}`);
  const key = keys.map(sql => `quote(${sql})`).join(` || ', ' || `);
  const row = table.rowKey.map(column => `${quoteText(`${column} = `)} || quote(${column})`).join(` || ' AND ' || `);
  const listed = (sql: string): string => `substr(${sql}, 1, ${MAX_LISTED_CHARACTERS + 1})`;
  try {
    const groups = await query<{ dqlite_key: string; dqlite_rows: string; dqlite_count: number; dqlite_keys: number }>(
      `SELECT ${listed(key)} AS dqlite_key, ${listed(`group_concat(${row}, '; ')`)} AS dqlite_rows,
         count(*) AS dqlite_count, count(*) OVER () AS dqlite_keys
       FROM ${table.scan} WHERE (${index.condition}) AND ${keys.map(sql => `${sql} IS NOT NULL`).join(' AND ')}
       GROUP BY ${groupKeys.join(', ')} HAVING count(*) > 1 LIMIT ${MAX_DUPLICATES}`,
    );
    const texts = groups.map(
      group =>
        `${group.dqlite_count} rows of ${quoteName(table.name)} have the duplicate key (${shorten(group.dqlite_key)}) in ${name}: ${shorten(group.dqlite_rows)}`,
    );
    const unlisted = (groups[0]?.dqlite_keys ?? 0) - groups.length;
    if (unlisted > 0) texts.push(`${name} has ${countWithNoun(unlisted, 'more duplicate key')}`);
    return texts.map(text => ({ kind: 'problem', text }));
  } catch (error) {
    return [failedRead(`the duplicates in ${name}`, error)];
  }
}

const shorten = (text: string): string =>
  text.length > MAX_LISTED_CHARACTERS ? `${text.slice(0, MAX_LISTED_CHARACTERS)}...` : text;
