/** Random statements for a synchronous database, whose results must match SQLite's. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';

export const SCHEMA = `
  CREATE TABLE a (id INTEGER PRIMARY KEY, x INT, y);
  CREATE TABLE b (id INTEGER PRIMARY KEY AUTOINCREMENT, x INT UNIQUE, y NOT NULL);
  CREATE TABLE c (id INTEGER PRIMARY KEY, x INT REFERENCES a (id) ON DELETE CASCADE, y CHECK (y <> 'v3'));
  CREATE TRIGGER gone AFTER DELETE ON a BEGIN INSERT OR IGNORE INTO b (x, y) VALUES (old.x + 100, 'gone'); END`;

/** Returns the next statement. `inTransaction`: whether one is open. */
export function nextStatement(random: SeededRandom, inTransaction: boolean): string {
  const pick = <T>(...choices: readonly T[]): T => choices[random.below(choices.length)]!;
  const n = (): number => random.below(12);
  const table = (): string => pick('a', 'b', 'c');
  const made = (): string => pick('d', 'e');
  const temporary = (): string => pick('t0', 't1');
  const savepoint = (): string => `s${random.below(3)}`;
  const parent = (): string => pick('', 'ON DELETE CASCADE', 'DEFERRABLE INITIALLY DEFERRED');
  const clause = (): string => pick('OR IGNORE', 'OR REPLACE', 'OR FAIL', 'OR ROLLBACK', 'OR ABORT');
  return pick(
    () => `INSERT INTO ${table()} (x, y) VALUES (${n()}, 'v${n()}')`,
    () => `INSERT INTO ${table()} (id, x, y) VALUES (${n()}, ${n()}, 'v')`,
    () => `INSERT ${clause()} INTO ${table()} (id, x, y) VALUES (${n()}, ${n()}, 'w'), (${n()}, ${n()}, 'z')`,
    () => `INSERT INTO ${table()} (x, y) SELECT x + 1, y FROM ${table()} WHERE id < ${n()}`,
    () => `INSERT INTO ${table()} (x, y) VALUES (${n()}, 'r') RETURNING id, x`,
    () => `INSERT INTO ${table()} (x, y) VALUES (twice(${n()}), 'f')`,
    () => `INSERT INTO ${table()} (x, y) SELECT x, 'temporary' FROM ${temporary()} LIMIT 3`,
    () => `INSERT INTO ${made()} (x, y) VALUES (${n()}, 'd')`,
    () => `UPDATE ${table()} SET x = x + ${n()}, y = y || 'u' WHERE id % 5 = ${n()}`,
    () => `UPDATE ${table()} SET id = id + ${n()} WHERE id = ${n()}`,
    () => `UPDATE ${table()} SET y = zeroblob(5000) WHERE id = ${n()}`,
    () => `DELETE FROM ${table()} WHERE id = ${n()}`,
    () => `DELETE FROM ${table()} WHERE x > ${3 * n()}`,
    () => `SELECT * FROM ${table()} ORDER BY id`,
    () => `SELECT count(*), sum(x), max(id) FROM ${table()}`,
    () => `SELECT count(*) FROM ${table()} JOIN ${table()} USING (id)`,
    () => `SELECT twice(x) FROM ${table()} LIMIT 4`,
    () => `SELECT * FROM ${made()}`,
    () => `SELECT count(*) FROM ${temporary()}`,
    () => 'SELECT changes(), last_insert_rowid()',
    () => 'SELECT total_changes()',
    () => pick('BEGIN', 'BEGIN IMMEDIATE'),
    () => 'COMMIT',
    () => pick('COMMIT', 'ROLLBACK'),
    () => `SAVEPOINT ${savepoint()}`,
    () => `RELEASE ${savepoint()}`,
    () => `ROLLBACK TO ${savepoint()}`,
    () => `CREATE TABLE IF NOT EXISTS ${made()} (id INTEGER PRIMARY KEY, x REFERENCES a (id) ${parent()}, y)`,
    () => `DROP TABLE IF EXISTS ${made()}`,
    () => `CREATE TEMP TABLE IF NOT EXISTS ${temporary()} AS SELECT * FROM ${table()}`,
    () => `DROP TABLE IF EXISTS ${temporary()}`,
    () => `CREATE INDEX IF NOT EXISTS i${random.below(3)} ON ${table()} (${pick('x', 'y')})`,
    () => `DROP INDEX IF EXISTS i${random.below(3)}`,
    () => `ALTER TABLE ${table()} ADD COLUMN z${n()} DEFAULT 7`,
    () => pick('PRAGMA user_version', `PRAGMA user_version = ${n()}`, 'PRAGMA foreign_keys'),
    () => `PRAGMA table_info(${table()})`,
    () => pick('PRAGMA integrity_check', 'PRAGMA foreign_key_check'),
    () => `PRAGMA recursive_triggers = ${random.below(2)}`,
    // Outside a transaction, this PRAGMA affects the next transaction only if nothing is read in between.
    () => (inTransaction ? 'PRAGMA defer_foreign_keys = ON' : 'SELECT 1'),
    () => pick('SELEC 1', `SELECT nothing FROM ${table()}`, 'INSERT INTO nowhere VALUES (1)'),
  )();
}
