/** Follows foreign keys from rows of one state into the other state: is the parent row still the same one? */

import { SourceText, textOf, type SourceValue } from '../transfer/source-database.ts';
import { quoted } from '../transfer/import-plan.ts';
import type { Comparison, Side } from './comparison.ts';
import { readCounters } from './counters.ts';
import { countOf, type Row } from './reader.ts';
import { idOf, isSameRow, isSameValue, lookUp, readRows, type RowId, type StoredRow } from './rows.ts';
import { hasColumn, type ForeignKey, type KeyColumn, type Table } from './schema.ts';
import { fold } from './sql-text.ts';

export interface BrokenReference {
  readonly row: RowId;
  /** The values of the foreign key. */
  readonly values: Row;
  /** The parent row in the child's own state. */
  readonly parent: RowId | undefined;
  /** In the other state the key is `absent`, or belongs to a `different` row, as far as the values tell. */
  readonly parentIs: 'absent' | 'different';
  /** Whether the other state lacks the child row, or has it with other values in the foreign key. */
  readonly isNew: boolean;
}

type Verdict = Pick<BrokenReference, 'parent' | 'parentIs'> | undefined;

/** One foreign key of a child table, as one of the two states defines it. */
export class References {
  readonly child: Table;
  readonly foreignKey: ForeignKey;
  readonly #comparison: Comparison;
  readonly #own: Side;
  readonly #other: Side;
  readonly #verdicts = new Map<string, Verdict>();
  #hasCountedKeys: Promise<boolean> | undefined = undefined;

  constructor(comparison: Comparison, state: 'past' | 'present', child: Table, foreignKey: ForeignKey) {
    this.child = child;
    this.foreignKey = foreignKey;
    this.#comparison = comparison;
    this.#own = comparison[state];
    this.#other = comparison[state === 'past' ? 'present' : 'past'];
  }

  /** Returns the references of these rows that would lose or change their parent in the other state. */
  async broken(ids: readonly RowId[]): Promise<BrokenReference[]> {
    const { columns } = this.foreignKey;
    const broken: BrokenReference[] = [];
    for await (const batch of readRows(this.#own.reader, this.child, columns, ids)) {
      const rows = batch.filter(({ values }) => !values.includes(null));
      await this.#judge(rows.map(({ values }) => values));
      const suspects = rows.filter(({ values }) => this.#verdicts.get(idOf(values)) !== undefined);
      const others = await this.#otherValues(suspects.map(({ id }) => id));
      for (const { id, values } of suspects) {
        const isNew = !others.has(id) || !isSameRow(values, others.get(id)!);
        broken.push({ row: id, values, isNew, ...this.#verdicts.get(idOf(values))! });
      }
    }
    return broken;
  }

  async #otherValues(ids: readonly RowId[]): Promise<Map<RowId, Row>> {
    const { columns } = this.foreignKey;
    const table = this.#other.schema.table(this.child.name);
    const found = new Map<RowId, Row>();
    if (table?.key.length !== this.child.key.length || !columns.every(name => hasColumn(table, name))) return found;
    for await (const rows of readRows(this.#other.reader, table, columns, ids)) {
      for (const { id, values } of rows) found.set(id, values);
    }
    return found;
  }

  async #judge(all: readonly Row[]): Promise<void> {
    const unknown = new Map(all.map(values => [idOf(values), values]));
    for (const key of unknown.keys()) if (this.#verdicts.has(key)) unknown.delete(key);
    const tuples = [...unknown.values()];
    const parents = [this.#own, this.#other].map(side => this.#parentIn(side));
    const columns = parents[0]?.table.columns.filter(name => parents[1] && hasColumn(parents[1].table, name)) ?? [];
    const rowsIn = async (side: Side, parent: (typeof parents)[number]): Promise<StoredRow[][]> =>
      parent === undefined ? [] : lookUp(side.reader, parent.table, parent.key, tuples, columns);
    const [owns, others] = [await rowsIn(this.#own, parents[0]), await rowsIn(this.#other, parents[1])];
    for (const [position, tuple] of tuples.entries()) {
      const [own, other] = [owns[position]?.[0], others[position]?.[0]];
      // A reference that dangles in both states is not made worse.
      const isSame =
        own === undefined || other === undefined
          ? own === other
          : await this.#isSameParent(tuple, columns, own.values, other.values);
      const parentIs = other === undefined ? 'absent' : 'different';
      this.#verdicts.set(idOf(tuple), isSame ? undefined : { parent: own?.id, parentIs });
    }
  }

  /** Returns undefined if the parent table is missing, or lacks the columns of the key. */
  #parentIn({ schema }: Side): { table: Table; key: readonly KeyColumn[] } | undefined {
    const { parent, parentColumns, columns } = this.foreignKey;
    const table = schema.table(parent);
    if (table === undefined) return undefined;
    const key = parentColumns.length > 0 ? parentColumns.map(name => ({ name })) : table.primaryKey;
    return key.length === columns.length && key.every(({ name }) => hasColumn(table, name))
      ? { table, key }
      : undefined;
  }

  /**
   * SQLite gives the rowid of a deleted row to the next one, so an equal key does not prove that two rows are the same. An
   * edited row is recognized only if its key cannot be reused, or by another unique value.
   */
  async #isSameParent(tuple: Row, columns: readonly string[], own: Row, other: Row): Promise<boolean> {
    if (isSameRow(own, other) || tuple.some(isUuid)) return true;
    const { table, key } = this.#parentIn(this.#own)!;
    const isIn = (names: readonly KeyColumn[], name: string): boolean => names.some(c => fold(c.name) === fold(name));
    const isKept = ({ name }: KeyColumn): boolean => {
      const position = columns.indexOf(name);
      return !isIn(key, name) && (own[position] ?? null) !== null && isSameValue(own[position]!, other[position]!);
    };
    if (table.uniqueKeys.some(unique => unique.every(isKept))) return true;
    if (table.hasHiddenKey || !key.every(({ name }) => isIn(table.primaryKey, name))) return false;
    return (this.#hasCountedKeys ??= this.#isCounterIntact());
  }

  /** AUTOINCREMENT never reuses a key, unless the table was emptied and its counter reset. */
  async #isCounterIntact(): Promise<boolean> {
    const { parent } = this.foreignKey;
    const { past, present } = this.#comparison;
    const then = (await readCounters(past.reader)).sequences.get(parent);
    const now = (await readCounters(present.reader)).sequences.get(parent);
    if (then === undefined || now === undefined || now < then) return false;
    const { deleted, updated } = await this.#comparison.changes(parent);
    return deleted.length + updated.length < (await countOf(past.reader, quoted(parent)));
  }
}

const UUID = /^[\da-f]{8}(?:-?[\da-f]{4}){3}-?[\da-f]{12}$/i;

const isUuid = (value: SourceValue): boolean =>
  value instanceof SourceText ? UUID.test(textOf(value)) : value instanceof Uint8Array && value.length === 16;
