/** The two states that undo compares: the restore point and the live database. */

import type { VersionPair } from '../archive/index.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { hasSameValues, valuesOf, type DiffTable as StoredTable } from '../../core/row-diff/index.ts';
import { CommitDiffer, tableOf, type VersionDiff } from '../history/commit-differ.ts';
import { withAddedColumns } from './added-columns.ts';
import type { Advice } from './advice.ts';
import { affectedIds, owningTableName, rowIdOf } from './changed-rows.ts';
import type { KeyReuseEvidence, KeyHistory } from './key-history.ts';
import type { LivePages } from './live-pages.ts';
import type { RowReader } from './reader.ts';
import { addToGroup, RowIds, type RowId } from './row-ids.ts';
import { allIds, batches, rowsById, isSameOptionalRow } from './rows.ts';
import { hasColumn, storesRows, readSchema, type UndoSchema, type DatabaseVersion, type UndoTable } from './schema.ts';

/** How the rows of a table have changed since the restore point. */
export interface RowChanges {
  readonly inserted: RowIds;
  readonly deleted: RowIds;
  readonly updated: RowIds;
}

const noChanges = (): RowChanges => ({ inserted: new RowIds(), deleted: new RowIds(), updated: new RowIds() });

export const isUnchanged = ({ inserted, deleted, updated }: RowChanges): boolean =>
  inserted.length + deleted.length + updated.length === 0;

export class DatabaseComparison {
  /** The database at the restore point. */
  readonly historical: DatabaseVersion;
  readonly live: DatabaseVersion;
  readonly advice: Advice;
  readonly #livePages: LivePages;
  readonly #history: KeyHistory;
  #keyReuseEvidence: Promise<KeyReuseEvidence | undefined> | undefined = undefined;
  readonly #changes = new Map<string, RowChanges>();
  readonly #commitDiffer = new CommitDiffer();
  #diff: VersionDiff | undefined = undefined;

  private constructor(
    historical: DatabaseVersion,
    live: DatabaseVersion,
    livePages: LivePages,
    history: KeyHistory,
    advice: Advice,
  ) {
    this.historical = { ...historical, reader: withAddedColumns(historical, live.schema) };
    this.advice = advice;
    this.live = live;
    this.#livePages = livePages;
    this.#history = history;
  }

  static async of(
    historical: RowReader,
    live: RowReader,
    livePages: LivePages,
    history: KeyHistory,
    advice: Advice,
  ): Promise<DatabaseComparison> {
    const side = async (reader: RowReader): Promise<DatabaseVersion> => ({ reader, schema: await readSchema(reader) });
    return new DatabaseComparison(await side(historical), await side(live), livePages, history, advice);
  }

  /** Resolves with undefined if the commits since the restore point are unavailable. */
  keyReuseEvidence(): Promise<KeyReuseEvidence | undefined> {
    return (this.#keyReuseEvidence ??= this.#history.read(this.historical, this.live));
  }

  /** Returns a table's changed rows (cached). `name` must be case-folded. A missing table counts as empty. */
  async changes(name: string): Promise<RowChanges> {
    if (!this.#changes.has(name)) this.#changes.set(name, await this.#compareTable(name));
    return this.#changes.get(name)!;
  }

  /** Like `changes`, but after the open transaction has changed the schema to `schema` and written the rows `written`. */
  async changesAfterWrite(schema: UndoSchema, name: string, written: Iterable<RowId>): Promise<RowChanges> {
    const [historical, live] = [keyedTable(this.historical.schema, name), keyedTable(schema, name)];
    if (!hasSameKey(historical, live)) return this.#allRowsReplaced(historical, live);
    const { inserted, deleted, updated } = await this.changes(name);
    const newer = hasSameKey(historical, keyedTable(this.live.schema, name)) ? inserted : [];
    return this.#classifyRows(historical!, live!, RowIds.of(newer, deleted, updated, written), noChanges());
  }

  /**
   * Updates the comparison with the commits since the last call. Returns `rows` if they changed rows of `tables`, and
   * `obsolete` if they invalidated the whole comparison. `tables` (undefined: all tables) must include every table that was
   * passed to `changes`.
   */
  async catchUp(tables: ReadonlySet<string> | undefined): Promise<'nothing' | 'rows' | 'obsolete'> {
    this.#keyReuseEvidence = undefined;
    const touched = new Map<string, RowIds>();
    let [isObsolete, hasWrites] = [false, false];
    const isFollowed = await this.#livePages.update(async step => {
      this.#diff = undefined;
      hasWrites ||= tables === undefined;
      const names = isObsolete ? undefined : await this.#changedTablesIn(step, tables, touched);
      if (names === undefined) isObsolete = true;
      else hasWrites ||= names.size > 0;
    });
    if (isObsolete || !isFollowed) return 'obsolete';
    for (const [name, ids] of touched) {
      const [historical, live] = [keyedTable(this.historical.schema, name), keyedTable(this.live.schema, name)];
      if (hasSameKey(historical, live)) await this.#classifyRows(historical!, live!, ids, this.#changes.get(name)!);
      else this.#changes.delete(name);
    }
    return hasWrites ? 'rows' : 'nothing';
  }

