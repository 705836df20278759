/**
 * A digest of the rows that a statement inserts, updates and deletes, including those of triggers, foreign key actions and the
 * shadow tables of virtual tables. A replay with the same digest has made the same changes (design rules, "Long transactions").
 */

import { SQLITE_DONE, SQLITE_ROW } from '../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../base/sql/quote.ts';
import type { SqlConnection, SqlStatement } from './connection.ts';
import { catchSqlError } from './error.ts';
import { DigestKernel } from './internals/digest-kernel.ts';
import type { Pointer } from './internals/wasm.ts';
import type { Sqlite } from './sqlite.ts';

export class ChangesDigest {
  /** Undefined if some rows are missing from the digest. */
  text: string | undefined = '';
  readonly #statement: SqlStatement;
  readonly #sqlite: Sqlite;
  readonly #kernel: DigestKernel;
  readonly #deadlineMs: number;

  /** After `deadlineMs` on SQLite's clock, `addCreatedRows` abandons the digest. */
  constructor(statement: SqlStatement, deadlineMs: number = Infinity) {
    const { sqlite } = statement.connection;
    this.#statement = statement;
    this.#sqlite = sqlite;
    this.#kernel = sqlite.digestKernel ??= new DigestKernel(sqlite.instance, sqlite.valueLayout!);
    this.#deadlineMs = deadlineMs;
  }

  get callback(): Pointer {
    return this.#kernel.callback;
  }

  /** Calls `run`, which executes an INSERT, UPDATE or DELETE, and digests the rows that it changes. */
  watch<T>(run: () => T): T {
    const sqlite = this.#sqlite;
    const statement = this.#statement;
    // A DELETE without WHERE has no choice of rows. SQLite reports them only if it has recompiled the statement during a run.
    this.#kernel.reset(() => !statement.hasWhere);
    sqlite.changeListener = this;
    sqlite.exports.sqlite3_preupdate_hook(statement.connection.pointer, this.callback, 0);
    const result = run();
    sqlite.exports.sqlite3_preupdate_hook(statement.connection.pointer, 0, 0);
    sqlite.changeListener = undefined;
    this.text = this.#kernel.hash;
    return result;
  }

  /** Adds a row on behalf of another listener that has replaced the hook. */
  rowChanged(action: number, table: Pointer, oldRowid: bigint, newRowid: bigint): void {
    this.#kernel.functions.hook(0, this.#statement.connection.pointer, action, 0, table, oldRowid, newRowid);
  }

  /** Adds the rows of a successful CREATE TABLE ... AS, which bypass the hook. Does nothing for other statements. */
  addCreatedRows(): void {
    const { connection, filledTable } = this.#statement;
    if (filledTable === undefined) return;
    this.#kernel.reset();
    const isRead = catchSqlError(() => this.#addTable(connection, filledTable));
    this.text = isRead === true ? this.#kernel.hash : undefined;
  }

  #addTable(connection: SqlConnection, name: string): boolean {
    const sqlite = this.#sqlite;
    const rows = connection.prepareInternal(`SELECT * FROM main.${quoteName(name)}`);
    const { pointer, columnCount } = rows;
    let code = rows.step();
    for (; code === SQLITE_ROW && sqlite.clockCheckedMs < this.#deadlineMs; code = rows.stepAgain()) {
      this.#kernel.functions.addValues(sqlite.exports.sqlite3_column_value(pointer, 0), columnCount);
    }
    rows.finalize();
    return code === SQLITE_DONE;
  }
}
