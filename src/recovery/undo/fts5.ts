/** Compares and rebuilds FTS5 indexes that do not store their text. Rebuilding reads the content table. */

import { isBytes } from '../../base/lib/bytes.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { fts5OptionOf, shadowTables } from '../../base/sql/virtual-table.ts';
import { positionChecksumSql } from '../transfer/fts5-rows.ts';
import { sqlLiteral } from '../transfer/insert.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import { selectStrings, type RowReader, type UndoRow } from './reader.ts';
import { isSameRow, scanRows, type StoredRow } from './rows.ts';
import type { UndoTable, DatabaseVersion } from './schema.ts';

const VOCAB_TABLE = 'temp."dqlite-node undo terms"';
const TERMS_PER_BATCH = 5000;
const BATCH_ROWS = 250;
/** The record of the `_data` table that begins with the number of indexed rows. */
const TOTALS_RECORD_ID = 1;

/** Creates a temporary fts5vocab table for the index on each reader, runs `use`, and drops the tables. */
async function withVocabTables<T>(
  readers: readonly RowReader[],
  { name }: UndoTable,
  use: () => Promise<T>,
): Promise<T> {
  for (const reader of readers) {
    await reader.exec(`DROP TABLE IF EXISTS ${VOCAB_TABLE}`);
    await reader.exec(`CREATE VIRTUAL TABLE ${VOCAB_TABLE} USING fts5vocab(main, ${quoteText(name)}, instance)`);
  }
  const result = await use();
  for (const reader of readers) await reader.exec(`DROP TABLE ${VOCAB_TABLE}`);
  return result;
}

/** Compares a checksum of each term's positions, because the shadow tables of equal indexes can differ in every byte. */
export function isSameIndex(historical: RowReader, live: RowReader, table: UndoTable): Promise<boolean> {
  const page = (reader: RowReader, after: UndoRow | undefined): Promise<UndoRow[]> =>
    reader.select(
      ['term', 'checksum'],
      `FROM (SELECT term, ${positionChecksumSql(table.columns)} AS checksum FROM ${VOCAB_TABLE}
       ${after === undefined ? '' : `WHERE term > ${sqlLiteral(after[0]!)}`} GROUP BY term ORDER BY term LIMIT ${TERMS_PER_BATCH})`,
    );
  return withVocabTables([historical, live], table, async () => {
    for (let last: UndoRow | undefined; ;) {
      const [then, now] = [await page(historical, last), await page(live, last)];
      if (then.length !== now.length || !then.every((row, i) => isSameRow(row, now[i]!))) return false;
      if (then.length < TERMS_PER_BATCH) return true;
      last = then.at(-1);
    }
  });
}

/** Yields what a contentless table stores apart from its terms: the rowid of each row, and the values of UNINDEXED columns. */
export async function* scanDocuments(reader: RowReader, table: UndoTable): AsyncGenerator<StoredRow[]> {
  const shadows = shadowTables(table.name, table.sql);
  const name = [`${table.owner}_content`, `${table.owner}_docsize`].find(shadow => shadows.includes(shadow));
  if (name === undefined) return;
  const from = `FROM pragma_table_info(${quoteText(name)}) WHERE name GLOB 'c[0-9]*' ORDER BY cid`;
  const columns = (await selectStrings(reader, ['name'], from)).flat();
  yield* scanRows(reader, { ...table, name, key: [{ name: 'id' }] }, columns);
}

export async function hasSameDocuments(historical: RowReader, live: RowReader, table: UndoTable): Promise<boolean> {
  // Equal rows are split into equal batches.
  const liveBatches = scanDocuments(live, table);
  for await (const then of scanDocuments(historical, table)) {
    const now: StoredRow[] = (await liveBatches.next()).value ?? [];
    const isSame = ({ id, values }: StoredRow, i: number): boolean =>
      id === now[i]!.id && isSameRow(values, now[i]!.values);
    if (then.length !== now.length || !then.every(isSame)) return false;
  }
  return (await liveBatches.next()).done === true;
}

