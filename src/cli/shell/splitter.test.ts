import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import sqlite3InitModule from '@sqlite.org/sqlite-wasm';
import { StatementSplitter } from './splitter.ts';
import { scanSql } from '../../base/sql/statements.ts';
import { tokensOf } from '../../base/sql/tokens.ts';

/** Whether SQLite considers the SQL to end with a complete statement and its semicolon. */
let isComplete: (text: string) => boolean;

before(async () => {
  const { capi } = await sqlite3InitModule();
  isComplete = text => (capi as unknown as { sqlite3_complete(text: string): number }).sqlite3_complete(text) !== 0;
});

/** Splits SQL that arrives in chunks. Returns the statements and the remainder. */
function split(...pieces: readonly string[]): string[] {
  const splitter = new StatementSplitter();
  const found: string[] = [];
  for (const piece of pieces) {
    splitter.push(piece);
    for (let next = splitter.next(); next !== undefined; next = splitter.next()) found.push(next.sql);
  }
  const rest = splitter.rest();
  if (rest !== undefined) found.push(rest.sql);
  return found;
}

/** The same, but asks SQLite at every semicolon. */
function splitBySqlite(text: string): string[] {
  const found: string[] = [];
  let start = 0;
  for (let at = text.indexOf(';'); at !== -1; at = text.indexOf(';', at + 1)) {
    if (!isComplete(text.slice(start, at + 1))) continue;
    found.push(text.slice(start, at + 1));
    start = at + 1;
  }
  found.push(text.slice(start));
  return found
    .map(sql =>
      sql.slice(Math.max(0, [...tokensOf(sql)].find(({ kind }) => kind !== 'semicolon')?.start ?? sql.length)),
    )
    .map(sql => sql.trimEnd())
    .filter(sql => sql !== '');
}

test('statements end at their semicolons', () => {
  assert.deepEqual(split('SELECT 1; SELECT 2;'), ['SELECT 1;', 'SELECT 2;']);
  assert.deepEqual(split("SELECT ';', \"a;b\", `c;`, [d;e], x'3b' -- f;\n, /* g; */ 2;"), [
    "SELECT ';', \"a;b\", `c;`, [d;e], x'3b' -- f;\n, /* g; */ 2;",
  ]);
  assert.deepEqual(split('SELECT \'it\'\'s;\', "a"";";x'), ['SELECT \'it\'\'s;\', "a"";";', 'x']);
  assert.deepEqual(split(';;  -- nothing;\n/* ; */;'), []);
  assert.deepEqual(split('-- first\nSELECT 1'), ['SELECT 1']);
  assert.deepEqual(split("SELECT 'open;"), ["SELECT 'open;"]);
  assert.deepEqual(split('SELECT 1 /* open;'), ['SELECT 1 /* open;']);
  assert.deepEqual(split('/* open;'), []);
});

test('a CREATE TRIGGER statement continues until its END keyword', () => {
  const trigger =
    'CREATE TEMP TRIGGER IF NOT EXISTS t AFTER INSERT ON a BEGIN SELECT 1; UPDATE a SET b = CASE b WHEN 1 THEN 2 END; SELECT 1; END;';
  assert.deepEqual(split(`${trigger} SELECT 2;`), [trigger, 'SELECT 2;']);
  assert.deepEqual(split(`EXPLAIN QUERY PLAN ${trigger}SELECT 2;`), [`EXPLAIN QUERY PLAN ${trigger}`, 'SELECT 2;']);
  assert.deepEqual(split('create trigger t begin select 1;;\n -- x\n end\n; end;'), [
    'create trigger t begin select 1;;\n -- x\n end\n;',
    'end;',
  ]);
  assert.deepEqual(split('CREATE TABLE trigger_ (a); BEGIN; END;'), ['CREATE TABLE trigger_ (a);', 'BEGIN;', 'END;']);
  assert.deepEqual(split('CREATE TRIGGER t BEGIN SELECT 1; END'), ['CREATE TRIGGER t BEGIN SELECT 1; END']);
});

test('the splitter reports the line of each statement and whether a statement is incomplete', () => {
  const splitter = new StatementSplitter();
  splitter.push('-- one\n');
  assert.equal(splitter.next(), undefined);
  assert.ok(splitter.isBetweenStatements);
  splitter.push("\n  SELECT 'a\n");
  assert.equal(splitter.next(), undefined);
  assert.ok(!splitter.isBetweenStatements);
  splitter.push("b';\n\nSELECT 2; /*\n");
  assert.deepEqual(splitter.next(), { sql: "SELECT 'a\nb';", line: 3 });
  assert.deepEqual(splitter.next(), { sql: 'SELECT 2;', line: 6 });
  assert.equal(splitter.next(), undefined);
  assert.ok(!splitter.isBetweenStatements, 'a comment is open');
  splitter.push('*/ SELECT 3');
  assert.equal(splitter.next(), undefined);
  assert.deepEqual(splitter.rest(), { sql: 'SELECT 3', line: 7 });
  assert.ok(splitter.isBetweenStatements);
});

const words = ['select', 'CREATE', 'temp', 'Temporary', 'trigger', 'END', 'explain', 'BEGIN', 'endx', 'é', '$1', '1e5'];
const marks = [
  ';',
  ';',
  ';',
  "'",
  '"',
  '`',
  '[',
  ']',
  '--',
  '/*',
  '*/',
  '*',
  '/',
  '-',
  '\n',
  '\n',
  ' ',
  ' ',
  "x'",
  '.',
  '(',
];

test('the splitter agrees with SQLite and the client on any SQL, wherever the line breaks are', async () => {
  await fc.assert(
    fc.property(fc.array(fc.constantFrom(...words, ...marks), { maxLength: 40 }), parts => {
      const text = parts.join('');
      const inTrigger = `create trigger ${text}`;
      assert.deepEqual(split(inTrigger), splitBySqlite(inTrigger));
      assert.deepEqual(split(text), splitBySqlite(text));
      assert.equal(scanSql(text).statements.length, split(text).length);
      assert.deepEqual(split(...(text.match(/[^\n]*\n|[^\n]+$/g) ?? [])), split(text));
    }),
    { numRuns: 5000 },
  );
});

test('a statement of many lines is read in one pass', () => {
  const lines = 100_000;
  const splitter = new StatementSplitter();
  splitter.push("INSERT INTO t VALUES ('\n");
  assert.equal(splitter.next(), undefined);
  for (let line = 0; line < lines; line++) {
    splitter.push("some text, it''s; not the end\n");
    assert.equal(splitter.next(), undefined);
  }
  splitter.push("');");
  assert.equal(splitter.next()?.sql.length, "INSERT INTO t VALUES ('\n');".length + 30 * lines);
});

test('splitting a long line takes linear time', () => {
  const values = '1,'.repeat(1_000_000);
  const before = process.cpuUsage();
  assert.equal(split(`SELECT ${values}1;\n`).length, 1);
  const { user, system } = process.cpuUsage(before);
  assert.ok(user + system < 15_000_000, `${user + system} µs`);
});
