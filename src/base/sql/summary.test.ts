import assert from 'node:assert/strict';
import { test } from 'node:test';
import { summarizeSql } from './summary.ts';

const SUMMARIES: Readonly<Record<string, string>> = {
  'SELECT * FROM user WHERE id = 1': 'SELECT user',
  'select a.x, replace(b.y, 1, 2) from main.a join "b c" on a.x is distinct from b.x': 'SELECT a "b c"',
  'SELECT (SELECT max(x) FROM y) FROM (SELECT * FROM z)': 'SELECT SELECT y SELECT z',
  "INSERT OR REPLACE INTO t VALUES ('FROM secret') ON CONFLICT DO UPDATE SET a = 1 RETURNING a": 'INSERT t',
  'UPDATE OR IGNORE t SET a = 1 FROM u': 'UPDATE t u',
  'WITH x AS (SELECT 1) DELETE FROM t WHERE a IN x': 'SELECT DELETE t',
  'BEGIN IMMEDIATE; INSERT INTO t SELECT * FROM u; DELETE FROM u; COMMIT': 'INSERT t SELECT u DELETE u',
  'CREATE TABLE IF NOT EXISTS child (a REFERENCES parent ON DELETE CASCADE)': 'CREATE child',
  'CREATE UNIQUE INDEX by_a ON child (a)': 'CREATE by_a',
  'EXPLAIN QUERY PLAN SELECT 1': 'SELECT',
  'PRAGMA foreign_keys': 'PRAGMA foreign_keys',
  VACUUM: 'VACUUM',
  BEGIN: '',
};

test('statement summaries contain verbs and tables but no values', () => {
  for (const [sql, summary] of Object.entries(SUMMARIES)) assert.equal(summarizeSql(sql), summary, sql);
  const long = summarizeSql(`SELECT 1 FROM a${' JOIN a_table'.repeat(100)}`);
  assert.ok(long.length <= 255 && long.endsWith(' a_table'), long);
});
