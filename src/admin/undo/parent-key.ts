/** The columns that a foreign key refers to. Compares the two rows that have a given key in the two states. */

import { fold, quoteName } from '../../lib/sql/quote.ts';
import { SourceText, textOf, type SourceValue } from '../transfer/source-database.ts';
import type { Comparison, Side } from './comparison.ts';
import { readCounters } from './counters.ts';
import { countOf, type Row } from './reader.ts';
import { RowIds, type RowId } from './row-ids.ts';
import { idOf, isSameValue, lookUp, type StoredRow } from './rows.ts';
import { hasColumn, type ForeignKey, type KeyColumn, type Table } from './schema.ts';

/**
 * - `same`: a UUID or another unique value identifies the row, or neither state has one with this key.
 * - `absent`: the other state has no row with this key.
 * - `similar`: all values match, or a unique foreign key does.
 * - `changed`: the values differ, and nothing shows that the row was only edited.
 * - `edited`: the key comes from AUTOINCREMENT, and at least half of the values match.
 * - `rewritten`: the key comes from AUTOINCREMENT, but most values differ or a counter is known to have been lowered.
 */
export type Likeness = 'same' | 'absent' | 'similar' | 'changed' | 'edited' | 'rewritten';

export interface RowComparison {
  readonly id: RowId | undefined;
  readonly likeness: Likeness;
  readonly isMoved: boolean;
  /** The row's foreign keys that have different values in the two states. */
  readonly changedKeys: readonly ForeignKey[];
}

interface Parent {
  readonly side: Side;
  readonly table: Table;
  readonly key: readonly KeyColumn[];
}

/** `suspect`: the table's AUTOINCREMENT counter looks intact, but that of another table was lowered. */
type Counter = 'none' | 'intact' | 'suspect';

/** The number of rows that are searched for one that has existed all along. Finding none errs on the safe side. */
const NEWEST_ROWS = 1000;

export class ParentKey {
  /** The case-folded name of the parent table. */
  readonly #table: string;
  readonly counter: Counter;
  readonly #comparison: Comparison;
  readonly #own: Parent | undefined;
  readonly #other: Parent | undefined;
  /** The columns that exist in both states, with their names in the own and the other state. */
  readonly #columns: readonly (readonly [string, string])[];
  #hasUnchangedRow: Promise<boolean> | undefined = undefined;

  private constructor(comparison: Comparison, table: string, counter: Counter, own?: Parent, other?: Parent) {
    this.#table = table;
    this.counter = counter;
    this.#comparison = comparison;
    this.#own = own;
    this.#other = other;
    this.#columns = own === undefined || other === undefined ? [] : commonColumns(own.table, other.table);
  }

  /** `state` is the state that defines the foreign key. */
  static async of(comparison: Comparison, state: 'past' | 'present', foreignKey: ForeignKey): Promise<ParentKey> {
    const own = parentIn(comparison[state], foreignKey);
    const other = parentIn(comparison[state === 'past' ? 'present' : 'past'], foreignKey);
    const isRowid = own?.table.hasHiddenKey === false && own.key.every(({ name }) => isIn(own.table.primaryKey, name));
    const counter = isRowid ? await counterOf(comparison, foreignKey.parent) : 'none';
    return new ParentKey(comparison, foreignKey.parent, counter, own, other);
  }

  get foreignKeys(): readonly ForeignKey[] {
    return this.#own?.table.foreignKeys ?? [];
  }

  get hasRowid(): boolean {
    const key = this.#own?.table.key[0];
    return key !== undefined && key.collation === undefined;
  }

