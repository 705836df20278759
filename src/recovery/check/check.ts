/**
 * Checks that a database's indexes and computed values agree with the SQLite that the leader runs. It only reads, and holds
 * no transaction: each comparison is one statement.
 */

import { miscountedIndexOf } from '../../base/sql/index-counts.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { COMPUTED_MODULES, COPYABLE_MODULES, fts5OptionOf, moduleOf } from '../../base/sql/virtual-table.ts';
import type { Client } from '../../client/index.ts';
import { checkColumn } from './columns.ts';
import { failedRead, type CheckFinding } from './findings.ts';
import { checkIndex } from './indexes.ts';
import { readTable, type CheckQuery } from './table.ts';

export interface CheckOptions {
  readonly signal?: AbortSignal | undefined;
  /** Called before each table. */
  readonly onProgress?: ((done: number, total: number, table: string) => void) | undefined;
}

export interface CheckResult {
  readonly tables: number;
  /** Their repairs must run in this order. */
  readonly findings: readonly CheckFinding[];
}

interface SchemaTable {
  readonly name: string;
  readonly sql: string;
  /** The definitions of the table and its indexes. */
  readonly version: string;
}

const TABLES_SQL = `SELECT max(iif(type = 'table', name, NULL)) AS name, max(iif(type = 'table', sql, NULL)) AS sql,
    group_concat(sql, ';' ORDER BY name) AS version
  FROM sqlite_schema WHERE type IN ('table', 'index') GROUP BY tbl_name COLLATE NOCASE ORDER BY 1`;
/** The longest time limit that a read can request. */
const TIME_HINT = '/*+ MAX_EXECUTION_TIME(3600000) */';
/** How often a table is checked if its definition keeps changing. */
const MAX_ATTEMPTS = 3;
/** `integrity_check` of one table stops after this many messages. */
const MAX_MESSAGES = 100;
const INDEX_MESSAGE =
  /^(?:(?:row \d+ (?:missing|values differ) from|non-unique entry in|rowid not at end-of-record for row \d+ of) index (.*)|index (.*) stores an imprecise floating-point value for row \d+)$/s;

/** The client must allow double-quoted strings, which old schemas can contain. Rejects with DqliteError. */
export async function checkDatabase(db: Client, { signal, onProgress }: CheckOptions = {}): Promise<CheckResult> {
  const query: CheckQuery = async <Row>(sql: string) => db.query<Row>(`${TIME_HINT} ${sql}`, [], { signal });
  const checked = new Map<string, CheckFinding[]>();
  for (let attempt = 0; ; attempt++) {
    const tables = await query<SchemaTable>(TABLES_SQL);
    const pending = tables.filter(({ version }) => !checked.has(version));
    if (pending.length === 0 || attempt === MAX_ATTEMPTS) {
      const findings = tables.flatMap(
        ({ name, version }) => checked.get(version) ?? [unchecked(name, 'changed its definition during the check')],
      );
      return { tables: tables.length, findings };
    }
    for (const [position, table] of pending.entries()) {
      onProgress?.(tables.length - pending.length + position, tables.length, table.name);
      const findings = await checkTable(query, table).catch((error: unknown) => [
        failedRead(subjectOf(table.name), error),
      ]);
      checked.set(table.version, findings);
    }
  }
}

const subjectOf = (table: string): string => `the table ${quoteName(table)}`;
const unchecked = (table: string, text: string): CheckFinding => ({
  kind: 'unchecked',
  text: `${subjectOf(table)} ${text}`,
});

async function checkTable(query: CheckQuery, { name, sql }: SchemaTable): Promise<CheckFinding[]> {
  const module = moduleOf(sql);
  if (module !== undefined) return checkVirtualTable(query, name, sql, module);
  const table = await readTable(query, name, sql);
  const { findings, reportedIndexes, isClean } = await checkIntegrity(query, name);
  // `integrity_check` can stop early, or fail because of one index. Only a clean result covers all indexes.
  for (const index of isClean ? [] : table.indexes)
    findings.push(...(await checkIndex(query, table, index, reportedIndexes.delete(index.name))));
  for (const index of reportedIndexes)
    findings.push({ kind: 'problem', text: `the index ${quoteName(index)} is damaged` });
  // Columns come last, because an UPDATE fails on a row that is missing from an index.
  for (const column of table.columns) findings.push(...(await checkColumn(query, table, column)));
  return findings;
}

async function checkIntegrity(
  query: CheckQuery,
  table: string,
): Promise<{ findings: CheckFinding[]; reportedIndexes: Set<string>; isClean: boolean }> {
  const [findings, reportedIndexes] = [[] as CheckFinding[], new Set<string>()];
  let rows: { message: string }[];
  try {
    rows = await query(`SELECT integrity_check AS message FROM pragma_integrity_check(${quoteText(table)})`);
  } catch (error) {
    return { findings: [failedRead(subjectOf(table), error)], reportedIndexes, isClean: false };
  }
  if (rows.length === 1 && rows[0]!.message === 'ok') return { findings, reportedIndexes, isClean: true };
  for (const message of new Set(rows.map(row => row.message))) {
    const match = INDEX_MESSAGE.exec(message);
    const index = match?.[1] ?? match?.[2] ?? miscountedIndexOf(message);
    if (index !== undefined) reportedIndexes.add(index);
    else findings.push({ kind: 'problem', text: `${subjectOf(table)} fails PRAGMA integrity_check: ${message}` });
  }
  if (rows.length >= MAX_MESSAGES)
    findings.push(unchecked(table, `may have more problems: SQLite stops after ${MAX_MESSAGES}`));
  return { findings, reportedIndexes, isClean: false };
}

async function checkVirtualTable(
  query: CheckQuery,
  name: string,
  sql: string,
  module: string,
): Promise<CheckFinding[]> {
  if (COMPUTED_MODULES.includes(module)) return [];
  // `integrity_check` passes a table whose module is missing.
  if (!Object.hasOwn(COPYABLE_MODULES, module)) return [unchecked(name, `needs the module ${module}`)];
  const { findings } = await checkIntegrity(query, name);
  if (!fts5OptionOf(sql, 'content')) return findings;
  const statement = `INSERT INTO ${quoteName(name)} (${quoteName(name)}, rank) VALUES ('integrity-check', 1)`;
  return [
    ...findings,
    unchecked(name, `can be compared with its external content only under the write lock: ${statement}`),
  ];
}
