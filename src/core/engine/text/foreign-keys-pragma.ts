/**
 * In SQLite, `PRAGMA foreign_keys=OFF` has no effect inside a transaction. A migration that relies on it loses the rows of child
 * tables when it rebuilds a table, because DROP TABLE deletes rows first. After such a PRAGMA, dqlite-node and HTTP clients get
 * an error for any statement whose foreign key actions change rows. Other clients get C dqlite's behavior (design rules, "Foreign
 * keys that stay on").
 */

import { foreignKeysSetting } from '../../../base/sql/pragma.ts';

const decoder = new TextDecoder();

/** Returns whether the client expects foreign keys to be off after this PRAGMA. `before` is the previous expectation. */
export function wantsForeignKeysOff(sql: Uint8Array, offset: number, tail: number, before: boolean): boolean {
  return !(foreignKeysSetting(decoder.decode(sql.subarray(offset, tail))) ?? !before);
}