  /** For each key in a batch, returns the values of one foreign key of its row. Undefined if it refers to nothing. */
  async references({ columns }: ForeignKey, tuples: readonly Row[]): Promise<(Row | undefined)[]> {
    const rows = await rowsIn(this.#own, tuples, columns);
    return rows.map(row => (row?.values.includes(null) === false ? row.values : undefined));
  }

  /** Takes one batch of keys. */
  async compare(tuples: readonly Row[]): Promise<RowComparison[]> {
    const columns = this.#columns.map(([name]) => name);
    const otherColumns = this.#columns.map(([, name]) => name);
    const [owns, others] = [await rowsIn(this.#own, tuples, columns), await rowsIn(this.#other, tuples, otherColumns)];
    const found: RowComparison[] = [];
    for (const [position, tuple] of tuples.entries()) {
      const [own, other] = [owns[position], others[position]];
      if (own === undefined || other === undefined) {
        // A reference that dangles in both states is ignored: the undo does not make it worse.
        const likeness = own === other ? 'same' : other === undefined ? 'absent' : 'changed';
        found.push({ id: own?.id, likeness, isMoved: false, changedKeys: [] });
        continue;
      }
      const changed = columns.filter((_name, i) => !isSameValue(own.values[i]!, other.values[i]!)).map(fold);
      const kept = columns.filter((name, i) => own.values[i] !== null && !changed.includes(fold(name))).map(fold);
      found.push({
        id: own.id,
        likeness: await this.#likeness(tuple, kept, changed),
        isMoved: own.id !== other.id,
        changedKeys: this.foreignKeys.filter(key => key.columns.some(name => changed.includes(fold(name)))),
      });
    }
    return found;
  }

  /** Returns the keys of the unchanged rows with the highest rowids, in descending order. Requires `hasRowid`. */
  async newestUnchanged(): Promise<Row[]> {
    const { side, table, key } = this.#own!;
    const { inserted, deleted, updated } = await this.#comparison.changes(this.#table);
    const changed = RowIds.of(side === this.#comparison.past ? deleted : inserted, updated);
    const rowid = quoteName(table.key[0]!.name);
    const from = `FROM ${quoteName(table.name)} ORDER BY ${rowid} DESC LIMIT ${changed.length + NEWEST_ROWS}`;
    const rows = await side.reader.select([rowid, ...key.map(({ name }) => quoteName(name))], from);
    const unchanged = rows.filter(row => !changed.has(idOf(row.slice(0, 1))) && !row.includes(null));
    return unchanged.slice(0, NEWEST_ROWS).map(row => row.slice(1));
  }

  /** `kept` and `changed` are case-folded column names. A column that is NULL in both states is in neither. */
  async #likeness(tuple: Row, kept: readonly string[], changed: readonly string[]): Promise<Likeness> {
    const { table, key } = this.#own!;
    const isReference = ({ name }: KeyColumn): boolean =>
      table.foreignKeys.some(({ columns }) => columns.some(column => fold(column) === fold(name)));
    // In a key such as (tenant, number), the UUID of the tenant does not prevent the reuse of the number.
    if (tuple.every(isUuid) || tuple.some((value, i) => isUuid(value) && !isReference(key[i]!))) return 'same';
    const values = kept.filter(name => !isIn(key, name));
    const uniques = table.uniqueKeys.filter(unique => unique.every(({ name }) => values.includes(fold(name))));
    if (uniques.some(unique => !unique.some(isReference))) return 'same';
    if (uniques.length > 0 || changed.length === 0) return 'similar';
    // A table without any unchanged row may have been emptied, and that is when counters are usually reset.
    if (this.counter === 'none' || !(await (this.#hasUnchangedRow ??= this.#findUnchangedRow()))) return 'changed';
    return this.counter === 'intact' && values.length >= changed.length ? 'edited' : 'rewritten';
  }

  async #findUnchangedRow(): Promise<boolean> {
    const { deleted, updated } = await this.#comparison.changes(this.#table);
    const changed = deleted.length + updated.length;
    const rows = `(SELECT 1 FROM ${quoteName(this.#table)} LIMIT ${changed + 1})`;
    return changed < (await countOf(this.#comparison.past.reader, rows));
  }
}

/** A column whose position is taken by a new one counts as renamed. It may be the only one that tells two rows apart. */
function commonColumns(own: Table, other: Table): [string, string][] {
  return own.columns.flatMap((name, position): [string, string][] => {
    if (hasColumn(other, name)) return [[name, name]];
    const renamed = other.columns[position];
    return renamed === undefined || hasColumn(own, renamed) ? [] : [[name, renamed]];
  });
}

/** Returns undefined if the parent table or one of the referenced columns is missing. */
function parentIn(side: Side, { parent, parentColumns, columns }: ForeignKey): Parent | undefined {
  const table = side.schema.table(parent);
  if (table === undefined) return undefined;
  const key = parentColumns.length > 0 ? parentColumns.map(name => ({ name })) : table.primaryKey;
  const isValid = key.length === columns.length && key.every(({ name }) => hasColumn(table, name));
  return isValid ? { side, table, key } : undefined;
}

async function rowsIn(
  parent: Parent | undefined,
  tuples: readonly Row[],
  columns: readonly string[],
): Promise<(StoredRow | undefined)[]> {
  if (parent === undefined) return [];
  return (await lookUp(parent.side.reader, parent.table, parent.key, tuples, columns)).map(([row]) => row);
}

async function counterOf({ past, present }: Comparison, table: string): Promise<Counter> {
  const [then, now] = [(await readCounters(past.reader)).sequences, (await readCounters(present.reader)).sequences];
  const isLowered = (name: string): boolean => !now.has(name) || now.get(name)! < then.get(name)!;
  if (!then.has(table) || isLowered(table)) return 'none';
  const isAnyLowered = [...then.keys()].some(name => present.schema.table(name) !== undefined && isLowered(name));
  return isAnyLowered ? 'suspect' : 'intact';
}

const isIn = (key: readonly KeyColumn[], name: string): boolean => key.some(part => fold(part.name) === fold(name));

const UUID = /^[\da-f]{8}(?:-?[\da-f]{4}){3}-?[\da-f]{12}$/i;

const isUuid = (value: SourceValue): boolean =>
  value instanceof SourceText ? UUID.test(textOf(value)) : value instanceof Uint8Array && value.length === 16;
