/** Selects the rows that the `missing` option restores: deleted rows whose keys are unused and whose parents exist. */

import { RowsByReason, unlessTrusted, type Reason } from './advice.ts';
import type { DatabaseComparison } from './comparison.ts';
import { hasRowid, type KeyReuseEvidence } from './key-history.ts';
import { ReferenceChecker, unverifiedParentsText } from './references.ts';
import { KEY_IN_USE_REASON } from './reversal.ts';
import { addToGroup, RowIds, type RowId } from './row-ids.ts';
import { toRowId, lookUpByKey, describeRows, readRows } from './rows.ts';
import type { KeyColumn, UndoTable } from './schema.ts';
import type { UndoOptions } from './scope.ts';
import type { HelpfulOption } from './wording.ts';

interface MissingTableRows {
  readonly table: UndoTable;
  readonly restorable: RowIds;
  readonly skipped: RowsByReason;
  /** The restorable rows whose parent is assumed to be the same only because of AUTOINCREMENT, by parent table. */
  readonly unverified: Map<string, RowIds>;
  /** For each restorable row, the rows that cannot be restored without it. */
  readonly children: Map<RowId, [MissingTableRows, RowId][]>;
}

export const missingParentReason = (parent: string): string => `their parent rows in ${parent} are missing`;
export const changedParentReason = (parent: string): Reason =>
  unlessTrusted(`their parent rows in ${parent} have changed and may be different rows with reused keys`);

export class MissingRows {
  readonly #comparison: DatabaseComparison;
  readonly #tables = new Map<string, MissingTableRows>();

  private constructor(comparison: DatabaseComparison) {
    this.#comparison = comparison;
  }

  /** Finds the missing rows of `tables`. Each table must either accept its earlier rows or have been dropped. */
  static async find(
    comparison: DatabaseComparison,
    tables: readonly UndoTable[],
    options: UndoOptions,
  ): Promise<MissingRows> {
    const missing = new MissingRows(comparison);
    await missing.addTables(tables);
    if (options.force !== true) await missing.#skipRowsWithBrokenParents(options.trustKeys === true);
    return missing;
  }

  /** Adds the missing rows of these tables, without checking foreign keys. */
  async addTables(tables: readonly UndoTable[]): Promise<void> {
    for (const table of tables) await this.#addTable(table);
  }

  restorableIds({ owner }: UndoTable): RowIds {
    return this.#tables.get(owner)!.restorable;
  }

  skippedCount({ owner }: UndoTable): number {
    return this.#tables.get(owner)!.skipped.count;
  }