  /** Returns which of `tables` a commit changed, or undefined if it changed the schema. Adds its rows to `touched`. */
  async #changedTablesIn(
    step: VersionPair,
    tables: ReadonlySet<string> | undefined,
    touched: Map<string, RowIds>,
  ): Promise<Set<string> | undefined> {
    const diff = await this.#commitDiffer.diff(step);
    if (diff.before.schema !== diff.after.schema) return undefined;
    const isWatched = (name: string): boolean => tables?.has(name) ?? true;
    const names = new Set<string>();
    for await (const batch of diff.rows(
      table => table.name === 'sqlite_sequence' || isWatched(this.#owningTableName(table)),
    )) {
      const stored = tableOf(batch[0]!);
      // A change to FTS5 settings counts as a schema change, because the settings are part of the table's definition.
      if (stored.kind === 'shadow' && /_config$/i.test(stored.name)) return undefined;
      const owner = this.#owningTableName(stored);
      const table = this.#changes.has(owner) ? keyedTable(this.live.schema, owner) : undefined;
      for (const change of batch) {
        const name =
          owner === 'sqlite_sequence' ? foldCase(String(valuesOf((change.after ?? change.before)!)[0])) : owner;
        if (isWatched(name)) names.add(name);
        if (table !== undefined) for (const id of affectedIds(change, table)) addToGroup(touched, name, id);
      }
    }
    return names;
  }

  /** Undo treats the shadow tables of a module that it does not know, such as FTS4, as ordinary tables. */
  #owningTableName(stored: StoredTable): string {
    const isOrdinary = [this.historical, this.live].some(({ schema }) => schema.table(stored.name) !== undefined);
    return isOrdinary ? foldCase(stored.name) : owningTableName(stored);
  }

  async #compareTable(name: string): Promise<RowChanges> {
    const [historical, live] = [keyedTable(this.historical.schema, name), keyedTable(this.live.schema, name)];
    const table = historical ?? live;
    const isInBoth = [this.historical, this.live].every(({ schema }) => schema.table(name) !== undefined);
    if (table === undefined || (isInBoth ? !hasSameKey(historical, live) : table.kind !== 'ordinary')) {
      return this.#allRowsReplaced(historical, live);
    }
    const changes = noChanges();
    if (isInBoth && !hasSameLayout(historical!, live!)) {
      const { inserted, deleted } = await this.#allRowsReplaced(historical, live);
      return this.#classifyRows(historical!, live!, RowIds.of(deleted, inserted), changes);
    }
    const isDirect = table.kind === 'ordinary' && (!isInBoth || historical!.sql === live!.sql);
    const unclear = new RowIds();
    this.#diff ??= await new CommitDiffer().diff(this.#livePages.versions);
    for await (const batch of this.#diff.rows(stored => this.#owningTableName(stored) === name)) {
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
    return isDirect ? changes : this.#classifyRows(historical!, live!, unclear, changes);
  }

  /** Reports every old row as deleted and every live row as inserted. Used for tables whose rows cannot be paired by key. */
  async #allRowsReplaced(historical: UndoTable | undefined, live: UndoTable | undefined): Promise<RowChanges> {
    return {
      inserted: live === undefined ? new RowIds() : await allIds(this.live.reader, live),
      deleted: historical === undefined ? new RowIds() : await allIds(this.historical.reader, historical),
      updated: new RowIds(),
    };
  }

  /** Reads the given rows in both states, and records in `changes` how they differ in the columns that both states have. */
  async #classifyRows(
    historical: UndoTable,
    live: UndoTable,
    ids: Iterable<RowId>,
    changes: RowChanges,
  ): Promise<RowChanges> {
    const columns = historical.columns.filter(name => hasColumn(live, name));
    for (const batch of batches(ids)) {
      const then = await rowsById(this.historical.reader, historical, columns, batch);
      const now = await rowsById(this.live.reader, live, columns, batch);
      for (const id of batch) {
        for (const set of [changes.inserted, changes.deleted, changes.updated]) set.delete(id);
        const [a, b] = [then.get(id), now.get(id)];
        if (isSameOptionalRow(a, b)) continue;
        changes[a === undefined ? 'inserted' : b === undefined ? 'deleted' : 'updated'].add(id);
      }
    }
    return changes;
  }
}

function keyedTable(schema: UndoSchema, name: string): UndoTable | undefined {
  const table = schema.table(name);
  return table !== undefined && storesRows(table) && table.key.length > 0 ? table : undefined;
}

const hasSameKey = (historical: UndoTable | undefined, live: UndoTable | undefined): boolean =>
  historical !== undefined && JSON.stringify(historical.key) === JSON.stringify(live?.key);

/** Whether equal stored records mean equal rows in both table definitions, as they do after ADD COLUMN or RENAME COLUMN. */
function hasSameLayout(historical: UndoTable, live: UndoTable): boolean {
  if (historical.sql === live.sql) return true;
  const isInPlace = (name: string, position: number): boolean =>
    !hasColumn(live, name) || foldCase(live.columns[position] ?? '') === foldCase(name);
  const isComparable = historical.kind === 'ordinary' && live.kind === 'ordinary';
  return isComparable && historical.hasImplicitRowid === live.hasImplicitRowid && historical.columns.every(isInPlace);
}
