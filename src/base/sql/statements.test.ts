/** Compares the SQL scanner's results with SQLite's for the same SQL. */

import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { hasStatement, statementKind } from '../../core/engine/text/sql-text.ts';
import type { SqlConnection } from '../../core/sqlite/index.ts';
import { World } from '../../core/sqlite/sqlite.test.helpers.ts';
import { scanSql, type StatementKind } from './statements.ts';

interface Scanned {
  readonly sql: string;
  readonly verbs: readonly string[];
  readonly rows?: boolean;
  readonly read?: boolean;
  readonly parameters?: number;
  readonly end?: number;
}

const SCANNED: readonly Scanned[] = [
  { sql: 'select 1', verbs: ['SELECT'], rows: true, read: true },
  { sql: ' -- c\n/* d */ VALUES (1); ; -- e', verbs: ['VALUES'], rows: true, read: true, end: 25 },
  { sql: 'INSERT INTO t VALUES (\';\', ";", `;`, [;]); ', verbs: ['INSERT'], rows: false, read: false, end: 42 },
  { sql: 'WITH x AS (SELECT 1) SELECT * FROM x', verbs: ['SELECT'], rows: true, read: true },
  { sql: 'WITH x AS (SELECT 1) INSERT INTO t SELECT * FROM x', verbs: ['INSERT'], rows: false, read: false },
  { sql: 'INSERT INTO t VALUES (1) RETURNING id', verbs: ['INSERT'], rows: true, read: false },
  { sql: "INSERT INTO t VALUES ('returning')", verbs: ['INSERT'], rows: false },
  { sql: 'SELECT ?, ?5, :a, @b, $c, :a, ?', verbs: ['SELECT'], parameters: 9 },
  { sql: 'SELECT \'?\', "?", `:a`, [@b] -- ?', verbs: ['SELECT'], parameters: 0 },
  { sql: 'PRAGMA foreign_keys', verbs: ['PRAGMA'], rows: true, read: false },
  { sql: 'EXPLAIN QUERY PLAN DELETE FROM t', verbs: ['EXPLAIN'], rows: true, read: true },
  {
    sql: 'CREATE TRIGGER a AFTER INSERT ON t BEGIN UPDATE t SET v = CASE 1 WHEN 1 THEN 2 END; DELETE FROM t; END; SELECT 1',
    verbs: ['CREATE', 'SELECT'],
    rows: false,
  },
  { sql: 'EXPLAIN CREATE TRIGGER a AFTER INSERT ON t BEGIN SELECT 1; END', verbs: ['EXPLAIN'], rows: true, end: 62 },
  { sql: 'EXPLAIN CREATE TEMP TRIGGER a INSERT ON t BEGIN SELECT 1; END; SELECT 1', verbs: ['EXPLAIN', 'SELECT'] },
  { sql: 'WITH replace (x) AS (SELECT 1) SELECT x FROM replace', verbs: ['SELECT'], rows: true, read: true },
  { sql: '\ufeffSELECT 1', verbs: ['SELECT'], rows: true },
  { sql: "SELECT 'not closed; ", verbs: ['SELECT'] },
  { sql: ' ; ;', verbs: [] },
];

for (const { sql: text, verbs, rows, read, parameters, end } of SCANNED) {
  test(`scans ${text}`, () => {
    const { statements, end: found } = scanSql(text);
    assert.deepEqual(
      statements.map(({ verb }) => verb),
      verbs,
    );
    if (rows !== undefined) assert.equal(statements[0]!.returnsRows, rows);
    if (read !== undefined) assert.equal(statements[0]!.isRead, read);
    if (parameters !== undefined) assert.equal(statements[0]!.parameterCount, parameters);
    if (end !== undefined) assert.equal(found, end);
  });
}

test('the scanner accepts any input and scans long input quickly', async () => {
  await fc.assert(fc.property(fc.string(), text => void scanSql(text)));
  const text = `SELECT '${'x'.repeat(5_000_000)}', ${'(1), '.repeat(100_000)} 1`;
  assert.equal(scanSql(text).statements.length, 1);
});

