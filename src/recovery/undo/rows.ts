/** Reads rows in bounded batches, so that statements finish quickly and tables do not have to fit in memory. */

import { isBytes } from '../../base/lib/bytes.ts';
import { moduleOf } from '../../base/sql/virtual-table.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { sqlLiteral, sizeOf } from '../transfer/insert.ts';
import { SourceText, textOf, type SourceValue } from '../transfer/source-database.ts';
import type { RowReader, UndoRow } from './reader.ts';
import { RowIds, type RowId } from './row-ids.ts';
import type { KeyColumn, UndoTable } from './schema.ts';

export interface StoredRow {
  readonly id: RowId;
  readonly values: UndoRow;
}

/** Separates the values in a `RowId`. It never occurs inside an SQL literal, because text is hex-encoded. */
const KEY_SEPARATOR = ', ';
export const toRowId = (key: readonly SourceValue[]): RowId => key.map(sqlLiteral).join(KEY_SEPARATOR);

const BATCH_ROWS = 250;
const FIRST_SCAN_ROWS = 16;
const MAX_SCAN_ROWS = 4096;
const SCAN_BATCH_BYTES = 4 * 1024 * 1024;

export function* batches<T>(items: Iterable<T>, size: number = BATCH_ROWS): Generator<T[]> {
  let batch: T[] = [];
  for (const item of items) {
    if (batch.push(item) < size) continue;
    yield batch;
    batch = [];
  }
  if (batch.length > 0) yield batch;
}

/** All statements alias their table as `t`. Without it, SQLite would treat an unknown quoted column as a string. */
const qualifiedColumn = (name: string): string => `t.${quoteName(name)}`;
const columnSql = (reader: RowReader, table: UndoTable, name: string): string =>
  reader.missingValue?.(table.name, name) ?? qualifiedColumn(name);
const keyAndColumnsSql = (reader: RowReader, table: UndoTable, columns: readonly string[]): string[] =>
  [...table.key.map(({ name }) => name), ...columns].map(name => columnSql(reader, table, name));
const withCollation = (sql: string, { collation }: KeyColumn): string =>
  collation === undefined ? sql : `${sql} COLLATE ${quoteName(collation)}`;

function afterKeyCondition({ key }: UndoTable, id: RowId): string {
  const values = id.split(KEY_SEPARATOR).map((value, position) => withCollation(value, key[position]!));
  return `(${key.map(({ name }) => qualifiedColumn(name)).join(', ')}) > (${values.join(', ')})`;
}

/** Returns `table AS t WHERE ...` for one batch of rows. */
export function rowsByIdSql({ name, key }: UndoTable, ids: readonly RowId[]): string {
  const from = `${quoteName(name)} AS t WHERE`;
  if (key.length === 1)
    return `${from} ${withCollation(qualifiedColumn(key[0]!.name), key[0]!)} IN (${ids.join(', ')})`;
  // This form uses the primary key index, whereas a chain of ORs would cause a full table scan.
  const values = key.map((part, position) => withCollation(`+column${position + 1}`, part)).join(', ');
  const wanted = `SELECT ${values} FROM (VALUES ${ids.map(id => `(${id})`).join(', ')})`;
  return `${from} (${key.map(part => qualifiedColumn(part.name)).join(', ')}) IN (${wanted})`;
}

const orderByKeySql = ({ key }: UndoTable): string =>
  `ORDER BY ${key.map(part => withCollation(qualifiedColumn(part.name), part)).join(', ')}`;

async function selectRows(
  reader: RowReader,
  table: UndoTable,
  columns: readonly string[],
  rest: string,
): Promise<StoredRow[]> {
  const { length } = table.key;
  const rows = await reader.select(keyAndColumnsSql(reader, table, columns), rest);
  return rows.map(row => ({ id: toRowId(row.slice(0, length)), values: row.slice(length) }));
}

/** Yields the requested rows, skipping any that do not exist. */
export async function* readRows(
  reader: RowReader,
  table: UndoTable,
  columns: readonly string[],
  ids: Iterable<RowId>,
): AsyncGenerator<StoredRow[]> {
  for (const batch of batches(ids)) {
    yield await selectRows(reader, table, columns, `FROM ${rowsByIdSql(table, batch)} ${orderByKeySql(table)}`);
  }
}

export async function rowsById(...query: Parameters<typeof readRows>): Promise<Map<RowId, UndoRow>> {
  const found = new Map<RowId, UndoRow>();
  for await (const rows of readRows(...query)) for (const { id, values } of rows) found.set(id, values);
  return found;
}

export async function* scanRows(
  reader: RowReader,
  table: UndoTable,
  columns: readonly string[],
): AsyncGenerator<StoredRow[]> {
  let after: RowId | undefined;
  for (let pageRows = FIRST_SCAN_ROWS; ;) {
    const bound = after === undefined ? 1 : afterKeyCondition(table, after);
    const rest = `FROM ${orderedFromSql(table)} AS t WHERE ${bound} ${orderByKeySql(table)} LIMIT ${pageRows}`;
    const page = await selectRows(reader, table, columns, rest);
    if (page.length > 0) yield page;
    if (page.length < pageRows) return;
    after = page.at(-1)!.id;
    pageRows = Math.min(MAX_SCAN_ROWS, nextPageRows(pageRows, page));
  }
}

