/**
 * The table of idempotency keys, for the client's `once` and for HTTP requests with an `Idempotency-Key`.
 *
 * Existing databases store this table, and a client with only the "write" permission cannot add a column. Additional data
 * about a key is therefore stored in separate rows. These rows have BLOB keys, which cannot collide with application
 * keys, and every version deletes them when they expire.
 */

import { ONCE_TABLE as TABLE } from '../../base/lib/helper-tables.ts';

const REQUEST_KEY_SQL = "CAST('request ' || ?1 AS BLOB)";
const FENCE_KEY_SQL = "CAST('fence ' || ?1 AS BLOB)";
/** The two parts of `ONCE_SQL.take`, for servers without RETURNING. */
export const CLAIM_SQL: string = `INSERT INTO ${TABLE} (key, until) VALUES (?1, unixepoch() + ?2)
  ON CONFLICT (key) DO UPDATE SET until = excluded.until, answer = NULL WHERE until < unixepoch() - ?3`;
export const READ_FENCE_SQL: string = `SELECT answer FROM ${TABLE} WHERE key = ${FENCE_KEY_SQL}`;

export const DEFAULT_KEY_RETENTION_SECONDS: number = 24 * 60 * 60;

type SqlName = 'table' | 'definition' | 'take' | 'read' | 'forget' | 'keep' | 'keepRequest' | 'readRequest' | 'fence';

/** The SQL for the table. The first parameter of each statement is the idempotency key. */
export const ONCE_SQL: Readonly<Record<SqlName, string>> = {
  table: TABLE,
  definition: `CREATE TABLE IF NOT EXISTS ${TABLE} (key TEXT PRIMARY KEY, until INTEGER NOT NULL, answer TEXT) WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS dqlite_once_until ON ${TABLE} (until)`,
  /**
   * Claims the key for ?2 seconds, and returns a row, if the key is new or expired more than ?3 seconds ago. Returning the
   * value of the fence row makes an optimistic transaction conflict at its COMMIT if `fence` has changed it.
   */
  take: `${CLAIM_SQL}
  RETURNING (${READ_FENCE_SQL})`,
  /** Returns the stored result and the number of seconds since the key expired. */
  read: `SELECT answer, unixepoch() - until FROM ${TABLE} WHERE key = ?1`,
  /** Deletes up to 4 expired rows, twice as many as a call can add, so the table shrinks without slowing down any call. */
  forget: `DELETE FROM ${TABLE} WHERE key IN (SELECT key FROM ${TABLE} WHERE until < unixepoch() ORDER BY until LIMIT 4)`,
  keep: `UPDATE ${TABLE} SET answer = ?2 WHERE key = ?1`,
  /** Stores the fingerprint of the HTTP request that claimed the key. */
  keepRequest: `INSERT OR REPLACE INTO ${TABLE} (key, until, answer) SELECT ${REQUEST_KEY_SQL}, until, ?2 FROM ${TABLE} WHERE key = ?1`,
  /** Returns the result and the fingerprint. A fingerprint with a different expiry is from an earlier request. */
  readRequest: `SELECT taken.answer, request.answer FROM ${TABLE} AS taken
  LEFT JOIN ${TABLE} AS request ON request.key = ${REQUEST_KEY_SQL} AND request.until = taken.until WHERE taken.key = ?1`,
  /** Changes the key's fence row, so that a transaction which has claimed the key but not committed yet will conflict. */
  fence: `INSERT OR REPLACE INTO ${TABLE} (key, until, answer) VALUES (${FENCE_KEY_SQL}, unixepoch() + ${DEFAULT_KEY_RETENTION_SECONDS}, hex(randomblob(8)))`,
};
