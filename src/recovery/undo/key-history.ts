/**
 * Tracks how the commits since the restore point changed the keys of parent tables (design rules, "Undo"). The two
 * states alone cannot show that: a row that was deleted and restored looks like one that was never deleted.
 */

import type { VersionPair } from '../archive/index.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { valuesOf, type DiffRow, type RowDelta } from '../../core/row-diff/index.ts';
import { CommitDiffer, tableOf, type VersionDiff } from '../history/commit-differ.ts';
import { keyValues } from './changed-rows.ts';
import type { LivePages } from './live-pages.ts';
import { readCounters } from './reader.ts';
import { addToGroup, RowIds } from './row-ids.ts';
import { toRowId, isSameRow, rowsById } from './rows.ts';
import type { KeyColumn, UndoTable, DatabaseVersion } from './schema.ts';

export interface RowidHistory {
  /** The rowids that may have been unused at some point. SQLite reuses a rowid only while all higher ones are unused. */
  readonly vacatedRowids: RowIds;
  /** The rowids that were deleted and then assigned to a row whose values differ from those at the restore point. */
  readonly reused: RowIds;
}

export interface KeyReuseEvidence {
  /** The parent tables that have rowids, by case-folded name. */
  readonly tables: ReadonlyMap<string, RowidHistory>;
  /** The tables whose AUTOINCREMENT counter has at some point dropped below its value at the restore point. */
  readonly loweredCounters: ReadonlySet<string>;
}

/** Diffing every commit is expensive, so this class reads nothing until a plan needs it. The caller must call `close`. */
export class KeyHistory {
  readonly #pages: LivePages;
  readonly #revertedEntry: VersionPair | undefined;
  readonly #differ = new CommitDiffer();
  readonly #tables = new Map<string, RowidHistory>();
  readonly #loweredCounters = new Set<string>();
  readonly #otherTables: ReadonlySet<string>;
  #restorePointCounters: ReadonlyMap<string, bigint> | undefined = undefined;

  /** `revertedEntry` is the commit to revert, if any. `otherTables` are tracked although they are not parents. */
  constructor(pages: LivePages, revertedEntry: VersionPair | undefined, otherTables: ReadonlySet<string> = new Set()) {
    this.#otherTables = otherTables;
    this.#pages = pages;
    this.#revertedEntry = revertedEntry;
  }