/** Like `readRows`, but large rows come in smaller batches. */
export async function* readBoundedRows(
  reader: RowReader,
  table: UndoTable,
  columns: readonly string[],
  ids: Iterable<RowId>,
): AsyncGenerator<StoredRow[]> {
  let [batch, pageRows] = [[] as RowId[], FIRST_SCAN_ROWS];
  for (const id of ids) {
    if (batch.push(id) < pageRows) continue;
    for await (const page of readRows(reader, table, columns, batch)) {
      yield page;
      pageRows = Math.min(BATCH_ROWS, nextPageRows(pageRows, page));
    }
    batch = [];
  }
  yield* readRows(reader, table, columns, batch);
}

function nextPageRows(pageRows: number, page: readonly StoredRow[]): number {
  const bytes = page.flatMap(({ values }) => values).reduce((sum: number, value) => sum + sizeOf(value), 1);
  return Math.min(pageRows * 4, Math.ceil((pageRows * SCAN_BATCH_BYTES) / bytes));
}

/** Reads an R-Tree through its ordered `_rowid` shadow table, to avoid a full scan and sort for each page. */
function orderedFromSql({ name, sql, key }: UndoTable): string {
  if (moduleOf(sql)?.startsWith('rtree') !== true) return quoteName(name);
  const tables = `${quoteName(`${name}_rowid`)} AS k CROSS JOIN ${quoteName(name)} AS r ON r.${key[0]!.name} = k.rowid`;
  return `(SELECT k.rowid AS ${key[0]!.name}, r.* FROM ${tables})`;
}

export async function allIds(reader: RowReader, table: UndoTable): Promise<RowIds> {
  const ids = new RowIds();
  if (table.key.length === 0) return ids;
  for await (const page of scanRows(reader, table, [])) for (const { id } of page) ids.add(id);
  return ids;
}

export async function highestRowid(reader: RowReader, { name, key }: UndoTable): Promise<bigint | undefined> {
  const [row] = await reader.select([key[0]!.name], `FROM ${quoteName(name)} ORDER BY ${key[0]!.name} DESC LIMIT 1`);
  return row?.[0] as bigint | undefined;
}

/** For each tuple in a batch, returns the rows whose `key` columns match it under SQL comparison rules. */
export async function lookUpByKey(
  reader: RowReader,
  table: UndoTable,
  key: readonly KeyColumn[],
  tuples: readonly UndoRow[],
  columns: readonly string[],
): Promise<StoredRow[][]> {
  const found = tuples.map((): StoredRow[] => []);
  if (tuples.length === 0) return found;
  const wanted = tuples.map((tuple, position) => `(${position}, ${toRowId(tuple)})`).join(', ');
  // The unary plus removes the value's affinity, so that only the column's affinity applies.
  const match = key.map(
    (part, position) => `${columnSql(reader, table, part.name)} = ${withCollation(`+w.column${position + 2}`, part)}`,
  );
  const rows = await reader.select(
    ['w.column1', ...keyAndColumnsSql(reader, table, columns)],
    `FROM (VALUES ${wanted}) AS w CROSS JOIN ${quoteName(table.name)} AS t ON ${match.join(' AND ')}`,
  );
  for (const [position, ...row] of rows) {
    found[Number(position)]!.push({ id: toRowId(row.slice(0, table.key.length)), values: row.slice(table.key.length) });
  }
  return found;
}

/** Values of different types are never equal, not even 1 and 1.0. */
export function isSameValue(a: SourceValue, b: SourceValue): boolean {
  if (a instanceof SourceText) return b instanceof SourceText && Buffer.compare(a.bytes, b.bytes) === 0;
  if (isBytes(a)) return isBytes(b) && Buffer.compare(a, b) === 0;
  return Object.is(a, b);
}

export const isSameRow = (a: UndoRow, b: UndoRow): boolean =>
  a.every((value, position) => isSameValue(value, b[position]!));

export const isSameOptionalRow = (a: UndoRow | undefined, b: UndoRow | undefined): boolean =>
  a === undefined || b === undefined ? a === b : isSameRow(a, b);

const MAX_LISTED_ROWS = 20;
const MAX_DISPLAYED_CHARACTERS = 60;

/** Lists rows for a message by primary key, or by all values if there is none. Rows missing from `reader` are read from `fallback`. */
export async function describeRows(
  reader: RowReader,
  table: UndoTable,
  ids: readonly RowId[] | RowIds,
  fallback?: RowReader,
): Promise<string> {
  const columns = table.primaryKey.length > 0 ? table.primaryKey.map(({ name }) => name) : table.columns;
  const [first = []] = batches(ids, MAX_LISTED_ROWS);
  const rows = await rowsById(reader, table, columns, first);
  const others =
    fallback &&
    (await rowsById(
      fallback,
      table,
      columns,
      first.filter(id => !rows.has(id)),
    ));
  const names = [...rows.values(), ...(others?.values() ?? [])].map(values =>
    values.map((value, i) => `${columns[i]} ${displayValue(value)}`).join(', '),
  );
  return names.join('; ') + (ids.length > MAX_LISTED_ROWS ? `, and ${ids.length - MAX_LISTED_ROWS} more` : '');
}

function displayValue(value: SourceValue): string {
  const sql = value instanceof SourceText ? quoteText(textOf(value)) : sqlLiteral(value);
  return sql.length > MAX_DISPLAYED_CHARACTERS ? `${sql.slice(0, MAX_DISPLAYED_CHARACTERS)}...` : sql;
}
