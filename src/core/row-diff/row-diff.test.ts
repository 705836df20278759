import assert from 'node:assert/strict';
import { test } from 'node:test';
import { attempt, numbers, World } from '../sqlite/sqlite.test.helpers.ts';
import { byPrimaryKey, changedTables, diffRows, EMPTY_VERSION, PageHints, valuesOf, type RowDelta } from './index.ts';
import { rowText, Subject, versionOf, withoutPauses } from './row-diff.test.helpers.ts';

const world = await World.create();

function changesOf(subject: Subject, sql: string, hints: PageHints = new PageHints()): RowDelta[] {
  const before = subject.hold();
  const changed = new Set(subject.run(sql));
  const after = subject.hold();
  subject.reads = 0;
  return withoutPauses(diffRows(before, after, changed, { hints }));
}

function subjectWith(sql: string): Subject {
  const subject = new Subject(world);
  subject.run(sql);
  return subject;
}

const allRows = (subject: Subject): Set<string> =>
  new Set(withoutPauses(diffRows(EMPTY_VERSION, subject.hold(), new Set())).map(({ after }) => rowText(after!)));

const DEFINITIONS = [
  '(a INTEGER PRIMARY KEY DESC, b, c)',
  '(a INTEGER, b, c, PRIMARY KEY (a DESC))',
  '(a "integer" CONSTRAINT stored PRIMARY KEY ASC ON CONFLICT REPLACE AUTOINCREMENT, b DOUBLE, c FLOATING POINT)',
  '(a INTEGER(5) PRIMARY KEY, b DECIMAL(5, 2), c REAL CHECK (c IS NOT CAST(-1 AS TEXT) COLLATE RTRIM))',
  "(c /* ), */ GENERATED, [b] 'real', -- x,\n `a` INTEGER, UNIQUE (b, a) PRIMARY KEY ('A' AUTOINCREMENT))",
  '(v TEXT GENERATED ALWAYS AS (b) VIRTUAL, a, s REAL AS (a) STORED, w AS (1) NOT NULL, b, c)',
  '(a INT PRIMARY KEY, b ANY, c ANY) STRICT',
  '(c, v AS (1), b, a INTEGER PRIMARY KEY) WITHOUT ROWID',
  '(a, b PRIMARY KEY DESC COLLATE NOCASE, c) WITHOUT ROWID',
  '(a, b COLLATE RTRIM, c, PRIMARY KEY (b, a DESC, b, (b) COLLATE NOCASE DESC)) WITHOUT ROWID',
  '(a, b UNIQUE, c, PRIMARY KEY (b DESC)) WITHOUT ROWID',
  '(a INTEGER, b, c, PRIMARY KEY (a), UNIQUE (a DESC)) WITHOUT ROWID',
  '(a INTEGER, b, c, PRIMARY KEY (a DESC)) WITHOUT ROWID',
  '(a, b, c, PRIMARY KEY (c, b COLLATE "NoCase")) WITHOUT ROWID',
];

for (const definition of DEFINITIONS) {
  test(`reads and orders the rows of ${definition.replace('\n', '')} like SQLite`, () => {
    const text = `iif(value % 3, 'a', 'B') || iif(value % 5, '', char(0)) || value || substr('  ', value % 4)`;
    const mixed = `CASE value % 4 WHEN 0 THEN value WHEN 1 THEN value + 0.5 WHEN 2 THEN ${text} ELSE CAST(value AS BLOB) END`;
    const subject = subjectWith(`CREATE TABLE t ${definition};
      INSERT OR IGNORE INTO t (a, b, c) SELECT value * 7919 % 3001 - 1000, ${mixed}, value % 9 FROM ${numbers(2000)};
      INSERT INTO t (a, b, c) VALUES (-9223372036854775808, 1e300, 0), (9223372036854775807, -140737488355329, 0),
        (1 << 55, 9007199254740993, 0)`);
    const rows = subject.rows();
    assert.deepEqual(allRows(subject), rows);
    const deleted = changesOf(subject, 'DELETE FROM t WHERE a % 211 = 0').map(({ before }) => rowText(before!));
    const remaining = subject.rows();
    assert.ok(deleted.length > 3);
    assert.deepEqual(new Set(deleted), new Set([...rows].filter(row => !remaining.has(row))));
  });
}

test('supplies the defaults of added columns like SQLite', () => {
  const defaults =
    String.raw`NULL 5 007 -5 +5 1.0 -2.50 1e3 0x1F -0x10 1_000 9223372036854775808 -9223372036854775808 TRUE false
    1e16 1e17 1e-4 1.5e-7 3.141592653589793 123456789012345678.0 -0.0 1e999
    'a''b' '5' '5.0' '1e2' '5x' '' x'00ff' word "quoted" (5) (-(5)) (-'3') ((('x')))`.split(/\s+/);
  defaults.push("' 5 '", "(CAST('5.7x' AS INTEGER))", '(CAST(5 AS REAL))', '(CAST(5 AS TEXT))', "(CAST('a' AS BLOB))");
  for (const type of ['', 'INTEGER', 'TEXT', 'REAL', 'BLOB', 'DATETIME']) {
    const subject = subjectWith('CREATE TABLE t (id); INSERT INTO t VALUES (1)');
    for (const [i, value] of defaults.entries())
      subject.run(`ALTER TABLE t ADD c${i} ${type} DEFAULT ${value} COLLATE RTRIM`);
    subject.run('ALTER TABLE t ADD parent REFERENCES t ON DELETE SET DEFAULT');
    assert.deepEqual([...allRows(subject)][0]!.split('|'), [...subject.rows()][0]!.split('|'), type);
  }
});

