/** The parent key of a foreign key. For a given key value, it compares the row at the restore point with the live row. */

import { isBytes } from '../../base/lib/bytes.ts';
import { foldCase, quoteName } from '../../base/sql/quote.ts';
import { SourceText, textOf, type SourceValue } from '../transfer/source-database.ts';
import type { DatabaseComparison } from './comparison.ts';
import { hasRowid, type RowidHistory } from './key-history.ts';
import { readCounters, type UndoRow } from './reader.ts';
import type { TableReversal } from './reversal.ts';
import { RowIds, type RowId } from './row-ids.ts';
import { toRowId, isSameValue, lookUpByKey, type StoredRow } from './rows.ts';
import { hasColumn, referencedKey } from './schema.ts';
import type { ForeignKey, KeyColumn, UndoTable, DatabaseVersion } from './schema.ts';

/**
 * - `same`: a UUID or another unique value identifies the row, or neither state has one with this key.
 * - `absent`: the other state has no row with this key.
 * - `similar`: all values match, or a unique foreign key does.
 * - `changed`: the values differ, and nothing shows that the row was only edited.
 * - `replaced`: the values differ, and the history shows that another row has taken over the key.
 * - `edited`: the key comes from AUTOINCREMENT, and at least half of the values match.
 * - `rewritten`: the key comes from AUTOINCREMENT, but most values differ or a counter is known to have been lowered.
 */
export type RowSimilarity = 'same' | 'absent' | 'similar' | 'changed' | 'replaced' | 'edited' | 'rewritten';

export interface RowComparison {
  readonly id: RowId | undefined;
  readonly similarity: RowSimilarity;
  readonly isMoved: boolean;
  /** The row's foreign keys that have different values in the two states. */
  readonly changedKeys: readonly ForeignKey[];
}

interface ParentTable {
  readonly side: DatabaseVersion;
  readonly table: UndoTable;
  readonly key: readonly KeyColumn[];
}

/** The state of a table's AUTOINCREMENT counter. `suspect`: it looks intact, but another table's counter was lowered. */
type AutoincrementState = 'none' | 'intact' | 'suspect';

/** How many of the newest rows to search for one that was never deleted. If none is found, any key may have been reused. */
const MAX_UNDELETED_SEARCH_ROWS = 1000;

export class ParentKey {
  /** The case-folded name of the parent table. */
  readonly #tableName: string;
  /** The state of the parent table's AUTOINCREMENT counter. Valid after `readHistory`. */
  autoincrementState: AutoincrementState = 'none';
  readonly #comparison: DatabaseComparison;
  readonly #parent: ParentTable | undefined;
  readonly #otherParent: ParentTable | undefined;
  readonly #reversal: TableReversal | undefined;
  /** The columns that exist in both states, with their names in this state and in the other. */
  readonly #commonColumns: readonly (readonly [string, string])[];
  #history: Promise<RowidHistory | undefined> | undefined = undefined;
  #newestUndeleted: UndoRow[] | undefined = undefined;

  /** `state` selects the schema that defines the foreign key. The rows that `reversal` updates count as reverted. */
  constructor(
    comparison: DatabaseComparison,
    state: 'historical' | 'live',
    foreignKey: ForeignKey,
    reversal?: TableReversal,
  ) {
    const own = parentIn(comparison[state], foreignKey);
    const other = parentIn(comparison[state === 'historical' ? 'live' : 'historical'], foreignKey);
    this.#tableName = foreignKey.parent;
    this.#comparison = comparison;
    this.#parent = own;
    this.#otherParent = other;
    this.#reversal = reversal;
    this.#commonColumns = own === undefined || other === undefined ? [] : commonColumns(own.table, other.table);
  }

  get foreignKeys(): readonly ForeignKey[] {
    return this.#parent?.table.foreignKeys ?? [];
  }

