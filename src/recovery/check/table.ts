/** Reads the definition of a table, with the expressions of its indexes and generated columns. */

import { foldCase, quoteName, quoteText } from '../../base/sql/quote.ts';
import { isKeyword, parseWordTrees, sourceOf, splitAtCommas, type WordTree } from '../../base/sql/word-tree.ts';
import { wordsOf } from '../../base/sql/words.ts';

/** Runs one read on the leader. Each call sees one version of the database. */
export type CheckQuery = <Row>(sql: string) => Promise<Row[]>;

export interface CheckedColumn {
  readonly name: string;
  readonly type: string;
  readonly defaultSql: string | null;
  /** The position in the primary key, from 1, or 0. */
  readonly keyPosition: number;
  readonly isStored: boolean;
  /** The expression of a generated column. */
  readonly expression: string | undefined;
}

export interface CheckedIndex {
  readonly name: string;
  readonly isUnique: boolean;
  readonly keys: readonly { readonly sql: string; readonly collation: string }[];
  /** The condition of a partial index, and otherwise `1`. */
  readonly condition: string;
}

export interface CheckedTable {
  readonly name: string;
  readonly columns: readonly CheckedColumn[];
  readonly indexes: readonly CheckedIndex[];
  /** The quoted names of the columns that identify a row. */
  readonly rowKey: readonly string[];
  /** A FROM clause that reads the rows themselves, never a secondary index. */
  readonly scan: string;
  /** Whether a constraint has an ON CONFLICT clause. */
  readonly resolvesConflicts: boolean;
}

interface ColumnRow extends Omit<CheckedColumn, 'isStored' | 'expression'> {
  readonly hidden: number;
}

interface KeyRow {
  readonly indexName: string;
  readonly isUnique: number;
  readonly isTable: number;
  readonly sql: string | null;
  /** Null for an expression. */
  readonly name: string | null;
  readonly collation: string;
}

/** The values of `hidden` in `table_xinfo`. */
const [VIRTUAL, STORED] = [2, 3];

export async function readTable(query: CheckQuery, name: string, sql: string): Promise<CheckedTable> {
  const columnRows = await query<ColumnRow>(
    `SELECT name, type, dflt_value AS defaultSql, pk AS keyPosition, hidden FROM pragma_table_xinfo(${quoteText(name)}) ORDER BY cid`,
  );
  const keyRows = await query<KeyRow>(
    `SELECT i.name AS indexName, i."unique" AS isUnique, s.name IS NULL AS isTable, s.sql, k.name, k.coll AS collation
     FROM pragma_index_list(${quoteText(name)}) AS i JOIN pragma_index_xinfo(i.name) AS k
     LEFT JOIN sqlite_schema AS s ON s.type = 'index' AND s.name = i.name WHERE k.key ORDER BY i.name, k.seqno`,
  );
  const definitions = splitAtCommas(parseWordTrees(sql).find(term => Array.isArray(term)) ?? []);
  const columns = columnRows.map(({ hidden, ...column }, position) => ({
    ...column,
    isStored: hidden === STORED,
    expression: hidden >= VIRTUAL ? generatedExpression(sql, definitions[position] ?? []) : undefined,
  }));
  const secondary = Map.groupBy(
    keyRows.filter(row => !row.isTable),
    row => row.indexName,
  );
  // A WITHOUT ROWID table is its own primary key index.
  const hasRowid = !keyRows.some(row => row.isTable);
  return {
    name,
    columns,
    indexes: [...secondary.values()].map(indexOf),
    rowKey: rowKeyOf(columns, hasRowid),
    scan: `${quoteName(name)} NOT INDEXED`,
    resolvesConflicts: definitions.some(terms =>
      terms.some((term, i) => isKeyword(term, 'conflict') && isKeyword(terms[i - 1], 'on')),
    ),
  };
}

function generatedExpression(sql: string, definition: readonly WordTree[]): string | undefined {
  const group = definition.find((term, i) => Array.isArray(term) && isKeyword(definition[i - 1], 'as'));
  return group && expressionOf(sql, [group]);
}

function indexOf(rows: readonly KeyRow[]): CheckedIndex {
  const { indexName, isUnique } = rows[0]!;
  const sql = rows[0]!.sql ?? '';
  const terms = sql === '' ? [] : parseWordTrees(sql);
  const listPosition = terms.findIndex(term => Array.isArray(term));
  const items = splitAtCommas((terms[listPosition] ?? []) as WordTree[]);
  const keys = rows.map(({ name, collation }, position) => {
    if (name !== null) return { sql: quoteName(name), collation };
    const item = items[position]!;
    return { sql: expressionOf(sql, isKeyword(item.at(-1), 'asc', 'desc') ? item.slice(0, -1) : item), collation };
  });
  const condition = terms.slice(listPosition + 2);
  return {
    name: indexName,
    isUnique: Boolean(isUnique),
    keys,
    condition: condition.length === 0 ? '1' : expressionOf(sql, condition),
  };
}

/** Returns the terms without comments and line breaks, so that they fit into a printed statement. */
function expressionOf(sql: string, terms: readonly WordTree[]): string {
  const words = wordsOf(sourceOf(sql, terms));
  return words.map(({ text, start }, i) => (i > 0 && words[i - 1]!.end < start ? ` ${text}` : text)).join('');
}

function rowKeyOf(columns: readonly CheckedColumn[], hasRowid: boolean): string[] {
  const rowid = ['rowid', '_rowid_', 'oid'].find(alias => columns.every(({ name }) => foldCase(name) !== alias));
  if (hasRowid && rowid !== undefined) return [rowid];
  const key = columns.filter(column => column.keyPosition > 0).toSorted((a, b) => a.keyPosition - b.keyPosition);
  return (key.length > 0 ? key : columns).map(({ name }) => quoteName(name));
}
