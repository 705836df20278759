/**
 * A digest of the rows that a statement inserts, updates and deletes, including those of triggers, foreign key actions and the
 * shadow tables of virtual tables. A replay with the same digest has made the same changes (design rules, "Long transactions").
 */

import { Fingerprint } from '../../base/lib/fingerprint.ts';
import { SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../base/sql/quote.ts';
import type { SqlConnection, SqlStatement } from './connection.ts';
import {
  ACTION_DELETE,
  ACTION_INSERT,
  TYPE_BLOB,
  TYPE_FLOAT,
  TYPE_INTEGER,
  TYPE_NULL,
  TYPE_TEXT,
} from './constants.ts';
import { catchSqlError, SqlError } from './error.ts';
import {
  VALUE_BLOB,
  VALUE_FLAGS,
  VALUE_FLOAT,
  VALUE_INTEGER,
  VALUE_NULL,
  VALUE_TEXT,
} from './internals/value-layout.ts';
import type { Pointer } from './internals/wasm.ts';
import type { Sqlite } from './sqlite.ts';

/** The types of the values that can be read without calling SQLite, by their flags. */
const PLAIN_TYPES: Readonly<Record<number, number>> = {
  [VALUE_NULL]: TYPE_NULL,
  [VALUE_TEXT]: TYPE_TEXT,
  [VALUE_INTEGER]: TYPE_INTEGER,
  [VALUE_FLOAT]: TYPE_FLOAT,
  [VALUE_BLOB]: TYPE_BLOB,
};

const rowids = new BigInt64Array(2);
const rowidView = new DataView(rowids.buffer);

export class ChangesDigest {
  readonly #statement: SqlStatement;
  readonly #sqlite: Sqlite;
  readonly #fingerprint = new Fingerprint();
  readonly #deadlineMs: number;
  #isComplete = true;
  /** The name of the previous row's table. */
  #table: Pointer = 0;

  /** After `deadlineMs` on SQLite's clock, the digest is abandoned so that it does not slow the statement down. */
  constructor(statement: SqlStatement, deadlineMs: number = Infinity) {
    this.#statement = statement;
    this.#sqlite = statement.connection.sqlite;
    this.#deadlineMs = deadlineMs;
  }

  /** Undefined if some rows are missing from the digest. */
  get text(): string | undefined {
    return this.#isComplete ? this.#fingerprint.text : undefined;
  }

  /** Calls `run`, which executes an INSERT, UPDATE or DELETE, and adds the rows that it changes. */
  watch<T>(run: () => T): T {
    const sqlite = this.#sqlite;
    sqlite.changeListener = this;
    this.#setHook(sqlite.changeCallback);
    const result = run();
    this.#setHook(0);
    sqlite.changeListener = undefined;
    return result;
  }

  #setHook(callback: Pointer): void {
    this.#sqlite.exports.sqlite3_preupdate_hook(this.#statement.connection.pointer, callback, 0);
  }

  /** SQLite's pre-update hook. */
  rowChanged(action: number, table: Pointer, oldRowid: bigint, newRowid: bigint): void {
    const { exports, heap, clockCheckedMs } = this.#sqlite;
    if (clockCheckedMs >= this.#deadlineMs) {
      this.#isComplete = false;
      return this.#setHook(0);
    }
    // A DELETE without WHERE has no choice of rows. SQLite reports them only if it has recompiled the statement during a run.
    const isDirectDelete =
      action === ACTION_DELETE && exports.sqlite3_preupdate_depth(this.#statement.connection.pointer) === 0;
    if (isDirectDelete && !this.#statement.hasWhere) return;
    rowids[0] = oldRowid;
    rowids[1] = newRowid;
    this.#fingerprint.addInteger(action);
    this.#fingerprint.addRange(rowidView, 0, rowids.byteLength);
    if (table !== this.#table) this.#fingerprint.addRange(heap.view, table, heap.stringLength(table));
    this.#table = table;
    // In a table without rowids, only the old values identify the row.
    if (action !== ACTION_INSERT && oldRowid === 0n) this.#addRow(exports.sqlite3_preupdate_old);
    if (action !== ACTION_DELETE) this.#addRow(exports.sqlite3_preupdate_new);
  }

  #addRow(readColumn: (db: Pointer, column: number, out: Pointer) => number): void {
    const { exports, heap, outPointer } = this.#sqlite;
    const { pointer } = this.#statement.connection;
    const count = exports.sqlite3_preupdate_count(pointer);
    for (let column = 0; column < count; column++) {
      // A virtual generated column has no value.
      if (readColumn(pointer, column, outPointer) === SQLITE_OK) this.#addValue(heap.uint32(outPointer));
    }
  }

  /** Adds the rows of a successful CREATE TABLE ... AS, which bypass the hook. Does nothing for other statements. */
  addCreatedRows(): void {
    const { connection, filledTable } = this.#statement;
    if (filledTable === undefined) return;
    const isRead = catchSqlError(() => this.#addTable(connection, filledTable));
    this.#isComplete = !(isRead instanceof SqlError) && isRead;
  }

  #addTable(connection: SqlConnection, name: string): boolean {
    const sqlite = this.#sqlite;
    const rows = connection.prepareInternal(`SELECT * FROM main.${quoteName(name)}`);
    const { pointer, columnCount } = rows;
    let code = rows.step();
    for (; code === SQLITE_ROW && sqlite.clockCheckedMs < this.#deadlineMs; code = rows.stepAgain()) {
      for (let column = 0; column < columnCount; column++)
        this.#addValue(sqlite.exports.sqlite3_column_value(pointer, column));
    }
    rows.finalize();
    return code === SQLITE_DONE;
  }

  #addValue(value: Pointer): void {
    const { exports, heap } = this.#sqlite;
    const layout = this.#sqlite.valueLayout!;
    const { view } = heap;
    const flags = view.getUint16(value + layout.flags, true) & VALUE_FLAGS;
    const isPlain = flags === VALUE_TEXT || flags === VALUE_BLOB;
    const type = PLAIN_TYPES[flags] ?? exports.sqlite3_value_type(value);
    this.#fingerprint.addInteger(type);
    if (type === TYPE_NULL) return;
    if (type !== TYPE_TEXT && type !== TYPE_BLOB) return this.#fingerprint.addRange(view, value + layout.number, 8);
    // SQLite expands a zeroblob, which can grow the heap.
    const start = isPlain ? heap.uint32(value + layout.pointer) : exports.sqlite3_value_blob(value);
    this.#fingerprint.addRange(heap.view, start, start === 0 ? 0 : heap.uint32(value + layout.length));
  }
}