  /** Examines all commits so far. Resolves with undefined if a commit is unavailable. Rejects with DqliteError. */
  async read(historical: DatabaseVersion, live: DatabaseVersion): Promise<KeyReuseEvidence | undefined> {
    if (this.#restorePointCounters === undefined) {
      this.#restorePointCounters = (await readCounters(historical.reader)).sequences;
      const parents = [historical, live].flatMap(({ schema }) => schema.tables.flatMap(table => table.foreignKeys));
      for (const { owner } of historical.schema.tables.filter(hasRowid)) {
        if (this.#otherTables.has(owner) || parents.some(({ parent }) => parent === owner))
          this.#tables.set(owner, { vacatedRowids: new RowIds(), reused: new RowIds() });
      }
      if (this.#revertedEntry !== undefined) await this.#addRevertedEntry(this.#revertedEntry);
    }
    const isComplete = await this.#pages.walkCommits(step => this.#addCommit(step, historical, live));
    return isComplete ? { tables: this.#tables, loweredCounters: this.#loweredCounters } : undefined;
  }

  close(): void {
    this.#pages.close();
  }

  /** Marks the reverted entry's rowids as vacated. Otherwise a second revert could mistake the restored rows for untouched ones. */
  async #addRevertedEntry(entry: VersionPair): Promise<void> {
    const diff = await new CommitDiffer().diff(entry);
    for await (const batch of diff.rows(({ name }) => this.#tables.has(foldCase(name)))) {
      const { vacatedRowids } = this.#tables.get(foldCase(tableOf(batch[0]!).name))!;
      for (const { before } of batch) if (before?.rowid !== undefined) vacatedRowids.add(toRowId([before.rowid]));
    }
  }

  async #addCommit(step: VersionPair, historical: DatabaseVersion, live: DatabaseVersion): Promise<void> {
    const diff = await this.#differ.diff(step);
    const updated = new Map<string, RowIds>();
    for await (const batch of diff.rows(({ name }) => name === 'sqlite_sequence' || this.#tables.has(foldCase(name)))) {
      const name = foldCase(tableOf(batch[0]!).name);
      const history = this.#tables.get(name);
      if (history === undefined) {
        for (const change of batch) this.#addCounterChange(change, table => diff.after.schema.tables.has(table));
        continue;
      }
      const original = historical.schema.table(name)!;
      const returned: DiffRow[] = [];
      for (const { before, after } of batch) {
        const rowid = before?.rowid ?? after?.rowid;
        if (rowid === undefined) continue;
        const id = toRowId([rowid]);
        if (before === undefined && history.vacatedRowids.has(id)) returned.push(after!);
        if (before === undefined || after === undefined) history.vacatedRowids.add(id);
        else if (!keepsOriginalValues(before, after, original)) addToGroup(updated, name, id);
      }
      if (returned.length > 0) await addReusedRowids(historical, original, returned, history.reused);
    }
    // Within one commit, a delete plus an insert looks like an update. Reusing a rowid below the highest takes two or more.
    const suspects = [...updated].filter(([, ids]) => ids.length > 1);
    if (suspects.length === 0 || !(await removesReference(diff, historical, live))) return;
    for (const [name, ids] of suspects) for (const id of ids) this.#tables.get(name)!.vacatedRowids.add(id);
  }

  #addCounterChange({ before, after }: RowDelta, exists: (table: string) => boolean): void {
    const table = String(valuesOf((before ?? after)!)[0]);
    const original = this.#restorePointCounters!.get(foldCase(table));
    const value = after && valuesOf(after)[1];
    // Ignore a counter that DROP TABLE removed. A new table with that name is detected by its low counter.
    const isLowered = after === undefined ? exists(table) : typeof value !== 'bigint' || value < (original ?? value);
    if (isLowered && original !== undefined) this.#loweredCounters.add(foldCase(table));
  }
}

export const hasRowid = ({ key }: UndoTable): boolean => key[0] !== undefined && key[0].collation === undefined;

const allColumnsOf = ({ columns }: UndoTable): KeyColumn[] => columns.map(name => ({ name }));

const storedColumns = (row: DiffRow, columns: readonly KeyColumn[]): KeyColumn[] =>
  columns.filter(({ name }) => row.table.columns.some(column => foldCase(column.name) === foldCase(name)));

/** Whether a commit deleted a child row or changed its foreign key, as it must when it deletes a referenced parent row. */
async function removesReference(diff: VersionDiff, ...sides: DatabaseVersion[]): Promise<boolean> {
  const referencesOf = ({ name: table }: { readonly name: string }): KeyColumn[] =>
    sides
      .flatMap(({ schema }) => schema.table(table)?.foreignKeys ?? [])
      .flatMap(({ columns }) => columns.map(name => ({ name })));
  for await (const batch of diff.rows(table => referencesOf(table).length > 0)) {
    const references = referencesOf(tableOf(batch[0]!));
    for (const { before, after } of batch) {
      if (before === undefined) continue;
      if (after === undefined) return true;
      const columns = storedColumns(before, storedColumns(after, references));
      if (!isSameRow(keyValues(before, columns), keyValues(after, columns))) return true;
    }
  }
  return false;
}

/** Whether an update left the original columns unchanged, as a migration does when it rewrites rows or fills a new column. */
function keepsOriginalValues(before: DiffRow, after: DiffRow, original: UndoTable): boolean {
  let columns: KeyColumn[];
  if (before.table.sql === after.table.sql) {
    if (after.table.columns.length <= original.columns.length) return false;
    columns = storedColumns(after, allColumnsOf(original));
    // Assume a change if an original column was renamed, because that column may be the only one that differs.
    if (columns.length < original.columns.length) return false;
  } else {
    columns = storedColumns(after, before.table.columns);
  }
  return isSameRow(keyValues(before, columns), keyValues(after, columns));
}

/** Adds to `reused` the reinserted rowids whose values differ from the restore point. Identical rows come from an earlier undo. */
async function addReusedRowids(
  { reader }: DatabaseVersion,
  table: UndoTable,
  rows: readonly DiffRow[],
  reused: RowIds,
): Promise<void> {
  const columns = storedColumns(rows[0]!, allColumnsOf(table));
  const names = columns.map(({ name }) => name);
  const ids = rows.map(({ rowid }) => toRowId([rowid!]));
  const originals = await rowsById(reader, table, names, ids);
  for (const [position, id] of ids.entries()) {
    const original = originals.get(id);
    if (original === undefined || isSameRow(original, keyValues(rows[position]!, columns))) reused.delete(id);
    else reused.add(id);
  }
}
