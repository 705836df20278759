/** Checks whether foreign keys refer to the same parent rows at the restore point and in the live database. */

import { quoteName } from '../../lib/sql/quote.ts';
import { SourceText, textOf, type SourceValue } from '../transfer/source-database.ts';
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
  /** The parent row in the state that the child row was read from. */
  readonly parent: RowId | undefined;
  /** In the other state, the key is `absent` or appears to belong to a `different` row. */
  readonly parentIs: 'absent' | 'different';
  /** Whether the child row is missing from the other state, or has different foreign key values there. */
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
  /** The foreign keys of ancestor tables. All references reachable from one child table share this map. */
  #ancestors = new Map<ForeignKey, References>();
  /** Parent rows whose identity is uncertain only because an ancestor's identity is uncertain. */
  readonly #inherited = new Set<RowId>();
  #isJudging = false;
  #hasCountedKeys: Promise<boolean> | undefined = undefined;
  #highestKeptRowid: Promise<bigint | undefined> | undefined = undefined;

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
    const similar = new Map<RowId, Row>();
    for (const [position, tuple] of tuples.entries()) {
      const [own, other] = [owns[position]?.[0], others[position]?.[0]];
      const identity = own && other && this.#identity(tuple, columns, own.values, other.values);
      if (identity === 'similar') similar.set(own!.id, tuple);
      // Ignore a reference that dangles in both states: the undo does not make it worse.
      const isSame = identity === undefined ? own === other : identity !== 'unknown' || (await this.#isKeyCounted());
      const parentIs = other === undefined ? 'absent' : 'different';
      this.#verdicts.set(idOf(tuple), isSame ? undefined : { parent: own?.id, parentIs });
    }
    for (const parent of await this.#withReplacedAncestor([...similar.keys()])) {
      if (await this.#isKeyCounted()) break;
      this.#verdicts.set(idOf(similar.get(parent)!), { parent, parentIs: 'different' });
      this.#inherited.add(parent);
    }
  }

  /**
   * Returns the parent rows whose own parent may be a new row with a reused rowid. In that case a cascade deleted them
   * too, and a new row can look identical, such as the empty cart of a new customer.
   */
  async #withReplacedAncestor(ids: readonly RowId[]): Promise<RowId[]> {
    if (ids.length === 0 || this.#own !== this.#comparison.past) return [];
    const { table } = this.#parentIn(this.#own)!;
    if (table.key.length === 0) return [];
    const found: RowId[] = [];
    this.#isJudging = true;
    for (const foreignKey of table.foreignKeys) {
      const references = this.#ancestors.get(foreignKey) ?? new References(this.#comparison, 'past', table, foreignKey);
      references.#ancestors = this.#ancestors.set(foreignKey, references);
      // Foreign keys can form a cycle.
      if (references.#isJudging) continue;
      for (const { row, parent, parentIs, isNew } of await references.broken(ids)) {
        if (parentIs === 'different' && !isNew && parent !== undefined && (await references.#mayBeReassigned(parent))) {
          found.push(row);
        }
      }
    }
    this.#isJudging = false;
    return found;
  }

  /** SQLite reuses a rowid only if all higher ones are free. `id` is a parent row whose identity is uncertain. */
  async #mayBeReassigned(id: RowId): Promise<boolean> {
    const { table } = this.#parentIn(this.#own)!;
    if (this.#inherited.has(id)) return true;
    if (table.hasHiddenKey || table.key[0]!.collation !== undefined) return false;
    const highest = await (this.#highestKeptRowid ??= this.#findHighestKeptRowid(table));
    return highest === undefined || Number(id) > highest;
  }

  async #findHighestKeptRowid({ name, owner, key }: Table): Promise<bigint | undefined> {
    const { deleted, updated } = await this.#comparison.changes(owner);
    const lost = new Set([...deleted, ...updated]);
    const rowid = quoteName(key[0]!.name);
    const from = `FROM ${quoteName(name)} ORDER BY ${rowid} DESC LIMIT ${lost.size + 1}`;
    return (await this.#own.reader.select([rowid], from)).find(row => !lost.has(idOf(row)))?.[0] as bigint | undefined;
  }

  /** Returns undefined if the parent table or one of the referenced columns is missing. */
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
   * SQLite can reuse the rowid of a deleted row, so equal keys do not prove that two rows are the same. An edited row
   * is recognized by a UUID or another unique value. Rows are `similar` if all their values match, or if only a unique
   * foreign key does. They count as the same row unless an ancestor was replaced.
   */
  #identity(tuple: Row, columns: readonly string[], own: Row, other: Row): 'same' | 'similar' | 'unknown' {
    if (tuple.some(isUuid)) return 'same';
    const { table, key } = this.#parentIn(this.#own)!;
    const isKept = ({ name }: KeyColumn): boolean => {
      const position = columns.indexOf(name);
      return !isIn(key, name) && (own[position] ?? null) !== null && isSameValue(own[position]!, other[position]!);
    };
    const kept = table.uniqueKeys.filter(unique => unique.every(isKept));
    const isReference = (unique: readonly KeyColumn[]): boolean =>
      table.foreignKeys.some(foreignKey => foreignKey.columns.some(name => isIn(unique, name)));
    if (!kept.every(isReference)) return 'same';
    return kept.length > 0 || isSameRow(own, other) ? 'similar' : 'unknown';
  }

  async #isKeyCounted(): Promise<boolean> {
    const { table, key } = this.#parentIn(this.#own)!;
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
    return deleted.length + updated.length < (await countOf(past.reader, quoteName(parent)));
  }
}

const isIn = (key: readonly KeyColumn[], name: string): boolean => key.some(part => fold(part.name) === fold(name));

const UUID = /^[\da-f]{8}(?:-?[\da-f]{4}){3}-?[\da-f]{12}$/i;

const isUuid = (value: SourceValue): boolean =>
  value instanceof SourceText ? UUID.test(textOf(value)) : value instanceof Uint8Array && value.length === 16;
