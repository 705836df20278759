/** Folding, locale collations and REGEXP, through the client. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SEARCH_FUNCTION_NAMES, searchNameWarnings } from '../../../src/base/sql/search-names.ts';
import { splitStatements } from '../../../src/base/sql/words.ts';
import type { Client } from '../../../src/client/index.ts';
import { SEARCH_FUNCTIONS } from '../../../src/core/sqlite/index.ts';
import { TestCluster, type MemberOptions } from '../../support/cluster/cluster.ts';
import { TIMED_PATHS } from '../../support/cluster/timing.ts';
import { within } from '../../support/wait.ts';

const start = async (t: TestContext, options?: MemberOptions): Promise<Client> =>
  (await TestCluster.start(t, 1, options)).client('app');

const valueOf = async (db: Client, expression: string, ...values: (string | number | null)[]): Promise<unknown> =>
  (await db.query<{ v: unknown }>(`SELECT ${expression} AS v`, values))[0]!.v;

test('casefold and unaccent fold any language, and the existing functions do not change', async t => {
  const db = await start(t);
  const cases: [text: string | number | null, folded: string | null, plain: string | null][] = [
    ['Łódź', 'łódź', 'Lodz'],
    ['Straße ẞ', 'strasse ss', 'Strasse SS'],
    ['ΟΔΌΣ ς', 'οδόσ σ', 'ΟΔΟΣ ς'],
    ['İıI', 'i\u0307ıi', 'IiI'],
    ['Øst Æǿ ﬁ Việt e\u0301', 'øst æǿ fi việt e\u0301', 'Ost AEo fi Viet e'],
    ['Ёй が 한 हिंदी', 'ёй が 한 हिंदी', 'Ей が 한 हिंदी'],
    ['A\0É', 'a\0é', 'A\0E'],
    [`a${'𐐀'.repeat(20_000)}`, `a${'𐐨'.repeat(20_000)}`, `a${'𐐀'.repeat(20_000)}`],
    ['', '', ''],
    [12, '12', '12'],
    [null, null, null],
  ];
  for (const [text, ...expected] of cases)
    assert.deepEqual([await valueOf(db, 'casefold(?)', text), await valueOf(db, 'UNACCENT(?)', text)], expected);
  assert.equal(await valueOf(db, "lower('Ä') || ('ä' LIKE 'Ä') || ('ä' = 'Ä' COLLATE NOCASE)"), 'Ä00');
  await assert.rejects(valueOf(db, 'casefold(1, 2)'), /wrong number of arguments/);
});

test('finds a function or collation although SQLite reports a later error instead', async t => {
  const db = await start(t);
  const cte = "(WITH c (v) AS (SELECT '!') SELECT v FROM c)";
  assert.equal(
    await valueOf(db, `casefold(unaccent/**/('Ä')) || ('a' REGEXP 'a') || ('ä' < 'b' COLLATE de) || ${cte}`),
    'a11!',
  );
  await assert.rejects(valueOf(db, `casefold('Ä') || ${cte} || missing`), /no such column: missing/);
});

test('a failing statement looks up only a few of its collations', async t => {
  const db = await start(t);
  const { mock } = t.mock.method(Intl.Collator, 'supportedLocalesOf');
  const columns = Array.from({ length: 500 }, (_, i) => `1 COLLATE "de-u-co-abc${i}"`);
  await assert.rejects(valueOf(db, `missing, ${columns.join()}`), /no such column: missing/);
  assert.ok(mock.callCount() > 0 && mock.callCount() < 50, `${mock.callCount()} lookups`);
});

test('sorts by a locale and its extensions, and rejects a misspelled one', async t => {
  const db = await start(t);
  await db.exec("CREATE TABLE t (name); INSERT INTO t VALUES ('Zoë'), ('Ärger'), ('Affe'), ('n10'), ('n9')");
  const sorted = (tag: string): string => `(SELECT group_concat(name, ' ' ORDER BY name COLLATE "${tag}") FROM t)`;
  const orders = {
    de: 'Affe Ärger n10 n9 Zoë',
    'sv-SE': 'Affe n10 n9 Zoë Ärger',
    'de-u-co-phonebk-kn': 'Ärger Affe n9 n10 Zoë',
    'zh-Hant': 'Affe Ärger n10 n9 Zoë',
    binary: 'Affe Zoë n10 n9 Ärger',
  };
  assert.equal(
    await valueOf(db, `concat_ws(',', ${Object.keys(orders).map(sorted).join()})`),
    Object.values(orders).join(),
  );
  for (const tag of ['nocas', 'german', 'xx', 'de_DE', 'de-u-co-phonebok', 'de-u-ks-level1', 'de-phonebk', 'zh-Hnat'])
    await assert.rejects(valueOf(db, sorted(tag)), new RegExp(`no such collation sequence: ${tag}`));
  await assert.rejects(valueOf(db, sorted('de_DE')), /a quoted BCP 47 tag/);
  await assert.rejects(valueOf(db, sorted('my_order')), /no such collation sequence: my_order$/m);
});

test('accepts the usual order of a language by its name, whichever locale was used before', async t => {
  const db = await start(t);
  const orders = {
    'zh-Hant': 1,
    'zh-u-co-stroke': 1,
    'zh-TW-u-co-stroke': 1,
    zh: 0,
    'zh-u-co-pinyin': 0,
    'zh-u-co-default': 0,
  };
  for (const [tag, expected] of Object.entries(orders))
    assert.equal(await valueOf(db, `'王' < '李' COLLATE "${tag}"`), expected, tag);
});

test('a large sort has the order of Intl.Collator', async t => {
  const db = await start(t);
  const parts = ['c', 'h', 'Ch', 'č', 'd', 'a', 'á', 'ß', ' '];
  const names = Array.from({ length: 5000 }, (_, i) =>
    Array.from(i.toString(9), digit => parts[Number(digit)]).join(''),
  );
  const rows = await db.sql<{
    value: string;
  }>`SELECT value FROM json_each(${JSON.stringify(names)}) ORDER BY value COLLATE cs`;
  assert.deepEqual(
    rows.map(({ value }) => value),
    names.sort(new Intl.Collator('cs').compare),
  );
});

test('REGEXP matches in linear time, and rejects invalid and oversized patterns', async t => {
  const db = await start(t);
  const matches = (text: string | null, pattern: string | null): Promise<unknown> =>
    valueOf(db, '? REGEXP ?', text, pattern);
  assert.equal(await matches('in Łódź', String.raw`(?i)ŁÓ\pL{2}$`), 1);
  assert.equal(await matches('😀', '^.$'), 1);
  assert.equal(await matches(`${'a'.repeat(100_000)}!`, '(a+)+$'), 0);
  assert.equal(await matches(`${'a'.repeat(100_000)}!`, 'a[!?]'), 1);
  assert.deepEqual([await matches(null, 'a'), await matches('a', null)], [null, null]);
  await assert.rejects(matches('a', String.raw`(a)\1`), /invalid escape.*without backreferences/);
  await assert.rejects(matches('a', 'a'.repeat(1001)), /at most 1000 characters/);
  for (const between of ['', '(?i)', '*(?-s)', String.raw`+?\Q\E`])
    await assert.rejects(matches('a', `(([a)]bc){100})${between}{10}`), /use smaller counts/, between);
  for (const range of [
    '[A-[:a:]',
    String.raw`[A-\x{41}-[:alpha:][]`,
    '[😀-🙏-[:alpha:][]',
    String.raw`[\d-[:alpha:][]`,
  ])
    await assert.rejects(matches('a', range + 'x{1000}'.repeat(3)), /use smaller counts/, range);
  assert.equal(await matches('id{02500}', '^id{02500}$'), 1);
  for (const body of ['()()()', 'x{01}', 'a*(?i)+'])
    await assert.rejects(matches('a', `(${body}){1000}`), /use smaller counts/);
  await assert.rejects(matches('a', String.raw`\pL`.repeat(65)), /at most 64 Unicode classes/);
  assert.equal(await matches('Ａ', `(?i)^${'[ａ-ｚ😀-🙏]?'.repeat(20)}$`), 1);
  for (const range of ['[B-\u{1e942}]?', String.raw`[B-\x{1e942}]?`]) {
    assert.equal(await matches('b', `(?i)^${range}$`), 1);
    await assert.rejects(matches('b', `(?i)${range.repeat(5)}`), /too many wide character ranges/);
  }
});

test('a long run of combining marks takes linear time', async t => {
  const db = await start(t, { engine: { ...TIMED_PATHS, maxStatementMs: 5000 } });
  const marks = (count: number): string => '\u0301'.repeat(count) + '\u0316'.repeat(count);
  assert.equal(await valueOf(db, 'unaccent(?)', `a${marks(8000)}`.repeat(60)), 'a'.repeat(60));
  assert.equal(await valueOf(db, "'a' || ?1 < ('A' || ?1) COLLATE de", marks(100_000)), 1);
});

test('the time limit ends a single long match on the main thread', async t => {
  const db = await start(t, { engine: { ...TIMED_PATHS, maxStepMs: 100 } });
  // This would take many seconds. The temporary table keeps it from moving to a thread that can be terminated.
  const slow = db.transaction(async tx => {
    await tx.exec('CREATE TEMP TABLE t AS SELECT hex(randomblob(400000)) AS v');
    await tx
      .query("SELECT v REGEXP '[0-7].{900}[^0-9A-F]' FROM t")
      .catch((error: unknown) => Promise.reject(new Error(`match: ${String(error)}`)));
  });
  await assert.rejects(within(slow, 'the match'), /match: .*maxStepMs/);
});

test('a deferred transaction that starts with a search function still waits for the write lock', async t => {
  const db = await start(t);
  await db.exec('CREATE TABLE t (v)');
  const write = (): Promise<unknown> =>
    db.transaction(tx => tx.exec("INSERT INTO t VALUES (casefold('Ä'))"), { mode: 'deferred' });
  await Promise.all(Array.from({ length: 10 }, write));
  assert.equal(await valueOf(db, "(SELECT count(*) FROM t WHERE v = 'ä')"), 10);
});

test('a schema cannot use the functions and collations', async t => {
  const db = await start(t);
  await db.exec(
    "CREATE TABLE t (a, regexp CHECK (NOT regexp = ''), b casefold(3) CHECK (CAST(b AS casefold(3)) <> 9)); INSERT INTO t (a) VALUES ('Ä')",
  );
  const hint = /cannot use (?:the built-in function|a locale collation)/;
  for (const use of ['casefold(a)', "a REGEXP 'b'", "a COLLATE de > 'b'"]) {
    const definitions = [
      `CREATE INDEX i ON t ((${use}))`,
      `CREATE INDEX i ON t (a) WHERE ${use}`,
      `CREATE TABLE u (a CHECK (${use})); INSERT INTO u VALUES (1)`,
      `CREATE TABLE u (a, g AS (${use}) STORED); INSERT INTO u VALUES (1)`,
      `CREATE TABLE u (a DEFAULT (${use.replace(/\ba\b/, "'a'")})); INSERT INTO u DEFAULT VALUES RETURNING ${use}`,
      `ALTER TABLE t ADD g AS (${use}); SELECT g, ${use} FROM t`,
      `CREATE VIEW v AS SELECT ${use} FROM t; SELECT * FROM v`,
      `CREATE TRIGGER r AFTER UPDATE ON t BEGIN SELECT ${use} FROM t; END; UPDATE t SET b = ${use}`,
    ];
    for (const sql of definitions)
      await assert.rejects(
        db.transaction(async tx => {
          for (const { text } of splitStatements(sql)) await tx.query(text);
        }),
        new RegExp(`${hint.source}|is disabled in this database`),
        sql,
      );
    await db.exec(`CREATE TABLE copy AS SELECT ${use} AS v FROM t; DROP TABLE copy`);
  }
  for (const sql of [
    'CREATE TABLE u (a COLLATE de)',
    'CREATE INDEX i ON t (a COLLATE de)',
    'ALTER TABLE t ADD c COLLATE de',
  ])
    await assert.rejects(db.exec(sql), hint, sql);
  assert.equal(await valueOf(db, '(SELECT count(*) FROM sqlite_schema)'), 1);
});

test('the error names the object that uses a built-in function, also for a cached statement', async t => {
  const db = await start(t);
  await db.exec('CREATE TABLE t (a)');
  const insert = "INSERT INTO t (a) VALUES ('a')";
  for (const [create, use, object, drop] of [
    ['CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT casefold(new.a); END', insert, 'trigger "r"', 'DROP TRIGGER r'],
    ['ALTER TABLE t ADD g AS (unaccent(a))', 'SELECT * FROM t', 'table "t"', 'ALTER TABLE t DROP g'],
    ["CREATE VIEW v AS SELECT a REGEXP 'b' FROM t", 'SELECT * FROM v', 'view "v"', 'DROP VIEW v'],
    ["CREATE TABLE u (a DEFAULT (casefold('A')))", 'INSERT INTO u DEFAULT VALUES', 'table "u"', 'DROP TABLE u'],
  ] as const) {
    await db.query(insert);
    await db.exec(create);
    const expected = new RegExp(
      `store its result in a column with each INSERT and UPDATE. Remove it from the ${object}\\)`,
    );
    await assert.rejects(db.query(use), expected);
    await assert.rejects(
      db.transaction(async tx => await tx.query(use)),
      expected,
    );
    await db.exec(drop);
  }
});

test('a locale in a view or trigger fails only the statements that reach it', async t => {
  const db = await start(t);
  await db.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE other (a);
    CREATE TABLE t (a, id REFERENCES parent ON DELETE CASCADE); INSERT INTO t (a) VALUES ('z'), ('ä');
    CREATE VIEW v AS SELECT a FROM t ORDER BY a COLLATE de; CREATE VIEW outer_view AS SELECT * FROM V;
    CREATE TRIGGER r AFTER DELETE ON T BEGIN SELECT old.a < 'b' COLLATE fr; END`);
  for (const locale of ['de', 'fr']) {
    assert.equal(await valueOf(db, `(SELECT a FROM t ORDER BY a COLLATE ${locale})`), 'ä');
    await db.exec(`INSERT INTO other VALUES ('ä' < 'b' COLLATE ${locale})`);
  }
  for (const sql of ['SELECT * FROM v', 'SELECT * FROM outer_view ORDER BY a COLLATE de'])
    await assert.rejects(db.query(sql), /Remove it from the view "v"/);
  for (const sql of ['DELETE FROM t', 'DELETE FROM parent'])
    await assert.rejects(db.exec(sql), /Remove it from the trigger "r"/);
});