  get helpfulOptions(): HelpfulOption[] {
    return [...this.#tables.values()].flatMap(({ skipped }) => skipped.helpfulOptions);
  }

  /**
   * Counts the skipped rows that were deleted, as opposed to edited. A row counts as edited if a live row has its key, unless the
   * log shows that its rowid was reused.
   */
  async countStillMissing(
    readKeyReuse: (tables: ReadonlySet<string>) => Promise<KeyReuseEvidence | undefined>,
  ): Promise<number> {
    let count = 0;
    const mayBeReused = new Map<string, RowIds>();
    for (const { table, skipped } of this.#tables.values()) {
      const ids = RowIds.of(...skipped.groups.map(group => group.ids));
      const edited = await this.#withLiveKey(table, ids);
      count += ids.length - edited.length;
      if (edited.length > 0 && hasRowid(table) && !table.hasImplicitRowid) mayBeReused.set(table.owner, edited);
    }
    const evidence = mayBeReused.size > 0 ? await readKeyReuse(new Set(mayBeReused.keys())) : undefined;
    for (const [name, ids] of mayBeReused) {
      for (const id of ids) if (evidence?.tables.get(name)?.reused.has(id) === true) count++;
    }
    return count;
  }

  /** Returns the rows whose primary key a live row has. Without a primary key, any unique key identifies a row. */
  async #withLiveKey(table: UndoTable, ids: RowIds): Promise<RowIds> {
    const now = this.#comparison.live.schema.table(table.name);
    if (now === undefined || ids.length === 0) return new RowIds();
    if (!table.hasImplicitRowid) {
      const { updated } = await this.#comparison.changes(table.owner);
      return RowIds.of([...ids].filter(id => updated.has(id)));
    }
    const keys = now.primaryKey.length > 0 ? [now.primaryKey] : now.uniqueKeys;
    const found = new RowIds();
    for (const key of keys) for (const id of await this.#withKeyInUse(table, key, ids)) found.add(id);
    return found;
  }

  /** Skips a row that a unique index rejected, and all rows that refer to it. */
  skipDuplicate({ owner }: UndoTable, id: RowId): void {
    skipWithDependents(this.#tables.get(owner)!, id, KEY_IN_USE_REASON);
  }

  /** Returns only the notes on skipped rows. */
  async conflictNotes(): Promise<string[]> {
    const notes: string[] = [];
    for (const rows of this.#tables.values()) notes.push(...(await this.#skipNotes(rows)));
    return notes;
  }

  async #skipNotes({ table, skipped }: MissingTableRows): Promise<string[]> {
    const notes: string[] = [];
    for (const { reason, ids } of skipped.groups) {
      const names = await describeRows(this.#comparison.historical.reader, table, ids);
      notes.push(`${table.name}: some rows are skipped because ${this.#comparison.advice.explain(reason)}: ${names}`);
    }
    return notes;
  }

  async notes(): Promise<string[]> {
    const notes: string[] = [];
    for (const rows of this.#tables.values()) {
      const { table, restorable, unverified } = rows;
      notes.push(...(await this.#skipNotes(rows)));
      for (const [parent, all] of unverified) {
        const ids = [...all].filter(id => restorable.has(id));
        if (ids.length === 0) continue;
        const names = await describeRows(this.#comparison.historical.reader, table, ids);
        notes.push(`${table.name}: some restored rows refer to ${unverifiedParentsText(parent)}: ${names}`);
      }
    }
    return notes;
  }

  async #addTable(table: UndoTable): Promise<void> {
    const { live } = this.#comparison;
    const candidates = await this.#candidates(table);
    const rows: MissingTableRows = {
      table,
      restorable: RowIds.of(candidates),
      skipped: new RowsByReason(),
      unverified: new Map(),
      children: new Map(),
    };
    this.#tables.set(table.owner, rows);
    const now = live.schema.table(table.name);
    if (now === undefined) return;
    const { updated } = await this.#comparison.changes(table.owner);
    if (!table.hasImplicitRowid) for (const id of updated) skipWithDependents(rows, id, KEY_IN_USE_REASON);
    // Conflicts in partial and expression indexes are detected only when the rows are written.
    const hasKeyIndex = now.hasImplicitRowid || now.key[0]?.collation !== undefined;
    for (const key of hasKeyIndex ? now.uniqueKeys : [now.key, ...now.uniqueKeys]) {
      for (const id of await this.#withKeyInUse(table, key, RowIds.of(rows.restorable)))
        skipWithDependents(rows, id, KEY_IN_USE_REASON);
    }
  }

  /** Returns the rows of the restore point whose values of `key` a live row has. */
  async #withKeyInUse(table: UndoTable, key: readonly KeyColumn[], ids: RowIds): Promise<RowIds> {
    const { historical, live } = this.#comparison;
    const columns = key.map(({ name }) => name);
    const found = new RowIds();
    for await (const batch of readRows(historical.reader, table, columns, ids)) {
      const tuples = batch.map(({ values }) => values);
      const holders = await lookUpByKey(live.reader, live.schema.table(table.name)!, key, tuples, []);
      for (const [position, { id }] of batch.entries()) if (holders[position]!.length > 0) found.add(id);
    }
    return found;
  }

  /** Returns the rows at the restore point that have no identical row in the live database. */
  async #candidates(table: UndoTable): Promise<RowIds> {
    const { historical, live } = this.#comparison;
    const { inserted, deleted, updated } = await this.#comparison.changes(table.owner);
    const ids = RowIds.of(deleted, updated);
    // Match rows by content. VACUUM, REPLACE or an earlier undo may have changed rowids, even in a trigger-filled index.
    const isIndex = table.kind !== 'ordinary' && historical.schema.sourceTablesOf(table).length > 0;
    if (!(table.hasImplicitRowid || isIndex) || ids.length === 0) return ids;
    const moved = new Map<string, number>();
    for await (const rows of readRows(live.reader, table, table.columns, RowIds.of(inserted, updated))) {
      for (const content of rows.map(({ values }) => toRowId(values)))
        moved.set(content, (moved.get(content) ?? 0) + 1);
    }
    if (moved.size === 0) return ids;
    const missing = new RowIds();
    for await (const rows of readRows(historical.reader, table, table.columns, ids)) {
      for (const { id, values } of rows) {
        const content = toRowId(values);
        const count = moved.get(content) ?? 0;
        if (count > 0) moved.set(content, count - 1);
        else missing.add(id);
      }
    }
    return missing;
  }

  async #skipRowsWithBrokenParents(trustKeys: boolean): Promise<void> {
    for (const rows of this.#tables.values()) {
      for (const foreignKey of rows.table.foreignKeys) {
        const references = new ReferenceChecker(this.#comparison, 'historical', rows.table, foreignKey);
        const parents = this.#tables.get(foreignKey.parent);
        for (const { row, parent, parentStatus } of await references.findBroken(rows.restorable)) {
          if (parentStatus === 'different') {
            if (!trustKeys) skipWithDependents(rows, row, changedParentReason(foreignKey.parent));
          } else if (parentStatus === 'unproven') {
            if (!trustKeys) addToGroup(rows.unverified, foreignKey.parent, row);
          } else if (parents?.restorable.has(parent!) === true) {
            if (!parents.children.has(parent!)) parents.children.set(parent!, []);
            parents.children.get(parent!)!.push([rows, row]);
          } else {
            skipWithDependents(rows, row, missingParentReason(foreignKey.parent));
          }
        }
      }
    }
  }
}

function skipWithDependents(first: MissingTableRows, firstId: RowId, firstReason: Reason): void {
  const queue: [MissingTableRows, RowId, Reason][] = [[first, firstId, firstReason]];
  for (const [{ table, restorable, skipped, children }, id, reason] of queue) {
    if (!restorable.delete(id)) continue;
    skipped.add(reason, id);
    for (const [rows, child] of children.get(id) ?? []) queue.push([rows, child, missingParentReason(table.owner)]);
  }
}
