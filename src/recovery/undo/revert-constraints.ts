/**
 * Skips the rows of a log entry whose reversal would violate a unique key or a foreign key. One reversal can depend on
 * another, as when a row needs its parent restored. Skipping a row therefore also skips the rows that depend on it.
 */

import { quoteName } from '../../base/sql/quote.ts';
import { acceptsRowsOf } from './added-columns.ts';
import { unlessTrusted, type Reason } from './advice.ts';
import type { DatabaseComparison } from './comparison.ts';
import { LostValues } from './lost-values.ts';
import { changedParentReason, missingParentReason } from './missing-rows.ts';
import { MovedRows } from './moved-rows.ts';
import { ParentRows } from './parent-rows.ts';
import type { RowReader, UndoRow } from './reader.ts';
import { unverifiedParentsText } from './references.ts';
import { KEY_IN_USE_REASON, type ValueChange, type TableReversal } from './reversal.ts';
import { RowIds, type RowId } from './row-ids.ts';
import { toRowId, isSameRow, lookUpByKey, describeRows, readRows, rowsById, rowsByIdSql } from './rows.ts';
import { referencedKey, type ForeignKey, type KeyColumn, type UndoTable, type DatabaseVersion } from './schema.ts';

type SkippedRow = readonly [reversal: TableReversal, id: RowId, reason: Reason];

const KEY_CHANGE_CAUSE =
  'the entry may have changed their keys, and not all earlier keys can be restored, so some rows may exist twice';
const KEY_CHANGE_REMEDY = 'free the keys that are in use, resolve the other conflicts, and run undo again';
const keyChangeReason = (trustKeys: boolean): Reason =>
  trustKeys
    ? `${KEY_CHANGE_CAUSE} (${KEY_CHANGE_REMEDY})`
    : { cause: KEY_CHANGE_CAUSE, condition: `${KEY_CHANGE_REMEDY}; if the entry changed no key`, option: 'trustKeys' };
const movedFromReason = (table: string): Reason =>
  unlessTrusted(`they may have been moved from ${table}, whose rows are not all restored`);

/** Data that the entry removed from tables that are not being reverted. */
export interface UnrestoredData {
  /** The name of a table in which rows that the entry deleted are still missing, if there is such a table. */
  readonly missing?: string | undefined;
  readonly overwritten: readonly LostValues[];
}

interface ConstraintOptions {
  /** The state after the entry. */
  readonly after: RowReader;
  readonly trustKeys: boolean;
  readonly unrestored: UnrestoredData;
}

export class RevertConstraints {
  /** For each foreign key, the warning about parent rows whose identity could not be verified. */
  readonly #notes = new Map<ForeignKey, string>();
  readonly #comparison: DatabaseComparison;
  readonly #reversals: ReadonlyMap<string, TableReversal>;
  readonly #skippedRows: SkippedRow[] = [];
  /** For each row, the other rows that must be skipped if this row is skipped. */
  readonly #dependents = new Map<TableReversal, Map<RowId, SkippedRow[]>>();

  private constructor(comparison: DatabaseComparison, reversals: readonly TableReversal[]) {
    this.#comparison = comparison;
    this.#reversals = new Map(reversals.map(reversal => [reversal.table.owner, reversal]));
  }

