/** Recognizes tables that have only gained columns, as with ADD COLUMN (design rules, "Undo"). */

import { DqliteError } from '../../base/lib/errors.ts';
import { isSameSql } from '../../base/sql/definitions.ts';
import { foldCase, quoteName } from '../../base/sql/quote.ts';
import { isKeyword, nameOf, parseWordTrees, sourceOf, splitAtCommas } from '../../base/sql/word-tree.ts';
import { sqlLiteral } from '../transfer/insert.ts';
import { SourceDatabase } from '../transfer/source-database.ts';
import type { RowReader } from './reader.ts';
import { isSameDefinition, type DatabaseVersion, type UndoSchema, type UndoTable } from './schema.ts';

/** The value that an earlier row has in each added column, as SQL, by case-folded name. */
type AddedColumns = ReadonlyMap<string, string>;

const cache = new WeakMap<UndoTable, Map<string, AddedColumns | undefined>>();

/** Returns undefined unless `now` is `then` plus columns that SQLite could add to a table with rows. */
function addedColumns(then: UndoTable, now: UndoTable | undefined): AddedColumns | undefined {
  if (now === undefined) return undefined;
  return cache.getOrInsert(now, new Map()).getOrInsertComputed(then.sql, () => findAddedColumns(then, now));
}

/** Whether the rows of `then` can be written to `now`. */
export const acceptsRowsOf = (then: UndoTable, now: UndoTable | undefined): boolean =>
  now !== undefined && (isSameDefinition(then, now) || addedColumns(then, now) !== undefined);

/** Returns a note on the values that restored rows get, if the table has gained columns. */
export function addedColumnNotes(then: UndoTable, now: UndoTable | undefined): string[] {
  const names = addedColumns(then, now) === undefined ? [] : now!.columns.slice(then.columns.length);
  return names.length === 0
    ? []
    : [`${then.name}: restored rows get the default of each newer column: ${names.join(', ')}`];
}

/** Returns a reader of an earlier version whose rows have the defaults of the columns that were added since. */
export function withAddedColumns({ reader, schema }: DatabaseVersion, live: UndoSchema): RowReader {
  const missingValue = (table: string, column: string): string | undefined => {
    const then = schema.table(table);
    return then && addedColumns(then, live.table(table))?.get(foldCase(column));
  };
  return { ...reader, missingValue };
}

function findAddedColumns(then: UndoTable, now: UndoTable): AddedColumns | undefined {
  const oldNames = [...then.columns, ...then.generatedColumns];
  const count = now.columns.length + now.generatedColumns.length;
  const isComparable = then.kind === 'ordinary' && now.kind === 'ordinary' && then.key.length > 0;
  if (!isComparable || count <= oldNames.length || JSON.stringify(then.key) !== JSON.stringify(now.key))
    return undefined;
  const terms = parseWordTrees(now.sql);
  const list = terms.find(term => Array.isArray(term))!;
  // The columns precede the table's constraints.
  const columns = splitAtCommas(list).slice(0, count);
  const endOf = (position: number): number => columns[position - 1]!.at(-1)!.end;
  if (!isSameSql(then.sql, now.sql.slice(0, endOf(oldNames.length)) + now.sql.slice(endOf(count)))) return undefined;

  const added = columns.slice(oldNames.length).map(one => ({ name: nameOf(one[0]), sql: sourceOf(now.sql, one) }));
  const stored = added.filter(({ name }) => now.columns.includes(name));
  // The value of a generated column is unknown until the row is written, so no constraint that undo checks may use one.
  const constrained = [
    ...now.uniqueKeys.flat().map(({ name }) => name),
    ...now.foreignKeys.flatMap(key => key.columns),
  ];
  if (added.some(column => !stored.includes(column) && constrained.includes(column.name))) return undefined;

  const isStrict = terms.slice(terms.indexOf(list)).some(term => isKeyword(term, 'strict'));
  const table = quoteName(now.name);
  using scratch = SourceDatabase.openScratch();
  try {
    for (const sql of [
      'PRAGMA foreign_keys = ON',
      'PRAGMA ignore_check_constraints = ON',
      `CREATE TABLE ${table} (${oldNames.map(name => `${quoteName(name)} ANY`).join(', ')})${isStrict ? ' STRICT' : ''}`,
      `INSERT INTO ${table} DEFAULT VALUES`,
      ...added.map(column => `ALTER TABLE ${table} ADD ${column.sql}`),
    ])
      scratch.exec(sql);
    const defaultOf = (name: string): string =>
      sqlLiteral([...scratch.query(`SELECT ${quoteName(name)} FROM ${table}`)][0]![0]!);
    return new Map(stored.map(({ name }) => [foldCase(name), defaultOf(name)]));
  } catch (error) {
    if (error instanceof DqliteError) return undefined;
    throw error;
  }
}
