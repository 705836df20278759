import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { quoteName, quoteText } from '../../../base/sql/quote.ts';
import { keyToBytes } from '../text/sql-text.ts';
import { normalize, verbAndTableOf } from './normalize.ts';

function normalized(text: string, { strictNames = true } = {}): string {
  const sql = encodeUtf8(text);
  return decodeUtf8(keyToBytes(normalize({ sql, strictNames }, 0, sql.length)));
}

test('normalization replaces literals but keeps everything that affects the query plan', () => {
  for (const [sql, expected] of [
    [
      "; -- me\nSELECT  größe,\n\tx'00' /* 'c' */ FROM t2 WHERE a=-1.5e3; SELECT 2",
      'SELECT größe, ? FROM t2 WHERE a=?',
    ],
    ['SELECT a - 1, :b, ?7, $c, 0x1F, 1_000 FROM "t 1"', 'SELECT a - ?, ?, ?, ?, ?, ? FROM "t 1"'],
    [
      "SELECT max(1, 2) WHERE a IN (1, -2, 'x') AND b in (?) AND c IN (1, d)",
      'SELECT max(?, ?) WHERE a IN (?, ...) AND b in (?) AND c IN (?, d)',
    ],
    [
      "INSERT INTO t VALUES (1, f(2)), (NULL, ')') , (3, 4) RETURNING a, b",
      'INSERT INTO t VALUES (?, f(?)), ... RETURNING a, b',
    ],
    [
      'SELECT a, 5 FROM t GROUP BY 1, f(a, 3) ORDER BY 2 DESC, 7 = a, 1 LIMIT 3, 4',
      'SELECT a, ? FROM t GROUP BY 1, f(a, ?) ORDER BY 2 DESC, ? = a, 1 LIMIT ?, ?',
    ],
    ['SELECT (SELECT a FROM t ORDER BY 1), f(b, 3)', 'SELECT (SELECT a FROM t ORDER BY 1), f(b, ?)'],
    ['savepoint sp_17', 'savepoint ?'],
    ['ROLLBACK TO SAVEPOINT "a b"', 'ROLLBACK TO ?'],
    ['PRAGMA main.key(secret)', 'PRAGMA main.key = ?'],
    ['CREATE TABLE t (a DEFAULT "secret")', 'CREATE TABLE t (a DEFAULT ?)'],
    ['CREATE TABLE t (a DEFAULT secret, b DEFAULT NULL)', 'CREATE TABLE t (a DEFAULT ?, b DEFAULT NULL)'],
    ['SELECT RAISE(ABORT, "secret")', 'SELECT RAISE(ABORT, ?)'],
    ['-- nothing', ''],
  ] as const) {
    assert.equal(normalized(sql), expected);
  }
});

test('normalization hides double-quoted tokens that may be string literals', () => {
  const sql = 'SELECT "t"."a" FROM "t" WHERE b = "secret" OR b IS DISTINCT FROM "secret"';
  const expected = 'SELECT "t"."a" FROM "t" WHERE b = ? OR b IS DISTINCT FROM ?';
  assert.equal(normalized(sql, { strictNames: false }), expected);
});

test('normalization hides literal values that SQLite accepts without single quotes', () => {
  for (const [sql, expected] of [
    ["VACUUM INTO 'secret'", 'VACUUM INTO ?'],
    ['VACUUM INTO "secret"', 'VACUUM INTO ?'],
    ['EXPLAIN VACUUM main INTO secret', 'EXPLAIN VACUUM main INTO ?'],
    ['VACUUM main', 'VACUUM main'],
    ["ATTACH '' AS a KEY secret", 'ATTACH ?'],
    ['ATTACH DATABASE [secret] AS a KEY "secret"', 'ATTACH ?'],
    ['DETACH secret', 'DETACH ?'],
    ['EXPLAIN SAVEPOINT secret', 'EXPLAIN SAVEPOINT ?'],
    ['CREATE TABLE t (a DEFAULT [secret], b DEFAULT `secret`)', 'CREATE TABLE t (a DEFAULT ?, b DEFAULT ?)'],
    ['CREATE VIEW v AS SELECT "secret" FROM "t"', 'CREATE VIEW v AS SELECT ? FROM "t"'],
    ['CREATE VIRTUAL TABLE t USING fts5(a, content="secret")', 'CREATE VIRTUAL TABLE t USING fts5(a, content=?)'],
  ] as const) {
    assert.equal(normalized(sql), expected);
    assert.doesNotMatch(verbAndTableOf(normalized(sql)) + normalized(sql, { strictNames: false }), /secret/);
  }
});

test('a statement that failed to compile is normalized to only its verb and table', () => {
  for (const [sql, expected] of [
    ["SELECT 'O'Brien from secret'", 'SELECT'],
    ['SELECT * FROM "missing" WHERE a = ‘secret’', 'SELECT ... FROM "missing"'],
    ['INSERT INTO t VALUES (secret, 1)', 'INSERT ... INTO t'],
    ['UPDATE t SET a = 12-secret', 'UPDATE t'],
    ['ALTER USER bob WITH PASSWORD secret', 'ALTER'],
    ['secret', '?'],
  ] as const) {
    assert.equal(verbAndTableOf(normalized(sql)), `${expected} [not compiled]`);
  }
});

test('truncates normalized SQL, even if the limit falls inside a literal', () => {
  assert.equal(normalized(`SELECT '${'secret '.repeat(20_000)}', 1`), 'SELECT ? [truncated]');
  assert.equal(
    normalized(`INSERT INTO t VALUES ${"('secret'),".repeat(20_000)}(1)`),
    'INSERT INTO t VALUES (?), ... [truncated]',
  );
  assert.ok(normalized(`SELECT ${'a + '.repeat(10_000)}a`).length < 17_000);
});

test('normalized SQL does not depend on any literal value', async () => {
  const value = fc.oneof(
    fc.string({ unit: fc.constantFrom(...'a\'";-/*()?, \nü'.split('')) }).map(quoteText),
    fc.string({ unit: fc.constantFrom(...'a\'";(, '.split('')) }).map(quoteName),
    fc.double({ noNaN: true, noDefaultInfinity: true }).map(String),
  );
  await fc.assert(
    fc.property(value, value, value, (a, b, c) => {
      const sql = `INSERT INTO t VALUES (${a}, ${b}), (${c}, ${a}) ON CONFLICT DO UPDATE SET a = ${c} WHERE b > ${b}`;
      const expected = 'INSERT INTO t VALUES (?, ?), ... ON CONFLICT DO UPDATE SET a = ? WHERE b > ?';
      assert.equal(normalized(sql, { strictNames: false }), expected);
    }),
  );
});
