/**
 * Detects changes to the ANALYZE statistics. SQLite loads them with the schema and does not notice ANALYZE on other connections,
 * so two connections could otherwise choose different plans on one version (design rules, "Same result on every thread").
 */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { fingerprint } from '../../base/lib/fingerprint.ts';
import { SQLITE_OK, SQLITE_ROW } from '../../base/lib/sqlite-codes.ts';
import { catchSqlError, SqlError } from './error.ts';
import type { Pointer } from './internals/wasm.ts';
import type { MainFile } from './main-file.ts';
import { ReadSet } from './read-set.ts';
import type { CompiledStatement, StatementOwner } from './statement.ts';

const STATISTICS_SQL = "SELECT group_concat(printf('%s %s %s', tbl, idx, stat)) FROM main.sqlite_stat1";
const TABLE_NAME = encodeUtf8('sqlite_stat1\0');
const NO_PAGES = new Uint32Array(0);

interface PlanningConnection extends StatementOwner {
  readonly pointer: Pointer;
  readonly file: MainFile;
  prepareInternal(sql: string): CompiledStatement<StatementOwner>;
  releaseMemory(): void;
}

export class PlannerStatistics {
  readonly #connection: PlanningConnection;
  /** The version and the schema cookie of the last check. */
  #version = -1;
  #schemaCookie = -1;
  /** The pages of the statistics table. Undefined if they are unknown. */
  #pages: Uint32Array | undefined = NO_PAGES;
  /** A digest of the statistics that SQLite has loaded: empty if there is no such table, and undefined if they are unknown. */
  #digest: string | undefined = '';

  constructor(connection: PlanningConnection) {
    this.#connection = connection;
  }

  /** Must be called after the connection may have run ANALYZE, because a rollback does not unload its statistics. */
  invalidate(): void {
    if (this.#digest === '') return;
    this.#pages = this.#digest = undefined;
  }

  /** Returns whether the table's pages are the same as at the last check. Runs no SQL. */
  isUnchanged(): boolean {
    const { file } = this.#connection;
    const { store, version } = file;
    if (this.#pages === undefined) return false;
    if (version === this.#version) return true;
    if (file.schemaCookie !== this.#schemaCookie) return false;
    for (const page of this.#pages) {
      if (version < this.#version || (store.unchangedSince?.(page, version) ?? version) > this.#version) return false;
    }
    this.#version = version;
    return true;
  }

  /** Reads the table, and returns whether SQLite must load it again. Like SQLite, treats an unusable table as missing. */
  hasChanged(): boolean {
    const connection = this.#connection;
    const before = this.#digest;
    this.#version = connection.file.version;
    this.#schemaCookie = connection.file.schemaCookie;
    this.#pages = NO_PAGES;
    this.#digest = '';
    if (this.#hasTable()) {
      const probe = catchSqlError(() => connection.prepareInternal(STATISTICS_SQL));
      if (!(probe instanceof SqlError)) this.#read(probe);
    }
    return this.#digest !== before;
  }

  /** Avoids an expensive failed compilation on each new connection to a database without statistics. */
  #hasTable(): boolean {
    const { sqlite, pointer } = this.#connection;
    this.#connection.activate();
    const name = sqlite.takeScratch(TABLE_NAME.length);
    sqlite.heap.bytes.set(TABLE_NAME, name);
    return sqlite.exports.sqlite3_table_column_metadata(pointer, 0, name) === SQLITE_OK;
  }

  #read(probe: CompiledStatement<StatementOwner>): void {
    const { vfs } = this.#connection.sqlite;
    const outerReadSet = vfs.readSet;
    const readSet = (vfs.readSet = new ReadSet());
    this.#pages = this.#digest = undefined;
    try {
      this.#connection.releaseMemory();
      if (probe.step() !== SQLITE_ROW) return;
      this.#digest = fingerprint(encodeUtf8(probe.text(0)));
      this.#pages = readSet.dependencies.pages?.filter(page => page !== 1);
    } finally {
      vfs.readSet = outerReadSet;
      probe.finalize();
    }
  }
}
