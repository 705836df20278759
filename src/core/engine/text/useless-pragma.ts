/**
 * `PRAGMA foreign_keys=OFF` inside a transaction has no effect in SQLite. Migrations that rely on it delete the rows of
 * child tables when they rebuild a table: DROP TABLE deletes its rows first. So afterwards, clients of this project and of
 * HTTP get an error for a statement that changes rows by actions of foreign keys. Others see what C dqlite does
 * (design rules, "Foreign keys that stay on").
 */

import { foreignKeysSetting } from '../../../base/sql/pragma.ts';

const decoder = new TextDecoder();

/**
 * Returns whether the client thinks that foreign keys are off, after a PRAGMA in its transaction. `before`: what it thought
 * before.
 */
export function wantsForeignKeysOff(sql: Uint8Array, offset: number, tail: number, before: boolean): boolean {
  return !(foreignKeysSetting(decoder.decode(sql.subarray(offset, tail))) ?? !before);
}
