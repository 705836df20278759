/**
 * An entry that changes a primary key moves a row: the old key appears as deleted or updated, and the new key as inserted or
 * updated. Reverting only the new key would lose the row. Comparing two versions does not show which rows moved, so any row that
 * may be the moved copy of an unrestored row is kept (design rules, "Moved rows").
 */

import { foldCase } from '../../base/sql/quote.ts';
import type { SourceValue } from '../transfer/source-database.ts';
import type { DatabaseComparison } from './comparison.ts';
import type { RowReader, UndoRow } from './reader.ts';
import type { TableReversal } from './reversal.ts';
import { RowIds, type RowId } from './row-ids.ts';
import { batches, toRowId, isSameValue, readRows, rowsById } from './rows.ts';

/** Each search reads all changed rows and follows a chain of moves by one step. After this many, no candidate row is reverted. */
const MAX_SEARCHES = 8;

const isTextOrBlob = (value: SourceValue): boolean => typeof value === 'object';

/** Returns a row's non-NULL values as cells: strings that combine the column position and the value. */
const cellsOf = (row: UndoRow, isWanted: (value: SourceValue, position: number) => boolean = () => true): string[] =>
  row.flatMap((value, i) => (value !== null && isWanted(value, i) ? [`${i} ${toRowId([value])}`] : []));

export class MovedRows {
  /** Whether some deleted row is neither restored nor found under another key, so that it may have moved to another table. */
  hasMissingRow = false;
  readonly #reversal: TableReversal;
  readonly #comparison: DatabaseComparison;
  readonly #afterReader: RowReader;
  readonly #trustKeys: boolean;
  /** The columns outside the primary key. */
  readonly #nonKeyColumns: readonly string[];
  /** The number of unrestored rows, keyed by their non-key values. */
  readonly #unrestoredCounts = new Map<string, number>();
  /** The rows that were not found under another key, and that `takeMissing` has not returned yet. */
  #missingRows: RowId[] = [];
  #searchCount = 0;

  constructor(reversal: TableReversal, comparison: DatabaseComparison, afterReader: RowReader, trustKeys: boolean) {
    const { primaryKey } = reversal.table;
    this.#reversal = reversal;
    this.#comparison = comparison;
    this.#afterReader = afterReader;
    this.#trustKeys = trustKeys;
    this.#nonKeyColumns = reversal.originalColumns.filter(column => !primaryKey.some(({ name }) => name === column));
  }