export function isEmptyIndex(reader: RowReader, table: UndoTable): Promise<boolean> {
  return withVocabTables(
    [reader],
    table,
    async () => (await reader.select(['1'], `FROM ${VOCAB_TABLE} LIMIT 1`)).length === 0,
  );
}

const rowCountSql = (table: string): string => `SELECT count(*) FROM ${quoteName(table)}`;

/** Runs scalar queries as one statement. A preview holds no lock, so separate statements could see different database versions. */
async function selectScalarsAtomically(reader: RowReader, queries: readonly string[]): Promise<UndoRow> {
  const names = queries.map((_query, i) => `v${i}`);
  const columns = queries.map((query, i) => `(${query}) AS ${names[i]}`);
  return (await reader.select(names, `FROM (SELECT ${columns.join(', ')})`))[0]!;
}

/** Returns whether an external-content index has one document per table row; undefined if that is unknown. */
export async function isCompleteIndex(
  { reader, schema }: DatabaseVersion,
  { name, sql }: UndoTable,
): Promise<boolean | undefined> {
  const content = fts5OptionOf(sql, 'content')!;
  if (fts5OptionOf(sql, 'columnsize') === '0' || schema.table(content) === undefined) return undefined;
  const [documents, rows] = await selectScalarsAtomically(reader, [
    rowCountSql(`${name}_docsize`),
    rowCountSql(content),
  ]);
  return documents === rows;
}

/**
 * Returns whether an index has entries of rows that were overwritten or deleted. REPLACE leaves them behind, because it
 * does not fire delete triggers. FTS5 then counts a row twice, or has more documents than its content table has rows.
 */
export async function hasStaleEntries({ reader, schema }: DatabaseVersion, { name, sql }: UndoTable): Promise<boolean> {
  // With `contentless_delete`, FTS5 handles REPLACE itself, and does not count deletions.
  if (fts5OptionOf(sql, 'columnsize') === '0' || fts5OptionOf(sql, 'contentless_delete') === '1') return false;
  const content = schema.table(fts5OptionOf(sql, 'content')!);
  const [documents, totals, rows] = await selectScalarsAtomically(reader, [
    rowCountSql(`${name}_docsize`),
    `SELECT block FROM ${quoteName(`${name}_data`)} WHERE id = ${TOTALS_RECORD_ID}`,
    content === undefined ? 'NULL' : rowCountSql(content.name),
  ]);
  if (isBytes(totals) && firstVarint(totals) !== Number(documents)) return true;
  return rows !== null && Number(documents) > Number(rows);
}

function firstVarint(bytes: Uint8Array): number {
  let value = 0;
  for (const byte of bytes) {
    value = value * 128 + (byte & 0x7f);
    if (byte < 0x80) break;
  }
  return value;
}

export const clearIndex = (server: TransferConnection, { name }: UndoTable): Promise<void> =>
  server.exec(`INSERT INTO ${quoteName(name)} (${quoteName(name)}) VALUES ('delete-all')`);

/** Like FTS5's `rebuild`, but in batches, so that no statement exceeds the time limit for one step. */
export async function fillFromContent(server: TransferConnection, { name, sql, columns }: UndoTable): Promise<void> {
  const id = `t.${quoteName(fts5OptionOf(sql, 'content_rowid') ?? 'rowid')}`;
  const content = `${quoteName(fts5OptionOf(sql, 'content')!)} AS t`;
  const insert = `INSERT INTO ${quoteName(name)} (rowid, ${columns.map(quoteName).join(', ')})`;
  const values = columns.map(column => `t.${quoteName(column)}`).join(', ');
  for (let after = '1'; ;) {
    const batch = `FROM ${content} WHERE ${after} ORDER BY ${id} LIMIT ${BATCH_ROWS}`;
    const [row] = await server.rows(`SELECT max(id + 0) FROM (SELECT ${id} AS id ${batch})`);
    if (row![0] === null) return;
    await server.exec(`${insert} SELECT ${id}, ${values} ${batch}`);
    after = `${id} > ${sqlLiteral(row![0] as bigint)}`;
  }
}
