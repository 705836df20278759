/**
 * The replicated record of erasures, which is stored with the grants (design rules, "Erasure"). It has a row for each name
 * that was ever erased, so it is queried instead of loaded.
 */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { catchSqlError, SqlError } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import type { EngineBase } from '../interfaces.ts';
import { queryAsText } from './system-database.ts';
import { bytesToKey, keyToBytes } from '../text/sql-text.ts';

export const ERASURE_TABLES_SQL: string = `
  CREATE TABLE IF NOT EXISTS erasing (database TEXT PRIMARY KEY, was_frozen INTEGER NOT NULL) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS erased (database TEXT PRIMARY KEY, entry INTEGER NOT NULL) WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS erased_by_entry ON erased (entry);`;

type ErasureEngine = EngineBase & { readonly databases: ReadonlyMap<string, ReplicatedDatabase> };

export class Erasures {
  readonly #engine: ErasureEngine;
  /** The keys of the databases whose erasure has begun, but whose deletion is not recorded yet. */
  undeletedKeys: ReadonlySet<string> = new Set();
  /** The log index of the newest erasure, or 0. */
  lastIndex = 0;

  constructor(engine: ErasureEngine) {
    this.#engine = engine;
  }

  /** Must be called after each commit of the database with the grants. Throws SqlError. */
  reload(): void {
    const hasTables = this.#query("SELECT 1 FROM sqlite_schema WHERE name = 'erased'").length > 0;
    this.undeletedKeys = new Set(hasTables ? this.#queryKeys('SELECT database FROM erasing') : []);
    this.lastIndex = hasTables ? Number(this.#query('SELECT coalesce(max(entry), 0) FROM erased')[0]) : 0;
  }

  /** Returns the log index up to which a name was last erased: 0 if it never was, and Infinity if the index is not known. */
  indexOf(key: string): number {
    if (this.undeletedKeys.has(key)) return Infinity;
    if (this.lastIndex === 0) return 0;
    const name = quoteText(decodeUtf8(keyToBytes(key)));
    const entries = catchSqlError(() => this.#query(`SELECT entry FROM erased WHERE database = ${name}`));
    return entries instanceof SqlError ? Infinity : Number(entries[0] ?? 0);
  }

  /** Returns the keys of the databases that were erased after a log index. Throws SqlError. */
  keysAfter(index: number): string[] {
    return this.#queryKeys(`SELECT database FROM erased WHERE entry > ${index}`);
  }

  #queryKeys(sql: string): string[] {
    return this.#query(sql).map(name => bytesToKey(encodeUtf8(name)));
  }

  #query(sql: string): string[] {
    const engine = this.#engine;
    const database = engine.databases.get(PERMISSIONS_DATABASE);
    if (database === undefined || database.isEmpty) return [];
    let rows: string[][] | SqlError | undefined;
    engine.guard(() => (rows = catchSqlError(() => queryAsText(engine.sqlite, database, sql, 1))));
    if (Array.isArray(rows)) return rows.flat();
    throw rows ?? new SqlError(SQLITE_ERROR, 'the SQL engine is being restarted');
  }
}