test('only definitions that use a search function or a locale get a warning', () => {
  assert.deepEqual([...SEARCH_FUNCTION_NAMES], [...SEARCH_FUNCTIONS.keys()]);
  for (const [sql, ...expected] of [
    [
      'CREATE TRIGGER IF NOT EXISTS main.r AFTER INSERT ON t BEGIN SELECT CaseFold(1); END;',
      'the trigger r uses the function casefold',
    ],
    ['ALTER TABLE t ADD g AS (unaccent(a))', 'the table t uses the function unaccent'],
    ["CREATE TABLE t (a DEFAULT (vector('[1]')))", 'the table t uses the function vector'],
    ['CREATE VIEW v AS SELECT a COLLATE "de" FROM t', 'the view v uses the collation "de"'],
    ['CREATE TABLE t AS SELECT casefold(a) COLLATE de FROM u'],
    ['ALTER TABLE t ADD e vector(3) COLLATE nocase'],
    ["CREATE VIEW vector (a, b) AS SELECT regexp, 'casefold(a)' FROM t"],
    ['CREATE TRIGGER r AFTER INSERT ON t BEGIN INSERT INTO vector (a) VALUES (new.regexp); END'],
    ['UPDATE t SET a = casefold(a)'],
  ])
    assert.deepEqual(
      searchNameWarnings(sql!).map(warning => warning.split(',')[0]),
      expected,
      sql,
    );
});
