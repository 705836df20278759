import assert from 'node:assert/strict';
import { test } from 'node:test';
import { objectUses } from './object-use.ts';

const usesT = (sql: string): boolean => objectUses(sql).some(({ tables }) => tables.includes('t'));

test('finds a reference to a table in every position where SQLite resolves table names', () => {
  for (const sql of [
    'SELECT * FROM "T"',
    "SELECT * FROM a, 't'",
    'SELECT * FROM a JOIN b USING (x, y), (SELECT 1 WHERE 1) AS window, [t]',
    'SELECT * FROM ((t) JOIN a)',
    'SELECT * FROM a LEFT JOIN temp.t',
    'SELECT 1 WHERE 1 IN t',
    'SELECT 1 WHERE 1 IN (SELECT v FROM t)',
    'REPLACE INTO t VALUES (1)',
    'UPDATE OR IGNORE t SET v = 1',
    'UPDATE a SET v = 1 FROM b, t',
    'WITH t AS (SELECT 1) DELETE FROM t',
    'CREATE UNIQUE INDEX i ON t (v)',
    'CREATE TRIGGER r AFTER DELETE ON t BEGIN SELECT 1; END',
    'SELECT 1; ALTER TABLE t ADD w',
    'DROP VIEW IF EXISTS t',
  ]) {
    assert.ok(usesT(sql), sql);
  }
});

test('ignores columns, aliases, strings and tables of the main schema', () => {
  for (const sql of [
    "SELECT t, 't', t.v FROM a AS t JOIN b ON t.v = f(1, t) ORDER BY v, t",
    'SELECT 1 FROM (SELECT v, t FROM a) WHERE v IN (t, t) AND v IS DISTINCT FROM t',
    'INSERT INTO a (v, t) SELECT * FROM b WHERE 1 ON CONFLICT DO UPDATE SET v = 1, t = 2',
    'DELETE FROM main.t RETURNING v, t',
    'CREATE TABLE t (t)',
    'DROP TABLE main.t',
    'DROP TRIGGER t',
  ]) {
    assert.ok(!usesT(sql), sql);
  }
});

test('the search for table references accepts incomplete SQL', () => {
  for (const sql of ['DROP', 'DROP TABLE', 'DROP TABLE IF', 'CREATE TEMP TRIGGER r ON', ')) FROM a.', 'UPDATE OR']) {
    assert.equal(objectUses(sql).length, 1, sql);
  }
});
