import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withoutLiterals } from './query-text.ts';

test('the text of a trace has no values, however they are written', () => {
  for (const [sql, expected] of [
    [
      `SELECT "a", x'0f', -1.5e3 /* it's 5 */ FROM t1 WHERE a = 'it''s; 5' AND b IN (1,2) AND c = ?1`,
      'SELECT "a", ?, ? FROM t1 WHERE a = ? AND b IN (?, ...) AND c = ?',
    ],
    ['SELECT ?; SELECT a FROM "t" WHERE b = "secret"', 'SELECT ?; SELECT a FROM "t" WHERE b = ?'],
    ['BEGIN; /* secret */ PRAGMA key = secret; -- secret', 'BEGIN; PRAGMA key = ?;'],
    ['CREATE TABLE t (a DEFAULT secret)', 'CREATE TABLE t (a DEFAULT ?)'],
    ["SELECT 'O'Brien', 'O'Neil'", 'SELECT ? [truncated]'],
    ["SELECT 'the boys' secret'", 'SELECT ? [truncated]'],
  ] as const) {
    assert.equal(withoutLiterals(sql, true), expected);
  }
  assert.equal(withoutLiterals('SELECT ?, "secret"', false), 'SELECT ?, ?');
});