  /** Skips rows that would violate a constraint, and returns notes. Partial and expression indexes are checked on write. */
  static async enforce(
    comparison: DatabaseComparison,
    reversals: readonly TableReversal[],
    options: ConstraintOptions,
  ): Promise<string[]> {
    const { trustKeys } = options;
    const constraints = new RevertConstraints(comparison, reversals);
    for (const reversal of reversals) {
      for (const key of reversal.table.uniqueKeys) await constraints.#checkUnique(reversal, key);
    }
    for (const child of comparison.live.schema.tables) {
      for (const foreignKey of child.foreignKeys) {
        await constraints.#checkParents(child, foreignKey, trustKeys);
        await constraints.#checkChildren(child, foreignKey);
        if (!trustKeys) await constraints.#checkPossiblyReplaced(child, foreignKey);
      }
    }
    await constraints.#applySkips(options);
    return [...constraints.#notes.values()];
  }

  async #applySkips({ after, trustKeys, unrestored }: ConstraintOptions): Promise<void> {
    const reversals = [...this.#reversals.values()];
    const moved = reversals.map(reversal => new MovedRows(reversal, this.#comparison, after, trustKeys));
    const versions = { before: this.#comparison.historical.reader, after };
    const keepHolders = async (lost: LostValues, tables: readonly TableReversal[]): Promise<void> => {
      const reason = movedFromReason(lost.source);
      for (const table of tables)
        for (const id of await lost.findCopiesIn(table)) this.#skippedRows.push([table, id, reason]);
    };
    for (const lost of unrestored.overwritten) await keepHolders(lost, reversals);
    const rekeyedReason = keyChangeReason(trustKeys);
    let updates = this.#countParentUpdates();
    do {
      for (const [reversal, id, reason] of this.#skippedRows) {
        if (!reversal.skip(id, reason)) continue;
        for (const skip of this.#dependents.get(reversal)?.get(id) ?? []) this.#skippedRows.push(skip);
      }
      this.#skippedRows.length = 0;
      for (const [i, reversal] of reversals.entries()) {
        for (const id of await moved[i]!.takeMovedCopies()) this.#skippedRows.push([reversal, id, rekeyedReason]);
        const missing = moved[i]!.takeMissing();
        const others = reversals.filter(
          other => other !== reversal && other.inserted.length + other.updated.length > 0,
        );
        if (!trustKeys && others.length > 0)
          await keepHolders(await LostValues.of(reversal, missing, versions), others);
      }
      for (const reversal of trustKeys ? [] : reversals) {
        const source =
          unrestored.missing ?? reversals.find((other, i) => other !== reversal && moved[i]!.hasMissingRow)?.table.name;
        if (source === undefined) continue;
        const reason = movedFromReason(source);
        for (const id of reversal.inserted) this.#skippedRows.push([reversal, id, reason]);
      }
      if (trustKeys || this.#skippedRows.length > 0 || updates === this.#countParentUpdates()) continue;
      // Some parent updates were skipped after they had been counted as reverted, so check the child rows again.
      updates = this.#countParentUpdates();
      for (const child of this.#comparison.live.schema.tables) {
        for (const foreignKey of child.foreignKeys) await this.#checkParents(child, foreignKey, trustKeys);
      }
    } while (this.#skippedRows.length > 0);
  }

  #countParentUpdates(): number {
    const keys = this.#comparison.live.schema.tables.flatMap(({ foreignKeys }) => foreignKeys);
    return keys.reduce((sum, { parent }) => sum + (this.#reversals.get(parent)?.updated.length ?? 0), 0);
  }

  #addDependency(skip: SkippedRow, reversal: TableReversal, id: RowId): void {
    const rows = this.#dependents.getOrInsert(reversal, new Map<RowId, SkippedRow[]>());
    rows.getOrInsert(id, []).push(skip);
  }

  async #checkUnique(reversal: TableReversal, key: readonly KeyColumn[]): Promise<void> {
    const { reader } = this.#comparison.live;
    // Track which rows really release their unique value, because a reverted row can keep a value from a later commit.
    const moving = new RowIds();
    const claims: [SkippedRow, RowId][] = [];
    for await (const batch of reversal.valueChanges(columnNamesOf(key))) {
      for (const { id, from } of batch) if (from !== undefined) moving.add(id);
      const moves = batch.filter(({ to }) => to !== undefined);
      for (const [position, holders] of (
        await lookUpByKey(reader, reversal.table, key, targetValuesOf(moves), [])
      ).entries()) {
        const skip: SkippedRow = [reversal, moves[position]!.id, KEY_IN_USE_REASON];
        for (const { id } of holders) claims.push([skip, id]);
      }
    }
    for (const [skip, holder] of claims) {
      if (moving.has(holder)) this.#addDependency(skip, reversal, holder);
      else this.#skippedRows.push(skip);
    }
  }

  /** Skips a child row whose foreign key would be reverted, unless the parent that it had before the entry exists or is restored. */
  async #checkParents(child: UndoTable, foreignKey: ForeignKey, trustKeys: boolean): Promise<void> {
    const reversal = this.#reversals.get(child.owner);
    if (reversal === undefined) return;
    const parents = this.#reversals.get(foreignKey.parent);
    const unproven = new RowIds();
    for await (const batch of reversal.valueChanges(foreignKey.columns)) {
      const moves = batch.filter(({ to }) => to !== undefined);
      if (moves.length === 0) continue;
      const earlier = parents && (await this.#previousKeyOwners(parents, foreignKey, targetValuesOf(moves)));
      const ancestors = new ParentRows(this.#comparison, 'historical', this.#reversals);
      const verdicts = await ancestors.checkKeys(foreignKey, targetValuesOf(moves));
      for (const [position, { id }] of moves.entries()) {
        const [parent, parentStatus] = [earlier?.[position], verdicts[position]?.parentStatus];
        const orphan: SkippedRow = [reversal, id, missingParentReason(foreignKey.parent)];
        if (parent !== undefined) this.#addDependency(orphan, parents!, parent);
        else if (parentStatus === 'absent') this.#skippedRows.push(orphan);
        else if (parentStatus === undefined || trustKeys) continue;
        else if (parentStatus === 'different')
          this.#skippedRows.push([reversal, id, changedParentReason(foreignKey.parent)]);
        else unproven.add(id);
      }
    }
    this.#notes.delete(foreignKey);
    if (unproven.length === 0) return;
    const names = await describeRows(this.#comparison.historical.reader, reversal.table, unproven);
    this.#notes.set(
      foreignKey,
      `${child.name}: some reverted rows refer to ${unverifiedParentsText(foreignKey.parent)}: ${names}`,
    );
  }

  /**
   * Skips a parent row if reverting it would remove a key that child rows refer to. The row is still reverted if those
   * references are removed too, or if the row that had the key before the entry is restored.
   */
  async #checkChildren(child: UndoTable, foreignKey: ForeignKey): Promise<void> {
    const reversal = this.#reversals.get(foreignKey.parent);
    const key = reversal && referencedKey(reversal.table, foreignKey);
    if (reversal === undefined || key === undefined) return;
    const children = this.#reversals.get(child.owner);
    const moving = new RowIds();
    for await (const moves of children?.valueChanges(foreignKey.columns) ?? [])
      for (const { id } of moves) moving.add(id);
    const reason = `rows of ${child.name} refer to them`;
    for await (const batch of reversal.valueChanges(columnNamesOf(key))) {
      const moves = batch.filter(({ from }) => from !== undefined);
      if (moves.length === 0) continue;
      const tuples = moves.map(({ from }) => from!);
      const earlier = await this.#previousKeyOwners(reversal, foreignKey, tuples);
      const successors = new Map(moves.map(({ id }, position) => [id, earlier[position]]));
      const pairs = await this.#referencingRows(
        reversal.table,
        key,
        [...successors.keys()],
        children?.table ?? child,
        foreignKey,
      );
      for (const [parent, referrer] of pairs.filter(([id]) => successors.has(id))) {
        const [skip, successor] = [[reversal, parent, reason] as const, successors.get(parent)];
        if (moving.has(referrer)) this.#addDependency(skip, children!, referrer);
        else if (successor !== undefined) this.#addDependency(skip, reversal, successor);
        else this.#skippedRows.push(skip);
      }
    }
  }

  /**
   * Skips an update that may really be a delete plus an insert with the same key. Reverting it would attach the new row's
   * children to the old row.
   */
  async #checkPossiblyReplaced(child: UndoTable, foreignKey: ForeignKey): Promise<void> {
    const reversal = this.#reversals.get(foreignKey.parent);
    const key = reversal && referencedKey(reversal.table, foreignKey);
    if (reversal === undefined || key === undefined) return;
    const { historical, live } = this.#comparison;
    const children = this.#reversals.get(child.owner);
    const table = children?.table ?? child;
    const reason = unlessTrusted(
      `they may be new rows with reused keys, and newer rows of ${child.name} refer to them`,
    );
    for await (const rows of readRows(
      historical.reader,
      reversal.table,
      columnNamesOf(key),
      reversal.possiblyReplaced,
    )) {
      const tuples = rows.map(({ values }) => values);
      const verdicts = await new ParentRows(this.#comparison, 'historical').checkKeys(foreignKey, tuples);
      const suspects = rows.filter((_row, i) => verdicts[i]?.parentStatus === 'different').map(({ id }) => id);
      const pairs =
        suspects.length === 0 ? [] : await this.#referencingRows(reversal.table, key, suspects, table, foreignKey);
      // An unchanged child row proves that its parent was never deleted.
      const ids = RowIds.of(pairs.map(([, referrer]) => referrer));
      const earlier = historical.schema.table(child.name);
      const isComparable = earlier !== undefined && acceptsRowsOf(earlier, child) && child.key.length > 0;
      const read = ({ reader }: DatabaseVersion): Promise<Map<RowId, UndoRow>> =>
        rowsById(reader, table, earlier?.columns ?? [], isComparable ? ids : []);
      const [then, now] = [await read(historical), await read(live)];
      const kept = new Set(
        pairs.filter(([, id]) => then.has(id) && isSameRow(then.get(id)!, now.get(id) ?? [])).map(([id]) => id),
      );
      for (const [parent, referrer] of pairs.filter(([id]) => !kept.has(id))) {
        const skip: SkippedRow = [reversal, parent, reason];
        if (children?.inserted.has(referrer) || children?.updated.has(referrer))
          this.#addDependency(skip, children, referrer);
        else this.#skippedRows.push(skip);
      }
    }
  }

  /** For each value of a referenced key, returns the row that had it before the entry, if the revert restores that row. */
  async #previousKeyOwners(
    parents: TableReversal,
    foreignKey: ForeignKey,
    tuples: readonly UndoRow[],
  ): Promise<(RowId | undefined)[]> {
    const key = referencedKey(parents.table, foreignKey);
    const holders =
      key === undefined ? [] : await lookUpByKey(this.#comparison.historical.reader, parents.table, key, tuples, []);
    return holders.map(rows => rows.find(({ id }) => parents.willWrite(id))?.id);
  }

  /** Returns [parent, child] for each live row that refers to one of `ids`. A join compares keys like SQLite's own check. */
  async #referencingRows(
    parent: UndoTable,
    key: readonly KeyColumn[],
    ids: readonly RowId[],
    child: UndoTable,
    { columns }: ForeignKey,
  ): Promise<[RowId, RowId][]> {
    const selected = [...parent.key, ...key].map(({ name }, position) => `t.${quoteName(name)} AS c${position}`);
    const { length } = parent.key;
    const match = columns.map((name, position) => `p.c${length + position} = c.${quoteName(name)}`).join(' AND ');
    const rows = await this.#comparison.live.reader.select(
      [
        ...parent.key.map((_part, position) => `p.c${position}`),
        ...child.key.map(({ name }) => `c.${quoteName(name)}`),
      ],
      `FROM (SELECT ${selected.join(', ')} FROM ${rowsByIdSql(parent, ids)}) AS p JOIN ${quoteName(child.name)} AS c ON ${match}`,
    );
    return rows.map(row => [toRowId(row.slice(0, length)), toRowId(row.slice(length))]);
  }
}

const columnNamesOf = (key: readonly KeyColumn[]): string[] => key.map(({ name }) => name);
const targetValuesOf = (moves: readonly ValueChange[]): UndoRow[] => moves.map(({ to }) => to!);