test('reads only a few pages for one changed row of a large table', () => {
  const subject = subjectWith(`CREATE TABLE t (id INTEGER PRIMARY KEY, v); CREATE INDEX tv ON t (v);
    CREATE TABLE w (id PRIMARY KEY, v) WITHOUT ROWID; CREATE TABLE big (id INTEGER PRIMARY KEY, v, n);
    INSERT INTO t SELECT value, randomblob(400) FROM ${numbers(8000)}; INSERT INTO w SELECT * FROM t;
    INSERT INTO big SELECT value, zeroblob(20000), 2 FROM ${numbers(200)}; DELETE FROM t WHERE id < 3000`);
  for (const sql of [
    'UPDATE t SET v = 1 WHERE id = 5000',
    'INSERT INTO t VALUES (NULL, zeroblob(9000))',
    'DELETE FROM w WHERE id = 4321',
    'UPDATE big SET n = 3 WHERE id = 100',
  ]) {
    assert.equal(changesOf(subject, sql).length, 1);
    assert.ok(subject.reads < 60, `${sql} read ${subject.reads} pages`);
  }
});

test('the row diff finds the row that owns a changed overflow page far from its leaf, and caches the location', () => {
  const subject = subjectWith(`CREATE TABLE t (id INTEGER PRIMARY KEY, v, n); INSERT INTO t VALUES (1, 1, 2);
    CREATE TABLE filler AS SELECT zeroblob(3000) FROM ${numbers(500)}; UPDATE t SET v = zeroblob(20000)`);
  const hints = new PageHints();
  assert.equal(valuesOf(changesOf(subject, 'UPDATE t SET n = 3', hints)[0]!.after!)[2], 3n);
  assert.ok(subject.reads > 500);
  assert.equal(valuesOf(changesOf(subject, 'UPDATE t SET n = 4', hints)[0]!.after!)[2], 4n);
  assert.ok(subject.reads < 30);
});

test('the row diff identifies rows by primary key and lists deletions first', () => {
  const subject = subjectWith(`CREATE TABLE t (name TEXT PRIMARY KEY, n); CREATE TABLE heap (n);
    INSERT INTO t VALUES ('a', 1), ('b', 2), ('c', 3), (NULL, 4), (NULL, 5)`);
  const sql = `REPLACE INTO t VALUES ('a', 1), ('b', 20); UPDATE t SET name = 'd' WHERE name = 'c';
    DELETE FROM t WHERE name IS NULL; INSERT INTO heap VALUES (7)`;
  assert.deepEqual(
    byPrimaryKey(changesOf(subject, sql)).map(({ kind, table, key }) => `${kind} ${table} ${String(key[0])}`),
    ['delete t c', 'delete t null', 'delete t null', 'update t b', 'insert t d', 'insert heap 1'],
  );
});

test('an external content table that is named like a shadow table is ordinary', () => {
  const subject = subjectWith(
    "CREATE TABLE page_content (v); CREATE VIRTUAL TABLE page USING fts5 (v, content='page_content')",
  );
  assert.equal(subject.hold().schema.tables.get('page_content')?.kind, 'ordinary');
});

test('the row diff classifies tables and compares only the requested tables', () => {
  const subject = subjectWith('CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE TABLE gone (a)');
  const before = subject.hold();
  const changed = subject.run(`CREATE VIRTUAL TABLE "S" USING fts5 (v); CREATE TABLE s_other (a); DROP TABLE gone;
    INSERT INTO s VALUES ('x'); INSERT INTO t VALUES (1)`);
  const after = subject.hold();
  const kinds = ['t', 'sqlite_sequence', 'S', 'S_data', 's_other'].map(name => after.schema.tables.get(name)?.kind);
  assert.deepEqual(kinds, ['ordinary', 'internal', undefined, 'shadow', 'ordinary']);
  assert.deepEqual(
    changedTables(before.schema, after.schema).filter(name => !name.startsWith('S_')),
    ['gone', 's_other'],
  );
  const changes = withoutPauses(
    diffRows(before, after, new Set(changed), { tables: ({ kind }) => kind === 'ordinary' }),
  );
  assert.deepEqual(
    changes.map(change => rowText(change.after!)),
    ['t|1|integer 1'],
  );
});

test('rejects a B-tree that contains a cycle', () => {
  const subject = subjectWith(`CREATE TABLE t (v); INSERT INTO t SELECT zeroblob(3000) FROM ${numbers(50)}`);
  assert.equal(attempt(subject.connection, 'SELECT rootpage FROM sqlite_schema').rows![0]![0], 2);
  const { view } = subject.hold();
  const root = Buffer.from(view.page(2)!);
  root.writeUint32BE(2, 8);
  const broken = versionOf({ size: view.size, page: page => (page === 2 ? root : view.page(page)) });
  assert.throws(
    () => [...diffRows(EMPTY_VERSION, broken, new Set())],
    /^MalformedPageError: page \d+ .* larger than the database/,
  );
});

test('rejects a UTF-16 database instead of finding no tables in it', () => {
  const { view } = subjectWith('CREATE TABLE t (a)').hold();
  const header = Buffer.from(view.page(1)!);
  header.writeUint32BE(2, 56);
  assert.throws(() => versionOf({ size: view.size, page: page => (page === 1 ? header : view.page(page)) }), /UTF-16/);
});
