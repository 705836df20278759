/**
 * Finds the changed rows of a table for the first check, by reading all its leaves in both versions. Unlike `diffRows`, it needs no
 * list of changed pages, so it also finds a row that the builder's diff has missed.
 */

import { PAGE_SIZE } from '../../pages/index.ts';
import { BtreeFile, isSameCell, rowidOf, TreeCursor, TreePage, type Cell } from '../../row-diff/index.ts';
import { isSameLeaf } from './check-trees.ts';
import { resultOf, type Pages } from './private-database.ts';

/** A row that may differ between two versions. Its rowid is undefined in a version that does not have it. */
export interface ChangedRowid {
  readonly before: bigint | undefined;
  readonly after: bigint | undefined;
}

/** Checking one changed row takes about as long as indexing this many rows. */
const ROWS_PER_CHANGE = 128;
/** This many changes are checked one by one in any table. */
const MIN_CHANGES = 256;
/** Limits the size of the changed rows, because their list and their entries are held in memory. */
const MAX_BYTES = 16 * 1024 * 1024;
/** An estimate of what the list needs for each row. */
const BYTES_PER_CHANGE = 64;

const buffers = [new Uint8Array(PAGE_SIZE), new Uint8Array(PAGE_SIZE)] as const;

/** Returns the number of rows in a page if `isSameLeaf` holds for its two versions, or else 0. */
function sameRowsIn(page: number, before: Pages, after: Pages): number {
  const bytes = before.page(page, buffers[0]);
  return isSameLeaf(bytes, after.page(page, buffers[1])) ? new TreePage(page, bytes, PAGE_SIZE).count : 0;
}

/**
 * Returns the rows that may differ, in rowid order, or undefined if they are too many or too large.
 * They include all rows with overflow pages, because SQLite can overwrite those without changing the cell.
 */
export function compareTables(before: Pages, after: Pages, root: number): ChangedRowid[] | undefined {
  const open = (db: Pages): TreeCursor => new TreeCursor(resultOf(BtreeFile.open(db)), root, true);
  const [old, now] = [open(before), open(after)];
  const changes: ChangedRowid[] = [];
  let [unchangedRows, changedBytes] = [0, 0];
  for (let [a, b] = [old.item, now.item]; a !== undefined || b !== undefined; a = old.item, b = now.item) {
    let sameRows = 0;
    if (typeof a === 'number' && a === b) sameRows = sameRowsIn(a, before, after);
    if (typeof a === 'object' && typeof b === 'object' && a.overflow === 0 && isSameCell(a, b)) sameRows = 1;
    if (sameRows > 0) {
      unchangedRows += sameRows;
      old.skip();
      now.skip();
    } else if (typeof a === 'number' || typeof b === 'number') {
      if (typeof a === 'number') resultOf(old.descend());
      if (typeof b === 'number') resultOf(now.descend());
    } else {
      const change = firstChangeOf(a && rowidOf(a), b && rowidOf(b));
      if (change.before !== undefined) changedBytes += skipRow(old);
      if (change.after !== undefined) changedBytes += skipRow(now);
      changes.push(change);
      if (changedBytes > MAX_BYTES || changes.length > MIN_CHANGES + unchangedRows / ROWS_PER_CHANGE) return undefined;
    }
  }
  return changes;
}

/** Moves past a row, and returns the memory that checking it may take. */
function skipRow(cursor: TreeCursor): number {
  const { payloadBytes } = cursor.item as Cell;
  cursor.skip();
  return payloadBytes + BYTES_PER_CHANGE;
}

/** Given the next rowid of each version, returns the change of the lower one. */
function firstChangeOf(before: bigint | undefined, after: bigint | undefined): ChangedRowid {
  if (before === undefined || after === undefined || before === after) return { before, after };
  return before < after ? { before, after: undefined } : { before: undefined, after };
}
