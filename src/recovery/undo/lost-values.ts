/** Finds the rows of other tables into which the reverted entry copied old values that the revert cannot restore. */

import { isBytes } from '../../base/lib/bytes.ts';
import { SourceText, textOf, type SourceValue } from '../transfer/source-database.ts';
import type { RowReader, UndoRow } from './reader.ts';
import type { TableReversal } from './reversal.ts';
import { addToGroup, RowIds, type RowId } from './row-ids.ts';
import { batches, toRowId, isSameValue, rowsById } from './rows.ts';

export interface VersionReaders {
  readonly before: RowReader;
  readonly after: RowReader;
}

export class LostValues {
  /** The name of the table from which the values were deleted or overwritten. */
  readonly source: string;
  readonly #versions: VersionReaders;
  /** For each lost string or BLOB, the number of rows that lost it. Numbers are not counted, because they often match by chance. */
  readonly #counts = new Map<string, number>();
  /** For each lost value, the lost values that come directly after it in the same row. */
  readonly #nextLostValues = new Map<string, Set<string>>();

  private constructor(source: string, versions: VersionReaders) {
    this.source = source;
    this.#versions = versions;
  }

  static async of(reversal: TableReversal, ids: Iterable<RowId>, versions: VersionReaders): Promise<LostValues> {
    const lost = new LostValues(reversal.table.name, versions);
    for (const batch of batches(ids)) {
      const [before, after] = await readBothVersions(reversal, batch, versions);
      for (const [id, row] of before) lost.#addLostRow(differingValues(row, after.get(id)));
    }
    return lost;
  }

  /**
   * Returns the rows into which the entry may have copied lost values. A row qualifies if it received two adjacent values of
   * one lost row, or a lost string that the entry wrote to no more rows than lost it.
   */
  async findCopiesIn(reversal: TableReversal): Promise<RowIds> {
    const holders = new RowIds();
    if (this.#counts.size + this.#nextLostValues.size === 0) return holders;
    const byValue = new Map<string, RowIds>();
    for (const batch of batches(RowIds.of(reversal.originalChanges.inserted, reversal.originalChanges.updated))) {
      const [before, after] = await readBothVersions(reversal, batch, this.#versions);
      for (const [id, row] of after) {
        const values = differingValues(row, before.get(id)).flatMap(value => [
          comparisonKey(value),
          ...jsonValues(value),
        ]);
        for (const value of values) {
          if (this.#counts.has(value)) addToGroup(byValue, value, id);
          const next = this.#nextLostValues.get(value);
          if (next !== undefined && values.some(other => next.has(other))) holders.add(id);
        }
      }
    }
    for (const [value, ids] of byValue)
      if (ids.length <= this.#counts.get(value)!) for (const id of ids) holders.add(id);
    return holders;
  }

  #addLostRow(row: UndoRow): void {
    const strings = new Set(row.filter(value => typeof value === 'object').map(comparisonKey));
    for (const value of strings) this.#counts.set(value, (this.#counts.get(value) ?? 0) + 1);
    const values = [...new Set(row.map(comparisonKey))];
    for (const [i, next] of values.slice(1).entries())
      this.#nextLostValues.set(values[i]!, (this.#nextLostValues.get(values[i]!) ?? new Set<string>()).add(next));
  }
}

async function readBothVersions(
  { table, originalColumns }: TableReversal,
  ids: readonly RowId[],
  { before, after }: VersionReaders,
): Promise<[Map<RowId, UndoRow>, Map<RowId, UndoRow>]> {
  return [await rowsById(before, table, originalColumns, ids), await rowsById(after, table, originalColumns, ids)];
}

const differingValues = (row: UndoRow, other: UndoRow | undefined): UndoRow =>
  row.filter((value, i) => value !== null && (other === undefined || !isSameValue(value, other[i]!)));

/** Converts a value to a string that ignores its type, because a column in another table can have a different affinity. */
const comparisonKey = (value: SourceValue): string =>
  value instanceof SourceText ? textOf(value) : isBytes(value) ? toRowId([value]) : String(value);

/** Returns the scalar values in a JSON array or object, because a table of deleted rows often stores each row as JSON. */
function jsonValues(value: SourceValue): string[] {
  const text = value instanceof SourceText ? textOf(value) : '';
  if (!/^[[{]/.test(text)) return [];
  try {
    return Object.values(JSON.parse(text) as object).flatMap(item => (typeof item === 'object' ? [] : [String(item)]));
  } catch {
    return [];
  }
}
