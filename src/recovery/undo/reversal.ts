/** The rows that one log entry changed in one table, and which of them can be reverted. */

import { foldCase } from '../../base/sql/quote.ts';
import { RowsByReason, type Reason } from './advice.ts';
import type { DatabaseComparison } from './comparison.ts';
import type { RowReader, UndoRow } from './reader.ts';
import { RowIds, type RowId } from './row-ids.ts';
import {
  batches,
  toRowId,
  isSameRow,
  isSameValue,
  describeRows,
  readRows,
  rowsById,
  highestRowid,
  isSameOptionalRow,
} from './rows.ts';
import { columnsOf, type UndoTable } from './schema.ts';

/** How reverting a row changes some of its columns. `from` or `to` is undefined if the row is absent or any value is NULL. */
export interface ValueChange {
  readonly id: RowId;
  readonly from: UndoRow | undefined;
  readonly to: UndoRow | undefined;
}

export const KEY_IN_USE_REASON = 'their keys or UNIQUE values are already in use';
const CHANGED_LATER_REASON = 'later writes changed them';
const OTHER_COLUMNS_CHANGED_REASON: Reason = {
  cause: 'later writes changed other columns of them',
  condition: 'to revert them too',
  option: 'merge',
};
const DELETED_LATER_REASON = 'later writes deleted them';
const RESTORED_LATER_REASON = 'later writes gave them their earlier state';
const DUPLICATE_REASON = 'identical rows may have been added later';
const RENUMBERED_REASON: Reason = {
  cause: 'the table has no primary key, and later writes or a VACUUM changed them or their rowids',
  condition: 'if no VACUUM has run',
  option: 'trustKeys',
};

/** The changes that an entry made to a table, regardless of later commits. */
interface OriginalChanges {
  readonly inserted: RowIds;
  readonly deleted: RowIds;
  readonly updated: RowIds;
  /** The case-folded names of the columns that differ in an updated row. */
  readonly columns: Set<string>;
}

export interface ReversalOptions {
  readonly comparison: DatabaseComparison;
  /** The state after the entry. */
  readonly after: RowReader;
  readonly merge: boolean;
  readonly mayBeVacuumed: boolean;
}

export class TableReversal {
  /** The table, keyed by its declared primary key if it has one, because REPLACE and VACUUM change hidden rowids. */
  readonly table: UndoTable;
  /** The columns of the rows that `rows()` yields. */
  readonly columns: readonly string[];
  /** The table's columns at the time of the entry. Only these identify a row, because a migration may have filled newer ones. */
  readonly originalColumns: readonly string[];
  /** The rows that the entry inserted, deleted and updated, without the conflicts. */
  readonly inserted: RowIds = new RowIds();
  readonly deleted: RowIds = new RowIds();
  readonly updated: RowIds = new RowIds();
  /** The updated rows that differ so much that the entry may have deleted them and reused their keys. */
  readonly possiblyReplaced: RowIds = new RowIds();
  /** The rows that cannot be reverted, grouped by reason. */
  readonly conflicts: RowsByReason = new RowsByReason();
  /** The rows that have their earlier values again, either through a revert or by chance. */
  readonly alreadyReverted: RowIds = new RowIds();
  readonly originalChanges: OriginalChanges = {
    inserted: new RowIds(),
    deleted: new RowIds(),
    updated: new RowIds(),
    columns: new Set(),
  };
  readonly #storedTable: UndoTable;
  /** `comparison.historical` is the state before the entry. */
  readonly #comparison: DatabaseComparison;
  readonly afterReader: RowReader;
  /** The rows whose reverted values differ from those before the entry, because they keep later changes or need a new hidden rowid. */
  readonly #rowOverrides = new Map<RowId, UndoRow>();
  readonly #updatedColumns = new Set<string>();
  /** The deleted and updated rows that are conflicts, and that `takeUnrestored` has not returned yet. */
  #unrestored = new RowIds();

  private constructor(table: UndoTable, isKeyed: boolean, comparison: DatabaseComparison, afterReader: RowReader) {
    this.table = isKeyed ? { ...table, key: table.primaryKey } : table;
    this.columns = columnsOf(table);
    this.originalColumns = comparison.historical.schema.table(table.name)!.columns;
    this.#storedTable = table;
    this.#comparison = comparison;
    this.afterReader = afterReader;
  }

  /** `ids` must include every row that the entry changed. With `isKeyed`, they are primary keys, not hidden rowids. */
  static async of(
    { table, ids, isKeyed }: { readonly table: UndoTable; readonly ids: RowIds; readonly isKeyed: boolean },
    options: ReversalOptions,
  ): Promise<TableReversal> {
    const { comparison, after } = options;
    const reversal = new TableReversal(table, isKeyed, comparison, after);
    for (const batch of batches(ids)) {
      const read = (reader: RowReader): Promise<Map<RowId, UndoRow>> =>
        rowsById(reader, reversal.table, reversal.columns, batch);
      const states = [await read(comparison.historical.reader), await read(after), await read(comparison.live.reader)];
      for (const id of batch) reversal.#classifyRow(id, options, ...states.map(rows => rows.get(id)));
    }
    if (table.hasImplicitRowid && !isKeyed) await reversal.#skipDuplicates();
    if (table.hasImplicitRowid) await reversal.#assignRowids();
    return reversal;
  }

