/** The two states that undo compares: the restore point and the live database. */

import type { VersionPair } from '../archive/index.ts';
import { fold } from '../../base/sql/quote.ts';
import { hasSameValues, valuesOf, type DiffTable as StoredTable } from '../../core/row-diff/index.ts';
import { StepDiffer, tableOf, type VersionDiff } from '../history/step-differ.ts';
import { affectedIds, ownerOf, rowIdOf } from './changed-rows.ts';
import type { KeyEvidence, KeyHistory } from './key-history.ts';
import type { LivePages } from './live-pages.ts';
import type { RowReader } from './reader.ts';
import { addTo, RowIds, type RowId } from './row-ids.ts';
import { allIds, batches, isSameRow, rowsById } from './rows.ts';
import { hasColumn, hasRows, readSchema, type UndoSchema, type Side, type UndoTable } from './schema.ts';

/** How the rows of a table have changed since the restore point. */
export interface RowChanges {
  readonly inserted: RowIds;
  readonly deleted: RowIds;
  readonly updated: RowIds;
}

const noChanges = (): RowChanges => ({ inserted: new RowIds(), deleted: new RowIds(), updated: new RowIds() });

export const isUnchanged = ({ inserted, deleted, updated }: RowChanges): boolean =>
  inserted.length + deleted.length + updated.length === 0;

export class Comparison {
  /** The database at the restore point. */
  readonly past: Side;
  /** The live database. */
  readonly present: Side;
  readonly #live: LivePages;
  readonly #history: KeyHistory;
  #evidence: Promise<KeyEvidence | undefined> | undefined = undefined;
  readonly #changes = new Map<string, RowChanges>();
  readonly #commits = new StepDiffer();
  #diff: VersionDiff | undefined = undefined;

  private constructor(past: Side, present: Side, live: LivePages, history: KeyHistory) {
    this.past = past;
    this.present = present;
    this.#live = live;
    this.#history = history;
  }

  static async of(past: RowReader, present: RowReader, live: LivePages, history: KeyHistory): Promise<Comparison> {
    const side = async (reader: RowReader): Promise<Side> => ({ reader, schema: await readSchema(reader) });
    return new Comparison(await side(past), await side(present), live, history);
  }

  /** Resolves with undefined if the commits since the restore point are unavailable. */
  keyEvidence(): Promise<KeyEvidence | undefined> {
    return (this.#evidence ??= this.#history.read(this.past, this.present));
  }

  /** `name` must be case-folded. A table that is missing on one side counts as empty. Results are cached. */
  async changes(name: string): Promise<RowChanges> {
    if (!this.#changes.has(name)) this.#changes.set(name, await this.#compare(name));
    return this.#changes.get(name)!;
  }

  /** Like `changes`, after the open transaction has written rows and changed the schema. */
  async changesAfter(schema: UndoSchema, name: string, written: Iterable<RowId>): Promise<RowChanges> {
    const [past, present] = [keyedTable(this.past.schema, name), keyedTable(schema, name)];
    if (!hasSameKey(past, present)) return this.#replaced(past, present);
    const { inserted, deleted, updated } = await this.changes(name);
    const newer = hasSameKey(past, keyedTable(this.present.schema, name)) ? inserted : [];
    return this.#classify(past!, present!, RowIds.of(newer, deleted, updated, written), noChanges());
  }

  /**
   * Updates the comparison with the commits since the last call. Returns `rows` if they changed rows of `tables`, and `obsolete`
   * if they invalidated the whole comparison. `tables` must include every table passed to `changes`; undefined means all tables.
   */
  async catchUp(tables: ReadonlySet<string> | undefined): Promise<'nothing' | 'rows' | 'obsolete'> {
    this.#evidence = undefined;
    const touched = new Map<string, RowIds>();
    let [isObsolete, hasWrites] = [false, false];
    const isFollowed = await this.#live.update(async step => {
      this.#diff = undefined;
      hasWrites ||= tables === undefined;
      const names = isObsolete ? undefined : await this.#examine(step, tables, touched);
      if (names === undefined) isObsolete = true;
      else hasWrites ||= names.size > 0;
    });
    if (isObsolete || !isFollowed) return 'obsolete';
    for (const [name, ids] of touched) {
      const [past, present] = [keyedTable(this.past.schema, name), keyedTable(this.present.schema, name)];
      if (hasSameKey(past, present)) await this.#classify(past!, present!, ids, this.#changes.get(name)!);
      else this.#changes.delete(name);
    }
    return hasWrites ? 'rows' : 'nothing';
  }