  /** Returns the rowid history. Undefined if it is unavailable or the table has no rowids: any key may then be reused. */
  readHistory(): Promise<RowidHistory | undefined> {
    return (this.#history ??= this.#readHistory());
  }

  async #readHistory(): Promise<RowidHistory | undefined> {
    const own = this.#parent;
    const evidence = own && hasRowid(own.table) ? await this.#comparison.keyReuseEvidence() : undefined;
    if (own === undefined || evidence === undefined) return undefined;
    const { sequences } = await readCounters(this.#comparison.historical.reader);
    const isRowid = !own.table.hasImplicitRowid && own.key.every(({ name }) => keyIncludes(own.table.primaryKey, name));
    if (isRowid && sequences.has(this.#tableName) && !evidence.loweredCounters.has(this.#tableName))
      this.autoincrementState = evidence.loweredCounters.size > 0 ? 'suspect' : 'intact';
    return evidence.tables.get(this.#tableName);
  }

  /** For each key in `tuples` (one batch), returns that row's values of a foreign key; undefined if it refers to nothing. */
  async foreignKeyValues({ columns }: ForeignKey, tuples: readonly UndoRow[]): Promise<(UndoRow | undefined)[]> {
    const rows = await lookUpParentRows(this.#parent, tuples, columns);
    return rows.map(row => (row?.values.includes(null) === false ? row.values : undefined));
  }

  /** Compares the rows that have each key in the two states. `tuples` must be at most one batch. */
  async compare(tuples: readonly UndoRow[]): Promise<RowComparison[]> {
    const columns = this.#commonColumns.map(([name]) => name);
    const otherColumns = this.#commonColumns.map(([, name]) => name);
    const [owns, others] = [
      await lookUpParentRows(this.#parent, tuples, columns),
      await lookUpParentRows(this.#otherParent, tuples, otherColumns),
    ];
    const reverted = await this.#revertedIds(tuples);
    const found: RowComparison[] = [];
    for (const [position, tuple] of tuples.entries()) {
      const [own, other] = [owns[position], others[position]];
      if (own === undefined || other === undefined) {
        // A reference that dangles in both states is ignored: the undo does not make it worse.
        const similarity = own === other ? 'same' : other === undefined ? 'absent' : 'changed';
        found.push({ id: own?.id, similarity, isMoved: false, changedKeys: [] });
        continue;
      }
      const id = reverted[position];
      const values = id === undefined ? other.values : this.#reversal!.revertedValues(id, columns, own.values);
      const changed = columns.filter((_name, i) => !isSameValue(own.values[i]!, values[i]!)).map(foldCase);
      const kept = columns
        .filter((name, i) => own.values[i] !== null && !changed.includes(foldCase(name)))
        .map(foldCase);
      found.push({
        id: own.id,
        similarity: await this.#similarity(own.id, tuple, kept, changed),
        isMoved: own.id !== other.id,
        changedKeys: this.foreignKeys.filter(key => key.columns.some(name => changed.includes(foldCase(name)))),
      });
    }
    return found;
  }

  async #revertedIds(tuples: readonly UndoRow[]): Promise<(RowId | undefined)[]> {
    const reversal = this.#reversal;
    if (reversal === undefined || reversal.updated.length === 0 || this.#parent === undefined) return [];
    const holders = await lookUpByKey(this.#parent.side.reader, reversal.table, this.#parent.key, tuples, []);
    return holders.map(rows => rows.find(({ id }) => reversal.updated.has(id))?.id);
  }

  /** Returns the keys of the unchanged rows with the highest rowids that were never deleted, highest first. */
  async newestUndeleted(): Promise<UndoRow[]> {
    const history = await this.readHistory();
    if (history === undefined) return [];
    const { updated } = await this.#comparison.changes(this.#tableName);
    return (this.#newestUndeleted ??= await this.#newestKeysExcept(RowIds.of(history.vacatedRowids, updated)));
  }

  async #newestKeysExcept(excluded: RowIds): Promise<UndoRow[]> {
    const { side, table, key } = this.#parent!;
    const rowid = quoteName(table.key[0]!.name);
    const from = `FROM ${quoteName(table.name)} ORDER BY ${rowid} DESC LIMIT ${excluded.length + MAX_UNDELETED_SEARCH_ROWS}`;
    const rows = await side.reader.select([rowid, ...key.map(({ name }) => quoteName(name))], from);
    const others = rows.filter(row => !excluded.has(toRowId(row.slice(0, 1))) && !row.includes(null));
    return others.slice(0, MAX_UNDELETED_SEARCH_ROWS).map(row => row.slice(1));
  }

  /** `kept` and `changed` are case-folded column names. A column that is NULL in both states is in neither. */
  async #similarity(
    id: RowId,
    tuple: UndoRow,
    kept: readonly string[],
    changed: readonly string[],
  ): Promise<RowSimilarity> {
    const { table, key } = this.#parent!;
    const isReference = ({ name }: KeyColumn): boolean =>
      table.foreignKeys.some(({ columns }) => columns.some(column => foldCase(column) === foldCase(name)));
    // A UUID is never reused, so it identifies the row. A UUID foreign key does not: in (tenant UUID, number), the number
    // can be reused.
    if (tuple.every(isUuid) || tuple.some((value, i) => isUuid(value) && !isReference(key[i]!))) return 'same';
    const values = kept.filter(name => !keyIncludes(key, name));
    const uniques = table.uniqueKeys.filter(unique => unique.every(({ name }) => values.includes(foldCase(name))));
    if (uniques.some(unique => !unique.some(isReference))) return 'same';
    if (uniques.length > 0 || changed.length === 0) return 'similar';
    const history = await this.readHistory();
    if (history?.reused.has(id) === true) return 'replaced';
    if (history === undefined || this.autoincrementState === 'none') return 'changed';
    // If no row has survived, distrust the counter: one commit can empty a table, reset its counter and raise it again.
    if ((await this.newestUndeleted()).length === 0) return 'changed';
    return this.autoincrementState === 'intact' && values.length >= changed.length ? 'edited' : 'rewritten';
  }
}

/** Pairs the columns of two versions of a table. A new name at the same position counts as a rename, so its values are compared too. */
function commonColumns(own: UndoTable, other: UndoTable): [string, string][] {
  return own.columns.flatMap((name, position): [string, string][] => {
    if (hasColumn(other, name)) return [[name, name]];
    const renamed = other.columns[position];
    return renamed === undefined || hasColumn(own, renamed) ? [] : [[name, renamed]];
  });
}

/** Returns undefined if the parent table or one of the referenced columns is missing. */
function parentIn(side: DatabaseVersion, foreignKey: ForeignKey): ParentTable | undefined {
  const table = side.schema.table(foreignKey.parent);
  const key = table && referencedKey(table, foreignKey);
  return table && key && { side, table, key };
}

async function lookUpParentRows(
  parent: ParentTable | undefined,
  tuples: readonly UndoRow[],
  columns: readonly string[],
): Promise<(StoredRow | undefined)[]> {
  if (parent === undefined) return [];
  return (await lookUpByKey(parent.side.reader, parent.table, parent.key, tuples, columns)).map(([row]) => row);
}

const keyIncludes = (key: readonly KeyColumn[], name: string): boolean =>
  key.some(part => foldCase(part.name) === foldCase(name));

const UUID = /^[\da-f]{8}(?:-?[\da-f]{4}){3}-?[\da-f]{12}$/i;

const isUuid = (value: SourceValue): boolean =>
  value instanceof SourceText ? UUID.test(textOf(value)) : isBytes(value) && value.length === 16;