  /** The live rows to delete. An updated row is deleted and inserted again, so that rows can swap unique values. */
  get idsToDelete(): RowIds {
    return RowIds.of(this.inserted, this.updated);
  }

  /** The keys that the rows from `rows()` have once they are inserted. */
  get idsToInsert(): RowIds {
    const ids = RowIds.of(this.updated);
    const isMovable = this.table === this.#storedTable && this.table.hasImplicitRowid;
    for (const id of this.deleted) {
      ids.add(isMovable && this.#rowOverrides.has(id) ? toRowId(this.#rowOverrides.get(id)!.slice(0, 1)) : id);
    }
    return ids;
  }

  /** Yields the rows to insert. */
  async *rows(): AsyncGenerator<UndoRow[]> {
    const ids = RowIds.of(this.deleted, this.updated);
    for await (const rows of readRows(this.#comparison.historical.reader, this.table, this.columns, ids)) {
      yield rows.filter(({ id }) => ids.has(id)).map(({ id, values }) => this.#rowOverrides.get(id) ?? values);
    }
  }

  willWrite(id: RowId): boolean {
    return this.deleted.has(id) || this.updated.has(id);
  }

  /** Returns a row's values in `columns` after the revert. `before` holds the same columns from before the entry. */
  revertedValues(id: RowId, columns: readonly string[], before: UndoRow): UndoRow {
    const override = this.#rowOverrides.get(id);
    if (override === undefined) return before;
    return columns.map((name, i) => {
      const position = this.columns.findIndex(other => foldCase(other) === foldCase(name));
      return position === -1 ? before[i]! : override[position]!;
    });
  }

  /** Yields batches of the reverted rows whose values in these columns change. */
  async *valueChanges(columns: readonly string[]): AsyncGenerator<ValueChange[]> {
    const { historical, live } = this.#comparison;
    const isGenerated = (name: string): boolean => !this.columns.some(other => foldCase(other) === foldCase(name));
    const mayDiffer = columns.some(name => isGenerated(name) || this.#updatedColumns.has(foldCase(name)));
    for (const batch of batches(RowIds.of(this.inserted, this.deleted, mayDiffer ? this.updated : []))) {
      const then = await rowsById(historical.reader, this.table, columns, batch);
      const now = await rowsById(live.reader, this.table, columns, batch);
      const moves = batch.map((id): ValueChange => {
        const to = then.has(id) ? this.revertedValues(id, columns, then.get(id)!) : undefined;
        const from = this.deleted.has(id) ? undefined : now.get(id);
        return { id, from: from?.includes(null) ? undefined : from, to: to?.includes(null) ? undefined : to };
      });
      yield moves.filter(({ from, to }) => !isSameOptionalRow(from, to));
    }
  }

  /** Marks a row as a conflict, so that it is not reverted. Returns false if it was not going to be reverted anyway. */
  skip(id: RowId, reason: Reason): boolean {
    const isReverted = [this.inserted, this.deleted, this.updated].some(ids => ids.delete(id));
    if (isReverted) this.#addConflict(id, reason);
    return isReverted;
  }

  /** Returns the deleted and updated rows that became conflicts since the last call. Their earlier values will not be restored. */
  takeUnrestored(): RowIds {
    const ids = this.#unrestored;
    this.#unrestored = new RowIds();
    return ids;
  }

  #addConflict(id: RowId, reason: Reason): void {
    this.conflicts.add(reason, id);
    if (reason !== DUPLICATE_REASON && !this.originalChanges.inserted.has(id)) this.#unrestored.add(id);
  }

  async notes(): Promise<string[]> {
    const notes: string[] = [];
    for (const { reason, ids } of this.conflicts.groups) notes.push(await this.#note(reason, ids));
    return notes;
  }

  async alreadyRevertedNotes(): Promise<string[]> {
    return this.alreadyReverted.length === 0 ? [] : [await this.#note(RESTORED_LATER_REASON, this.alreadyReverted)];
  }

  async #note(reason: Reason, ids: RowIds): Promise<string> {
    // Fall back to the state after the entry, because a row that the entry inserted exists only there.
    const names = await describeRows(this.#comparison.historical.reader, this.table, ids, this.afterReader);
    return `${this.table.name}: some rows are not reverted because ${this.#comparison.advice.explain(reason)}: ${names}`;
  }

  #classifyRow(id: RowId, { merge, mayBeVacuumed }: ReversalOptions, ...rows: (UndoRow | undefined)[]): void {
    // Exclude a hidden rowid from the comparison, because it is not a value of the row.
    const hidden = Number(this.table.hasImplicitRowid);
    const [before, after, live] = rows.map(row => row?.slice(hidden));
    const isKeyless = hidden === 1 && this.table === this.#storedTable;
    if (isSameOptionalRow(before, after)) return;
    this.#recordOriginalChange(id, before, after);
    const newerCount = this.table.columns.length - this.originalColumns.length;
    const hasEarlierState = isSameOptionalRow(before?.slice(0, before.length - newerCount), live);
    // After a VACUUM, the rowid may belong to another row, so only equal values identify a row.
    if (mayBeVacuumed && this.table.primaryKey.length === 0 && !isSameOptionalRow(after, live)) {
      if (after !== undefined) return this.#addConflict(id, RENUMBERED_REASON);
      if (hasEarlierState) return this.#addConflict(id, DUPLICATE_REASON);
    }
    if (hasEarlierState) return void this.alreadyReverted.add(id);
    if (after === undefined) {
      this.deleted.add(id);
      if (live !== undefined && !isKeyless) this.skip(id, KEY_IN_USE_REASON);
    } else if (live === undefined) this.#addConflict(id, DELETED_LATER_REASON);
    else if (before === undefined) {
      if (isSameRow(after, live)) this.inserted.add(id);
      else this.#addConflict(id, CHANGED_LATER_REASON);
    } else {
      const wrote = before.map((value, i) => !isSameValue(value, after[i]!));
      const result = live.map((value, i) => (wrote[i] ? before[i]! : value));
      if (isSameRow(result, live)) return void this.alreadyReverted.add(id);
      if (!live.every((value, i) => !wrote[i] || isSameValue(value, after[i]!)))
        return this.#addConflict(id, CHANGED_LATER_REASON);
      if (!merge && !isSameRow(after, live)) return this.#addConflict(id, OTHER_COLUMNS_CHANGED_REASON);
      this.updated.add(id);
      const count = wrote.filter(Boolean).length;
      if (count > 1 && 2 * count >= wrote.length - newerCount - this.table.primaryKey.length)
        this.possiblyReplaced.add(id);
      for (const [i, isWritten] of wrote.entries())
        if (isWritten) this.#updatedColumns.add(foldCase(this.columns[i + hidden]!));
      const row = [...rows[2]!.slice(0, hidden), ...result];
      if (!isSameRow(row, rows[0]!)) this.#rowOverrides.set(id, row);
    }
  }

  #recordOriginalChange(id: RowId, before: UndoRow | undefined, after: UndoRow | undefined): void {
    const { inserted, deleted, updated, columns } = this.originalChanges;
    if (before === undefined) inserted.add(id);
    else if (after === undefined) deleted.add(id);
    else {
      updated.add(id);
      const names = this.columns.slice(Number(this.table.hasImplicitRowid));
      for (const [i, value] of before.entries()) if (!isSameValue(value, after[i]!)) columns.add(foldCase(names[i]!));
    }
  }

  /** In a table without a key, skips the deleted rows that have been reinserted. Only their values identify them. */
  async #skipDuplicates(): Promise<void> {
    if (this.deleted.length === 0) return;
    const { historical, live } = this.#comparison;
    const { table, originalColumns } = this;
    const { inserted, updated } = await this.#comparison.changes(table.owner);
    const newer = new Map<string, number>();
    for await (const rows of readRows(live.reader, table, originalColumns, RowIds.of(inserted, updated))) {
      for (const { id, values } of rows) {
        if (!this.inserted.has(id) && !this.updated.has(id))
          newer.set(toRowId(values), (newer.get(toRowId(values)) ?? 0) + 1);
      }
    }
    for await (const rows of readRows(
      historical.reader,
      table,
      originalColumns,
      newer.size > 0 ? RowIds.of(this.deleted) : [],
    )) {
      for (const { id, values } of rows) {
        const count = newer.get(toRowId(values)) ?? 0;
        if (count > 0 && this.skip(id, DUPLICATE_REASON)) newer.set(toRowId(values), count - 1);
      }
    }
  }

  /** Gives a new hidden rowid to each deleted row whose original rowid is in use. The other rows get theirs back. */
  async #assignRowids(): Promise<void> {
    const { historical, live } = this.#comparison;
    let last: bigint | undefined;
    for await (const rows of readRows(historical.reader, this.table, this.columns, this.deleted)) {
      const rowids = rows.map(({ values }) => toRowId(values.slice(0, 1)));
      const taken = await rowsById(live.reader, this.#storedTable, [], rowids);
      for (const [position, { id, values }] of rows.entries()) {
        if (!taken.has(rowids[position]!)) continue;
        last = (last ?? (await this.#highestRowid())) + 1n;
        this.#rowOverrides.set(id, values.with(0, last));
      }
    }
  }

  async #highestRowid(): Promise<bigint> {
    let highest = 0n;
    for (const { reader } of [this.#comparison.historical, this.#comparison.live]) {
      const rowid = (await highestRowid(reader, this.#storedTable)) ?? 0n;
      if (rowid > highest) highest = rowid;
    }
    return highest;
  }
}