  /** Returns which of `tables` a commit has changed, or undefined if it changed the schema. */
  async #examine(
    step: VersionPair,
    tables: ReadonlySet<string> | undefined,
    touched: Map<string, RowIds>,
  ): Promise<Set<string> | undefined> {
    const diff = await this.#commits.of(step);
    if (diff.before.schema !== diff.after.schema) return undefined;
    const isWatched = (name: string): boolean => tables?.has(name) ?? true;
    const names = new Set<string>();
    for await (const batch of diff.rows(table => table.name === 'sqlite_sequence' || isWatched(this.#ownerOf(table)))) {
      const stored = tableOf(batch[0]!);
      // A change to FTS5 settings counts as a schema change, because the settings are part of the table's definition.
      if (stored.kind === 'shadow' && /_config$/i.test(stored.name)) return undefined;
      const owner = this.#ownerOf(stored);
      const table = this.#changes.has(owner) ? keyedTable(this.present.schema, owner) : undefined;
      for (const change of batch) {
        const name = owner === 'sqlite_sequence' ? fold(String(valuesOf((change.after ?? change.before)!)[0])) : owner;
        if (isWatched(name)) names.add(name);
        if (table !== undefined) for (const id of affectedIds(change, table)) addTo(touched, name, id);
      }
    }
    return names;
  }

  /** Undo treats the shadow tables of a module that it does not know, such as FTS4, as ordinary tables. */
  #ownerOf(stored: StoredTable): string {
    const isOrdinary = [this.past, this.present].some(({ schema }) => schema.table(stored.name) !== undefined);
    return isOrdinary ? fold(stored.name) : ownerOf(stored);
  }

  async #compare(name: string): Promise<RowChanges> {
    const [past, present] = [keyedTable(this.past.schema, name), keyedTable(this.present.schema, name)];
    const table = past ?? present;
    const isInBoth = [this.past, this.present].every(({ schema }) => schema.table(name) !== undefined);
    if (table === undefined || (isInBoth ? !hasSameKey(past, present) : table.kind !== 'ordinary')) {
      return this.#replaced(past, present);
    }
    const changes = noChanges();
    if (isInBoth && !hasSameLayout(past!, present!)) {
      const { inserted, deleted } = await this.#replaced(past, present);
      return this.#classify(past!, present!, RowIds.of(deleted, inserted), changes);
    }
    const isDirect = table.kind === 'ordinary' && (!isInBoth || past!.sql === present!.sql);
    const unclear = new RowIds();
    this.#diff ??= await new StepDiffer().of(this.#live.versions);
    for await (const batch of this.#diff.rows(stored => this.#ownerOf(stored) === name)) {
      for (const change of batch) {
        const { before, after } = change;
        if (!isDirect) for (const id of affectedIds(change, table)) unclear.add(id);
        else {
          const [from, to] = [before && rowIdOf(before, table), after && rowIdOf(after, table)];
          if (from === to && !hasSameValues(before!, after!)) changes.updated.add(from!);
          if (from !== to && from !== undefined) changes.deleted.add(from);
          if (from !== to && to !== undefined) changes.inserted.add(to);
        }
      }
    }
    return isDirect ? changes : this.#classify(past!, present!, unclear, changes);
  }

  /** Reports every old row as deleted and every live row as inserted. Used for tables whose rows cannot be paired by key. */
  async #replaced(past: UndoTable | undefined, present: UndoTable | undefined): Promise<RowChanges> {
    return {
      inserted: present === undefined ? new RowIds() : await allIds(this.present.reader, present),
      deleted: past === undefined ? new RowIds() : await allIds(this.past.reader, past),
      updated: new RowIds(),
    };
  }

  /** Reads the given rows in both states, and records in `changes` how they differ in the columns that both states have. */
  async #classify(past: UndoTable, present: UndoTable, ids: Iterable<RowId>, changes: RowChanges): Promise<RowChanges> {
    const columns = past.columns.filter(name => hasColumn(present, name));
    for (const batch of batches(ids)) {
      const then = await rowsById(this.past.reader, past, columns, batch);
      const now = await rowsById(this.present.reader, present, columns, batch);
      for (const id of batch) {
        for (const set of [changes.inserted, changes.deleted, changes.updated]) set.delete(id);
        const [a, b] = [then.get(id), now.get(id)];
        if (a === undefined || b === undefined ? a === b : isSameRow(a, b)) continue;
        changes[a === undefined ? 'inserted' : b === undefined ? 'deleted' : 'updated'].add(id);
      }
    }
    return changes;
  }
}

function keyedTable(schema: UndoSchema, name: string): UndoTable | undefined {
  const table = schema.table(name);
  return table !== undefined && hasRows(table) && table.key.length > 0 ? table : undefined;
}

const hasSameKey = (past: UndoTable | undefined, present: UndoTable | undefined): boolean =>
  past !== undefined && JSON.stringify(past.key) === JSON.stringify(present?.key);

/** Returns whether equal records mean equal rows, as after ADD COLUMN or RENAME COLUMN. */
function hasSameLayout(past: UndoTable, present: UndoTable): boolean {
  if (past.sql === present.sql) return true;
  const isInPlace = (name: string, position: number): boolean =>
    !hasColumn(present, name) || fold(present.columns[position] ?? '') === fold(name);
  const isComparable = past.kind === 'ordinary' && present.kind === 'ordinary';
  return isComparable && past.hasHiddenKey === present.hasHiddenKey && past.columns.every(isInPlace);
}
