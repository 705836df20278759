/** The keys of the rows that statements change, also through triggers and foreign key actions (design rules, "Rowid sequences"). */

import type { ClientCounters, SqlStatement } from './connection.ts';
import { ACTION_DELETE, ACTION_INSERT, ACTION_UPDATE, COUNTER_TABLE } from './constants.ts';
import type { Pointer } from './internals/wasm.ts';

export const MAX_CHANGED_ROWS = 10_000;
/** The memory for one key, without the name of its table. */
const KEY_BYTES = 64;
/** The shadow tables that have one row for each row of their virtual table. All writers share the rows of the others. */
const ROW_STORE = /_(?:content|docsize|rowid)$/i;

/**
 * A key is a table and a rowid. SQLite reports the rowid 0 in a WITHOUT ROWID table, so such a table counts as one row. A row
 * that is deleted and inserted again can get another rowid, so all removals from a table share a key, on which its inserts depend.
 * A virtual table has no unique key besides the rowid, so each of its removals has its own key.
 */
export class ChangedRows {
  readonly #written = new Set<string>();
  /** The keys under which an earlier change of the same rows is recorded. */
  readonly #overwritten = new Set<string>();
  #isComplete: boolean;
  #longestName = 0;

  /** Without `collects`, the set stays empty and counts as a write of every row. */
  constructor(collects: boolean = true) {
    this.#isComplete = collects;
  }

  /** The estimated memory of the keys that `watch` has collected. */
  get bytes(): number {
    return this.size * (KEY_BYTES + this.#longestName);
  }

  get size(): number {
    return this.#written.size + this.#overwritten.size;
  }

  /** Returns false only if `earlier` has certainly changed none of these rows. */
  mayOverwrite(earlier: ChangedRows): boolean {
    if (!this.#isComplete || !earlier.#isComplete) return true;
    for (const key of earlier.#written) if (this.#overwritten.has(key)) return true;
    return false;
  }

  addWritesOf(other: ChangedRows): void {
    this.#isComplete &&= other.#isComplete && this.size + other.size <= MAX_CHANGED_ROWS;
    if (this.#isComplete) for (const key of other.#written) this.#written.add(key);
  }

  /** Calls `run`, which executes an INSERT, UPDATE or DELETE, and adds its rows. It may be called inside `ChangesDigest.watch`. */
  watch<T>(statement: SqlStatement, before: ClientCounters, run: () => T): T {
    // A new AUTOINCREMENT counter can claim ids of any table.
    if (statement.insertedTables.includes(COUNTER_TABLE)) this.#isComplete = false;
    if (!this.#isComplete) return run();
    const { connection } = statement;
    const { sqlite } = connection;
    const digest = sqlite.changeListener;
    const stop = (): void => {
      sqlite.changeListener = digest;
      sqlite.exports.sqlite3_preupdate_hook(connection.pointer, digest?.callback ?? 0, 0);
    };
    let { totalChanges } = before;
    let lastTable: Pointer = 0;
    let name: string | undefined;
    let isShadow = false;
    sqlite.changeListener = {
      callback: sqlite.changeCallback,
      rowChanged: (action, table, oldRowid, newRowid) => {
        digest?.rowChanged(action, table, oldRowid, newRowid);
        totalChanges++;
        if (table !== lastTable) {
          lastTable = table;
          name = sqlite.heap.string(table)!;
          isShadow = connection.isShadowTable(name);
          if (isShadow && !ROW_STORE.test(name)) name = undefined;
        }
        if (name !== undefined) this.#add(action, name, isShadow, oldRowid, newRowid);
        if (!this.#isComplete) stop();
      },
    };
    sqlite.exports.sqlite3_preupdate_hook(connection.pointer, sqlite.changeCallback, 0);
    const result = run();
    stop();
    // An index-only FTS5 table counts as one row, because the hook may see none of its rowids. INSERT also deletes from it.
    for (const table of statement.insertedTables)
      if (connection.isIndexOnlyTable(table)) this.#add(ACTION_UPDATE, table, false, 0n, 0n);
    // A DELETE without WHERE counts its rows, but does not report them.
    if (statement.deletesRows && connection.totalChanges !== totalChanges) this.#isComplete = false;
    return result;
  }

  #add(action: number, table: string, isShadow: boolean, oldRowid: bigint, newRowid: bigint): void {
    this.#longestName = Math.max(this.#longestName, table.length);
    const isMoved = oldRowid !== newRowid;
    if (action !== ACTION_INSERT) this.#overwritten.add(`${oldRowid} ${table}`);
    if (action !== ACTION_DELETE || isShadow) this.#written.add(`${newRowid} ${table}`);
    if (action === ACTION_INSERT || isMoved) this.#overwritten.add(`removed ${isShadow ? newRowid : 'any'} ${table}`);
    if (action === ACTION_DELETE || isMoved) this.#written.add(`removed ${isShadow ? oldRowid : 'any'} ${table}`);
    if (this.size > MAX_CHANGED_ROWS) this.#isComplete = false;
  }
}