  /** Returns the rows not to revert: each may be the moved copy of a row that became unrestorable since the last call. */
  async takeMovedCopies(): Promise<RowIds> {
    const { inserted, updated, originalChanges } = this.#reversal;
    const unrestored = [...this.#reversal.takeUnrestored()].filter(
      id => !this.#trustKeys || originalChanges.deleted.has(id),
    );
    if (unrestored.length === 0) return new RowIds();
    const candidates = RowIds.of(inserted, this.#trustKeys ? [] : updated);
    if (++this.#searchCount > MAX_SEARCHES) {
      this.hasMissingRow = true;
      return candidates;
    }
    const rows = await this.#readNonKeyValues(this.#comparison.historical.reader, unrestored);
    const stayed = await this.#takeUnmoved(rows);
    const copies = await this.#takeExactCopies(rows);
    this.#missingRows = [...this.#missingRows, ...stayed.keys(), ...rows.keys()];
    // A row that seems unmoved may still have moved, if the entry also changed its unique value and reused its key.
    const holders = RowIds.of(copies, await this.#findSimilar(stayed, inserted), await this.#takeEditedCopies(rows));
    if (rows.size === 0) return holders;
    this.hasMissingRow ||= [...rows.keys()].some(id => originalChanges.deleted.has(id));
    // With both inserts and deletes, the entry may have shifted all keys, so any candidate may hold any row.
    if (originalChanges.inserted.length > 0 && originalChanges.deleted.length > 0) return candidates;
    return RowIds.of(holders, await this.#findSimilar(rows, candidates));
  }

  /** Returns the unrestored rows that were not found under another key, except those that an earlier call returned. */
  takeMissing(): RowId[] {
    return this.#missingRows.splice(0);
  }

  #readNonKeyValues(reader: RowReader, ids: Iterable<RowId>): Promise<Map<RowId, UndoRow>> {
    return rowsById(reader, this.#reversal.table, this.#nonKeyColumns, ids);
  }

  /** Removes and returns the updated `rows` that kept their key, as shown by a unique string in a column that the entry never updated. */
  async #takeUnmoved(rows: Map<RowId, UndoRow>): Promise<Map<RowId, UndoRow>> {
    const { inserted, updated, columns: written } = this.#reversal.originalChanges;
    const isUnwritten = this.#nonKeyColumns.map(name => !written.has(foldCase(name)));
    const stringsOf = ([id, row]: [RowId, UndoRow]): string[] =>
      updated.has(id) ? cellsOf(row, (value, i) => isUnwritten[i]! && isTextOrBlob(value)) : [];
    const unique = await this.#rowsByUniqueCell(
      this.#afterReader,
      RowIds.of(inserted, updated),
      [...rows].flatMap(stringsOf),
    );
    const stayed = new Map<RowId, UndoRow>();
    for (const [id, row] of rows) {
      if (!stringsOf([id, row]).some(cell => unique.has(cell))) continue;
      stayed.set(id, row);
      rows.delete(id);
    }
    return stayed;
  }

  /** Returns the live rows that equal one of `rows` except for the key, and removes the matched rows from `rows`. */
  async #takeExactCopies(rows: Map<RowId, UndoRow>): Promise<RowIds> {
    const { table, originalChanges } = this.#reversal;
    if (rows.size === 0) return new RowIds();
    const counts = new Map<string, number>();
    for (const values of rows.values()) {
      const content = toRowId(values);
      counts.set(content, 0);
      this.#unrestoredCounts.set(content, (this.#unrestoredCounts.get(content) ?? 0) + 1);
    }
    const copies = new RowIds();
    const ids = RowIds.of(originalChanges.inserted, this.#trustKeys ? [] : originalChanges.updated);
    for await (const batch of readRows(this.#comparison.live.reader, table, this.#nonKeyColumns, ids)) {
      for (const { id, values } of batch) {
        const content = toRowId(values);
        if (!counts.has(content)) continue;
        counts.set(content, counts.get(content)! + 1);
        copies.add(id);
      }
    }
    for (const [id, values] of rows)
      if (counts.get(toRowId(values))! >= this.#unrestoredCounts.get(toRowId(values))!) rows.delete(id);
    return copies;
  }

  /**
   * Finds deleted `rows` that were moved and edited, by a string that is unique both before and after the entry. Removes
   * them from `rows`, and returns the rows that now hold their values.
   */
  async #takeEditedCopies(rows: Map<RowId, UndoRow>): Promise<RowIds> {
    const { inserted, deleted, updated } = this.#reversal.originalChanges;
    const holders = new RowIds();
    const sought = [...rows].filter(([id]) => deleted.has(id) && inserted.length > 0);
    if (sought.length === 0) return holders;
    const values = sought.flatMap(([, row]) => cellsOf(row));
    const earlier = await this.#rowsByUniqueCell(
      this.#comparison.historical.reader,
      RowIds.of(deleted, updated),
      values,
    );
    const later = await this.#rowsByUniqueCell(this.#afterReader, RowIds.of(inserted, updated), values);
    for (const [id, row] of sought) {
      if (!cellsOf(row, isTextOrBlob).some(cell => earlier.has(cell) && later.has(cell))) continue;
      for (const cell of cellsOf(row)) if (later.has(cell)) holders.add(later.get(cell)!);
      rows.delete(id);
    }
    return holders;
  }

  /** For each of `cells` that occurs in exactly one of the rows `ids`, returns that row. */
  async #rowsByUniqueCell(reader: RowReader, ids: RowIds, cells: readonly string[]): Promise<Map<string, RowId>> {
    const [unseen, holders] = [new Set(cells), new Map<string, RowId>()];
    for await (const batch of readRows(
      reader,
      this.#reversal.table,
      this.#nonKeyColumns,
      cells.length > 0 ? ids : [],
    )) {
      for (const { id, values } of batch) {
        for (const cell of cellsOf(values)) {
          if (unseen.delete(cell)) holders.set(cell, id);
          else holders.delete(cell);
        }
      }
    }
    return holders;
  }

  /** Returns the candidates that gained a value lost by one of `rows`, or that are indistinguishable from a deleted row. */
  async #findSimilar(rows: ReadonlyMap<RowId, UndoRow>, candidates: RowIds): Promise<RowIds> {
    if (rows.size === 0 || candidates.length === 0) return new RowIds();
    const { inserted, deleted, columns: written } = this.#reversal.originalChanges;
    const isUnwritten = this.#nonKeyColumns.map(name => !written.has(foldCase(name)));
    const unwritten = (row: UndoRow): string => toRowId(row.filter((_value, i) => isUnwritten[i]));
    // Numbers can match by chance (`SET n = n + 1`), so if the entry only updated rows, compare the other columns too.
    const groupOf = (row: UndoRow, i: number): string =>
      inserted.length + deleted.length === 0 && typeof row[i] !== 'object' ? unwritten(row) : '';
    const differing = (row: UndoRow, other: UndoRow | undefined): string[] =>
      row.flatMap((value, i) =>
        value === null || (other !== undefined && isSameValue(value, other[i]!))
          ? []
          : [`${i} ${toRowId([value])}, ${groupOf(row, i)}`],
      );
    const [lost, deletedRows] = [new Set<string>(), new Set<string>()];
    for (const batch of batches(rows.keys())) {
      const successors = await this.#readNonKeyValues(this.#afterReader, batch);
      for (const id of batch) {
        for (const value of differing(rows.get(id)!, successors.get(id))) lost.add(value);
        if (deleted.has(id)) deletedRows.add(unwritten(rows.get(id)!));
      }
    }
    const found = new RowIds();
    for (const batch of batches(candidates)) {
      const later = await this.#readNonKeyValues(this.#afterReader, batch);
      const hasLostValue = (id: RowId, earlier?: UndoRow): boolean =>
        differing(later.get(id)!, earlier).some(value => lost.has(value));
      const suspects = batch.filter(id => hasLostValue(id));
      const earlier = await this.#readNonKeyValues(this.#comparison.historical.reader, suspects);
      for (const id of suspects) if (hasLostValue(id, earlier.get(id))) found.add(id);
      for (const id of batch) if (deletedRows.has(unwritten(later.get(id)!))) found.add(id);
    }
    return found;
  }
}
