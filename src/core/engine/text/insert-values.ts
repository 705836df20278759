/** Adds rowids to the text of an `INSERT ... VALUES` statement that SQLite has already compiled. */

import { foldCase, quoteName } from '../../../base/sql/quote.ts';
import { statementWords, type Word } from '../../../base/sql/words.ts';

/** The comma-separated items between a pair of parentheses. */
type List = readonly (readonly Word[])[];

export interface InsertValues {
  readonly sql: string;
  /** The case-folded name of the table. */
  readonly table: string;
  readonly columns: List | undefined;
  /** Has one empty row for DEFAULT VALUES. */
  readonly rows: readonly List[];
  /** The offsets of the column list or VALUES, and of the end of the last row. */
  readonly start: number;
  readonly end: number;
}

class WordReader {
  readonly #words: readonly Word[];
  #position = 0;

  constructor(sql: string) {
    this.#words = statementWords(sql);
  }

  get next(): Word | undefined {
    return this.#words[this.#position];
  }

  /** The offset at which the last word that was read ends. */
  get offset(): number {
    return this.#words[this.#position - 1]!.end;
  }

  take(): Word {
    return this.#words[this.#position++]!;
  }

  skip(keyword: string): boolean {
    const isNext = this.next?.keyword === keyword;
    if (isNext) this.#position++;
    return isNext;
  }

  /** Reads a list whose opening parenthesis has been read. */
  takeList(): List {
    const items: Word[][] = [[]];
    for (let depth = 0; this.next !== undefined;) {
      const word = this.take();
      if (word.keyword === '(') depth++;
      else if (word.keyword === ')' && depth-- === 0) break;
      if (word.keyword === ',' && depth === 0) items.push([]);
      else items.at(-1)!.push(word);
    }
    return items;
  }
}

/** Returns undefined for any other statement. */
export function parseInsertValues(sql: string): InsertValues | undefined {
  const reader = new WordReader(sql);
  if (!reader.skip('insert') && !reader.skip('replace')) return undefined;
  if (reader.skip('or')) reader.take();
  if (!reader.skip('into')) return undefined;
  let table = reader.take().name;
  if (reader.skip('.')) table = reader.take().name;
  if (reader.skip('as')) reader.take();
  const start = reader.offset;
  if (reader.skip('default') && reader.skip('values'))
    return { sql, table, columns: [], rows: [[]], start, end: reader.offset };
  const columns = reader.skip('(') ? reader.takeList() : undefined;
  if (!reader.skip('values')) return undefined;
  const rows: List[] = [];
  while (reader.skip('(')) {
    rows.push(reader.takeList());
    reader.skip(',');
  }
  const { next, offset: end } = reader;
  const isCompound = next !== undefined && next.keyword !== 'on' && next.keyword !== 'returning';
  return isCompound ? undefined : { sql, table, columns, rows, start, end };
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
  const names = columns?.map(([word]) => word!.name) ?? declared;
  const idNames = [foldCase(idColumn), ...ROWID_NAMES.filter(name => !declared.includes(name))];
  const isId = (position: number): boolean => idNames.includes(names[position]!);
  const isNull = (value: readonly Word[]): boolean => value.length === 1 && value[0]!.keyword === 'null';
  // Without a column list, generated columns have no values.
  if (rows.some(row => row.length !== names.length || row.some((value, i) => isId(i) && !isNull(value))))
    return undefined;
  const listOf = (id: string, items: readonly string[]): string =>
    `(${[id, ...items.filter((_, i) => !isId(i))].join(', ')})`;
  const textOf = (value: readonly Word[]): string => sql.slice(value[0]!.start, value.at(-1)!.end);
  const values = rows.map((row, i) => listOf(rowidOf(i), row.map(textOf)));
  const columnList = listOf(quoteName(idColumn), names.map(quoteName));
  return `${sql.slice(0, start)} ${columnList} VALUES ${values.join(', ')} ${sql.slice(end)}`;
}
