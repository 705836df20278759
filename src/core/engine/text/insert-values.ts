/** Adds rowids to the text of an `INSERT ... VALUES` statement that SQLite has already compiled. */

import { foldCase, quoteName } from '../../../base/sql/quote.ts';
import { isKeyword, nameOf, parseWordTrees, sourceOf, splitAtCommas } from '../../../base/sql/word-tree.ts';
import type { WordList, WordTree } from '../../../base/sql/word-tree.ts';

export interface InsertValues {
  readonly sql: string;
  /** The case-folded name of the table. */
  readonly table: string;
  readonly columns: WordList | undefined;
  /** Has one empty row for DEFAULT VALUES. */
  readonly rows: readonly WordList[];
  /** The offsets of the column list or VALUES, and of the end of the last row. */
  readonly start: number;
  readonly end: number;
}

/** Returns undefined for any other statement. */
export function parseInsertValues(sql: string): InsertValues | undefined {
  const terms = parseWordTrees(sql);
  let next = isKeyword(terms[1], 'or') ? 3 : 1;
  if (!isKeyword(terms[0], 'insert', 'replace') || !isKeyword(terms[next++], 'into')) return undefined;
  if (isKeyword(terms[next + 1], '.')) next += 2;
  const table = foldCase(nameOf(terms[next]));
  if (isKeyword(terms[next + 1], 'as')) next += 2;
  const start = terms[next++]!.end;
  const afterTable = terms[next];
  if (isKeyword(afterTable, 'default'))
    return { sql, table, columns: [], rows: [[]], start, end: terms[next + 1]!.end };
  const columns = Array.isArray(afterTable) ? splitAtCommas(afterTable) : undefined;
  if (columns !== undefined) next++;
  if (!isKeyword(terms[next], 'values')) return undefined;
  const rows: WordList[] = [];
  for (const term of terms.slice(next + 1)) {
    if (isKeyword(term, 'on', 'returning')) break;
    if (Array.isArray(term)) rows.push(splitAtCommas(term));
    // Any other word begins a compound SELECT.
    else if (term.keyword !== ',') return undefined;
    next++;
  }
  return { sql, table, columns, rows, start, end: terms[next]!.end };
}

const ROWID_NAMES: readonly string[] = ['rowid', 'oid', '_rowid_'];

/**
 * Returns the statement with `rowidOf(n)` as the id of row `n`. Returns undefined if the statement may set an id itself.
 * `allColumns` are the table's columns in order, and `idColumn` is its INTEGER PRIMARY KEY.
 */
export function withRowids(
  { sql, columns, rows, start, end }: InsertValues,
  allColumns: readonly string[],
  idColumn: string,
  rowidOf: (row: number) => string,
): string | undefined {
  const declared = allColumns.map(foldCase);
  const names = columns?.map(([word]) => foldCase(nameOf(word))) ?? declared;
  const idNames = [foldCase(idColumn), ...ROWID_NAMES.filter(name => !declared.includes(name))];
  const isId = (position: number): boolean => idNames.includes(names[position]!);
  const isNull = (value: readonly WordTree[]): boolean => value.length === 1 && isKeyword(value[0], 'null');
  // Without a column list, generated columns have no values.
  if (rows.some(row => row.length !== names.length || row.some((value, i) => isId(i) && !isNull(value))))
    return undefined;
  const listOf = (id: string, items: readonly string[]): string =>
    `(${[id, ...items.filter((_, i) => !isId(i))].join(', ')})`;
  const values = rows.map((row, i) =>
    listOf(
      rowidOf(i),
      row.map(value => sourceOf(sql, value)),
    ),
  );
  const columnList = listOf(quoteName(idColumn), names.map(quoteName));
  return `${sql.slice(0, start)} ${columnList} VALUES ${values.join(', ')} ${sql.slice(end)}`;
}
