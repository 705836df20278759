/**
 * The replicated record of erasures, which is stored with the grants (design rules, "Erasure"). It has a row for each name
 * that was ever erased, so it is queried instead of loaded.
 */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { catchSqlError, SqlError } from '../../sqlite/index.ts';
import type { SystemDatabase } from './system-database.ts';
import { bytesToKey, keyToBytes } from '../text/sql-text.ts';

export class Erasures {
  readonly #database: SystemDatabase;
  /** The keys of the databases whose erasure has begun, but whose deletion is not recorded yet. */
  undeletedKeys: ReadonlySet<string> = new Set();
  /** The log index of the newest erasure, or 0. */
  lastIndex = 0;

  constructor(database: SystemDatabase) {
    this.#database = database;
  }

  /** Must be called after each commit of the database with the grants. Throws SqlError. */
  reload(): void {
    const hasTables = this.#read(() => this.#database.has('erased'));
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
    return this.#read(() => this.#database.query(sql)).flat();
  }

  #read<T>(queries: () => T): T {
    const result = this.#database.read(queries) ?? new SqlError(SQLITE_ERROR, 'the SQL engine is being restarted');
    if (result instanceof SqlError) throw result;
    return result;
  }
}
