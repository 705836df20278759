/** Converts the output of the row diff into row keys that SQL statements can look up. */

import { viewOf } from '../../base/lib/bytes.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { fieldsOf, valuesOf } from '../../core/row-diff/index.ts';
import type { DiffRow, RowDelta, DiffTable as StoredTable } from '../../core/row-diff/index.ts';
import { virtualTableNameOf } from '../history/commit-differ.ts';
import { SourceText, type SourceValue } from '../transfer/source-database.ts';
import type { RowId } from './row-ids.ts';
import { toRowId } from './rows.ts';
import type { KeyColumn, UndoTable } from './schema.ts';

/** Returns the case-folded name of a table, or of the virtual table that it belongs to. */
export const owningTableName = (table: StoredTable): string =>
  foldCase(table.kind === 'shadow' ? virtualTableNameOf(table) : table.name);

/** Returns a row's values in the `key` columns, with text as its exact bytes. */
export function keyValues(row: DiffRow, key: readonly KeyColumn[]): SourceValue[] {
  const fields = fieldsOf(row);
  return key.map(({ name }) => {
    const field = fields[row.table.columns.findIndex(column => foldCase(column.name) === foldCase(name))]!;
    return typeof field === 'object' && field !== null && 'text' in field ? new SourceText(field.text) : field;
  });
}

export const rowIdOf = (row: DiffRow, { key }: UndoTable): RowId =>
  toRowId(row.rowid === undefined ? keyValues(row, key) : [row.rowid]);

/** An R-Tree node begins with its depth and its number of cells. A cell has a 64-bit id and 32-bit coordinates. */
const [NODE_COUNT_OFFSET, NODE_HEADER_BYTES, ID_BYTES, COORDINATE_BYTES] = [2, 4, 8, 4];

/** Yields the keys of the rows that a change to a table, or to its shadow tables, may have affected. */
export function* affectedIds({ before, after }: RowDelta, table: UndoTable): Generator<RowId> {
  for (const row of [before, after]) {
    if (row === undefined) continue;
    const { name } = row.table;
    if (table.kind === 'ordinary' || /_(?:content|rowid)$/i.test(name)) yield rowIdOf(row, table);
    else if (/_node$/i.test(name)) yield* rtreeCellIds(valuesOf(row)[1] as Uint8Array, table);
  }
}

/** Yields the row IDs in an R-Tree node. An interior node yields node numbers instead, which are harmless false positives. */
function* rtreeCellIds(node: Uint8Array, { columns, auxiliaryColumns }: UndoTable): Generator<RowId> {
  const view = viewOf(node);
  const cellBytes = ID_BYTES + COORDINATE_BYTES * (columns.length - 1 - auxiliaryColumns);
  for (let cell = 0; cell < view.getUint16(NODE_COUNT_OFFSET); cell++) {
    yield toRowId([view.getBigInt64(NODE_HEADER_BYTES + cell * cellBytes)]);
  }
}