/** Statements that SQLite compiles. Each space may be replaced by other whitespace. */
const VALID: readonly (readonly [sql: string, kind: StatementKind])[] = [
  ['SELECT 1', 'other'],
  ["SELECT ?, ?3, :a, @b, $c::d(e), :a, #f, 'x;', x'3b', 1 AS [;], 2 `;`, 1e5, .5, 0x1f, 1_000 -> 2", 'other'],
  ['VALUES ( 1 ) , ( ? )', 'other'],
  ['WITH x AS ( SELECT ? ) SELECT * FROM x', 'other'],
  ['WITH x AS ( SELECT 1 ) DELETE FROM t', 'change'],
  [
    'WITH RECURSIVE replace ( a ) AS NOT MATERIALIZED ( VALUES ( 1 ) ) , y AS ( SELECT 1 ) SELECT * FROM replace',
    'other',
  ],
  ['INSERT INTO t VALUES ( 1 , ? )', 'change'],
  ['insert into t select 1 , 2 returning a', 'change'],
  ['REPLACE INTO t VALUES ( 1 , 2 )', 'change'],
  ['UPDATE t SET a = ( SELECT 1 ) RETURNING *', 'change'],
  ['DELETE FROM t WHERE a = "returning"', 'change'],
  ['CREATE TABLE trigger_ ( a )', 'other'],
  ['CREATE TRIGGER x INSERT ON t BEGIN SELECT CASE 1 WHEN 1 THEN 2 END ; DELETE FROM t ; END', 'other'],
  ['create temp trigger x insert on t begin select 1 ; end', 'other'],
  ['EXPLAIN CREATE TRIGGER x INSERT ON t BEGIN SELECT 1 ; END', 'other'],
  ['EXPLAIN QUERY PLAN DELETE FROM t', 'other'],
  ['BEGIN IMMEDIATE', 'begin'],
  ['COMMIT', 'commit'],
  ['end transaction', 'commit'],
  ['ROLLBACK', 'rollback'],
  ['ROLLBACK TRANSACTION', 'rollback'],
  ['ROLLBACK TO s', 'rollbackTo'],
  ['ROLLBACK TRANSACTION "to"', 'rollback'],
  ['ROLLBACK TRANSACTION one TO s', 'rollbackTo'],
  ['ROLLBACK TRANSACTION TO SAVEPOINT s', 'rollbackTo'],
  ['SAVEPOINT s', 'savepoint'],
  ['RELEASE s', 'release'],
  ['VACUUM', 'vacuum'],
  ['PRAGMA foreign_keys', 'pragma'],
];

const gap = fc.constantFrom(' ', '\n', '\t\v', '\r\n', '/**/', '/* ; end; */', ' -- ;\n');
const between = fc.oneof(gap, fc.constantFrom('', ';', '\ufeff', ' ;; '));

/** A valid statement, its kind, and what comes before it. */
const statement = fc
  .tuple(fc.constantFrom(...VALID), fc.array(gap, { minLength: 1, maxLength: 5 }), fc.array(between, { maxLength: 3 }))
  .map(([[sql, kind], gaps, before_]) => {
    let count = 0;
    return { text: `${before_.join('')}${sql.replaceAll(' ', () => gaps[count++ % gaps.length]!)}`, kind };
  });

let connection: SqlConnection;

before(async () => {
  connection = (await World.create()).connect();
  connection.execute('CREATE TABLE t (a, b)');
});

test("the scanner agrees with SQLite and with the engine's byte scanner on valid SQL", async () => {
  await fc.assert(
    fc.property(fc.array(statement, { maxLength: 4 }), fc.array(between, { maxLength: 3 }), (parts, rest) => {
      const text = `${parts.map(part => part.text).join(';')}${parts.length > 0 ? ';' : ''}${rest.join('')}`;
      const bytes = new TextEncoder().encode(text);
      const { statements, end } = scanSql(text);
      assert.deepEqual(
        statements.map(({ kind }) => kind),
        parts.map(({ kind }) => kind),
      );
      let offset = 0;
      for (const { verb, kind, returnsRows, isRead, parameterCount } of statements) {
        const byEngine = statementKind(bytes, offset);
        if (byEngine !== kind) assert.ok(byEngine === 'change' && verb === 'SELECT', `${byEngine} is ${kind}`);
        assert.ok(hasStatement(bytes, offset));
        const compiled = connection.prepare(bytes, offset);
        const found = compiled.statement!;
        offset = compiled.tail;
        assert.equal(found.parameterCount, parameterCount);
        assert.equal(found.columnCount > 0, returnsRows);
        // SQLite reports on the explained statement, although EXPLAIN itself changes nothing.
        assert.ok(found.isReadOnly || !isRead || verb === 'EXPLAIN');
        found.finalize();
      }
      assert.ok(!hasStatement(bytes, offset));
      if (statements.length > 0) assert.equal(new TextEncoder().encode(text.slice(0, end)).length, offset);
    }),
    { numRuns: 2000 },
  );
});
