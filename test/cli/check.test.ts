/** `dqlite-node check`, on the stale indexes that releases wrote and on indexes whose definition was changed under them. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, test, type TestContext } from 'node:test';
import { connectMany } from '../../src/client/index.ts';
import { Node, type NodeOptions } from '../../src/node/index.ts';
import { checkDatabase } from '../../src/recovery/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { freePort } from '../support/ports.ts';
import { extractFixture } from '../support/release-fixtures.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const { dqliteNode } = new CommandLine({ after });

/** Starts a node, which is empty or restored from the archive of a release. */
async function start(t: TestContext, release?: string, options: Partial<NodeOptions> = {}) {
  const address = `127.0.0.1:${await freePort()}`;
  const root = release === undefined ? temporaryDirectory(t) : extractFixture(t, release);
  const [directory, archive] = [path.join(root, 'node'), path.join(root, 'archive')];
  if (release !== undefined) {
    const restored = await dqliteNode('restore', '--from', archive, '--dir', directory, '--address', address);
    assert.match(restored.stdout, /dqlite-node check/, restored.stderr);
  }
  const node = await Node.start({ address, directory, ...options });
  const databases = await connectMany({ servers: [address] });
  const run = (command: string, ...args: string[]) => dqliteNode(command, '-s', address, ...args);
  return {
    databases,
    root,
    archive,
    run,
    async check(database: string) {
      const { code, stdout } = await run('check', database);
      const lines = stdout.split('\n').filter(Boolean);
      const findings = lines.filter(line => /^(?:problem|unchecked): /.test(line));
      return { code, findings, script: lines.filter(line => !findings.includes(line)).join('\n') };
    },
    async repair(database: string, script: string) {
      const { code, stderr } = await run('sql', database, `SELECT 1;\n${script}`);
      assert.equal(code, 0, stderr);
    },
    /** Imports what `fill` writes, with `'old'` in the schema replaced by `'new'`. */
    async load(database: string, fill: (db: DatabaseSync) => void) {
      using db = new DatabaseSync(':memory:');
      fill(db);
      const file = path.join(root, database);
      writeFileSync(
        file,
        Buffer.from(Buffer.from(db.serialize()).toString('latin1').replaceAll("'old'", "'new'"), 'latin1'),
      );
      const { code, stderr } = await run('import', '--replace', database, file);
      assert.equal(code, 0, stderr);
    },
    async [Symbol.asyncDispose]() {
      await databases.close();
      await node.close();
    },
  };
}

const CLEAN = { code: 0, findings: [], script: '' };
const staleIndexes = (findings: string[]): string[] =>
  findings.flatMap(line => /^problem: the index "(.*)" of /.exec(line)?.[1] ?? []).toSorted();

test('finds and repairs what 1.0.0-rc.4 computed differently', async t => {
  await using node = await start(t, '1.0.0-rc.4');
  const db = node.databases.get('stale.db');
  const cases = [
    ['inf', "'inf'", 'CAST(x AS REAL)'],
    ['log', '8', 'log(0.5, x)'],
    ['date', "'2023-02-30 10:00'", "datetime(x, 'subsec')"],
    ['substr', "x''", 'substr(x, 1, 4)'],
  ] as const;
  const queries = [
    ...cases.map(([name, value, key]) => `SELECT id FROM t_${name} WHERE ${key} = ${key.replace(/\bx\b/, value)}`),
    'SELECT id FROM partial INDEXED BY i_missing WHERE CAST(x AS REAL) > 0',
    'SELECT id FROM partial INDEXED BY i_surplus WHERE CAST(x AS REAL) = 0',
    'SELECT name FROM generated WHERE v > 9',
    'SELECT name FROM generated WHERE s > 9',
    "SELECT id FROM item NOT INDEXED WHERE price = '1.50'",
  ];
  const counts = (): Promise<number[]> => Promise.all(queries.map(async sql => (await db.query(sql)).length));
  assert.deepEqual(await counts(), [0, 0, 0, 0, 1, 2, 0, 0, 0]);
  for (const [name, value] of cases) await db.exec(`INSERT INTO t_${name} (x) VALUES (${value})`);

  const { code, findings, script } = await node.check('stale.db');
  assert.equal(code, 1);
  assert.deepEqual(
    staleIndexes(findings),
    ['date', 'inf', 'log', 'missing', 'price', 'substr', 'surplus', 'virtual'].map(name => `i_${name}`),
  );
  const report = findings.join('\n');
  assert.match(report, /"i_missing" .*: 1 entry is missing, and 0 surplus/);
  assert.match(report, /"i_surplus" .*: 0 entries are missing, and 1 surplus/);
  assert.match(report, /"s" of "generated" differs from its expression in 1 row/);
  assert.match(report, /"price" of "item" has a changed default: 2 rows read '1\.5', .* '1\.50'/);
  assert.match(report, /duplicate key \(-3\.0\) in "i_log": rowid = 1; rowid = 2/);
  assert.match(script, /overrides log\(\).*\n.*duplicates.*\nREINDEX main\."i_log";/);
  const duplicates = [...report.matchAll(/rows of (".*?") have the duplicate key .*; (.*)/g)];
  assert.equal(duplicates.length, cases.length);
  for (const [, table, row] of duplicates) await db.exec(`DELETE FROM ${table} WHERE ${row}`);
  await node.repair('stale.db', script);
  assert.deepEqual(await node.check('stale.db'), CLEAN);
  assert.deepEqual(await counts(), [1, 1, 1, 1, 2, 1, 1, 1, 2]);
  assert.deepEqual(await node.check('strict.db'), CLEAN);
});

test('finds and repairs the indexes over the negative zeros of 1.0.0-rc.5', async t => {
  await using node = await start(t, '1.0.0-rc.5');
  const { code, findings, script } = await node.check('stale.db');
  assert.deepEqual([code, findings.length, staleIndexes(findings)], [1, 2, ['i_computed']]);
  assert.match(findings[1]!, /"n" of "stored" has a negative zero in 1 row/);
  await node.repair('stale.db', script);
  const db = node.databases.get('stale.db');
  await db.exec("UPDATE stored SET note = 'updated'");
  assert.deepEqual(await node.check('stale.db'), CLEAN);
  for (const table of ['stored', 'computed'])
    assert.deepEqual(await db.query(`SELECT id FROM ${table} WHERE n || '' = '0'`), [{ id: 1 }]);
});

test('restore, fork and undo recommend the command only for a database that needs it', async t => {
  const archive = temporaryDirectory(t);
  await using node = await start(t, undefined, { archive });
  await node.databases.get('plain').exec("CREATE TABLE t (a UNIQUE, b TEXT DEFAULT '1.50', c TEXT DEFAULT 1)");
  await node.databases.get('computed').exec('CREATE TABLE t (a, b TEXT DEFAULT 1.50); CREATE INDEX i ON t (a) WHERE a');
  const entry = String((await node.databases.cluster.verifyArchive()).entry);
  for (const name of ['plain', 'computed']) {
    await node.databases.get(name).exec('INSERT INTO t (a) VALUES (1)');
    for (const { code, stderr } of [
      await node.run('fork', name, '--at', entry, '--as', `${name}-fork`),
      await node.run('undo', name, '--to', entry, '--yes'),
      await dqliteNode('restore', '--from', archive, '--database', name, path.join(node.root, name)),
    ]) {
      assert.equal(code, 0, stderr);
      assert.equal(/"i", "t"\."b"\. Run "dqlite-node check"/.test(stderr), name === 'computed', stderr);
    }
  }
});

const ODD_SCHEMA = `
  CREATE TABLE "1 'a"" " ("a,b" TEXT COLLATE NOCASE, "rowid", dqlite_0, big REAL AS (9007199254740993 + "rowid") STORED,
    t TEXT AS ("rowid" + 1) STORED, n INTEGER AS ('0' || "rowid") STORED, j AS (json_array("rowid")), UNIQUE ("a,b", t));
  CREATE INDEX nocase ON "1 'a"" " ("a,b" || /* ) */ 'old' -- ,
    DESC, j);
  CREATE INDEX "correct ""one" ON "1 'a"" " (lower("a,b") COLLATE NOCASE ASC, json_extract(j, '$[0]'), big) WHERE n > 5;
  CREATE INDEX late ON "1 'a"" " (n) WHERE n = 300 AND "a,b" <> 'old';
  CREATE TABLE w (a, b COLLATE NOCASE, c, PRIMARY KEY (b DESC, a)) WITHOUT ROWID;
  CREATE UNIQUE INDEX w_unique ON w (replace(c, 'old', '') COLLATE NOCASE, 1 + 1) WHERE a > 0;
  CREATE INDEX w_partial ON w (a) WHERE b = 'old';
  CREATE VIRTUAL TABLE search USING fts5(body); INSERT INTO search VALUES ('a');
  CREATE VIRTUAL TABLE place USING rtree(id, x, y); INSERT INTO place VALUES (1, 2, 3);
  WITH RECURSIVE s (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM s WHERE i < 300)
    INSERT INTO "1 'a"" " ("a,b", "rowid") SELECT iif(i = 300, 'ol' || 'd', 'k' || i), i FROM s;
  INSERT INTO w VALUES (1, 'x', 'k'), (2, 'y', 'Knew'), (0, 'z', 'k'), (3, 'n', NULL), (4, 'new', NULL)`;

test('finds every stale index behind the first 100 errors, with any names and kinds of table', async t => {
  await using node = await start(t);
  await node.databases.get('correct').exec(ODD_SCHEMA);
  assert.deepEqual(await node.check('correct'), CLEAN);
  await node.load('odd', db => db.exec(ODD_SCHEMA));
  const { findings, script } = await node.check('odd');
  assert.deepEqual(staleIndexes(findings), ['late', 'nocase', 'w_partial', 'w_unique']);
  assert.match(findings.join('\n'), /"w_partial" .*: 1 entry is missing/);
  const duplicates = findings.filter(line => line.includes('duplicate'));
  assert.equal(duplicates.length, 1);
  assert.match(duplicates[0]!, /2 rows of "w" .*"b" = 'y' AND "a" = 2/);
  await node.repair('odd', `DELETE FROM w WHERE a = 1;\n${script}`);
  assert.deepEqual(await node.check('odd'), CLEAN);
});

test("names what needs the application's functions, and compares the other indexes", async t => {
  await using node = await start(t);
  await node.load('app', db => {
    for (const name of ['mine', 'casefold', 'upper']) db.function(name, { deterministic: true }, x => `${String(x)}!`);
    db.exec(`CREATE TABLE t (a, v AS (upper(a))); INSERT INTO t VALUES ('a'); CREATE INDEX defined ON t (mine(a));
      CREATE INDEX search ON t (casefold(a)); CREATE INDEX overridden ON t (v); CREATE INDEX correct ON t (a)`);
  });
  const { code, findings, script } = await node.check('app');
  assert.deepEqual([code, staleIndexes(findings)], [1, ['overridden']]);
  for (const name of ['defined', 'search'])
    assert.match(findings.join('\n'), new RegExp(`unchecked: the index "${name}" .* in that application`));
  assert.match(script, /^--.*\n-- If your application overrides upper\(\).*\nREINDEX main\."overridden";$/);
  await node.databases.get('app').exec('DROP INDEX overridden');
  assert.equal((await node.check('app')).code, 3);
});

test('warns of an override before an UPDATE that writes to an index on that function', async t => {
  await using node = await start(t);
  await node.load('app', db =>
    db.exec(`CREATE TABLE t (a, s AS (a || 'old') STORED, price TEXT DEFAULT 1.50); CREATE INDEX i ON t (lower(a || price));
      INSERT INTO t (a) VALUES (1); ANALYZE`),
  );
  const { script } = await node.check('app');
  assert.equal(script.match(/overrides lower\(\).*\n.*triggers.*\nUPDATE/g)?.length, 2, script);
});

test('prints no repair that deletes a row through ON CONFLICT REPLACE', async t => {
  await using node = await start(t);
  await node.load('app', db =>
    db.exec(`CREATE TABLE t (a, s AS (replace(a, 'old', '')) STORED UNIQUE ON CONFLICT REPLACE);
      INSERT INTO t VALUES ('k'), ('knew')`),
  );
  const { stderr } = await node.run('sql', 'app', `SELECT 1;\n${(await node.check('app')).script}`);
  assert.deepEqual(await node.databases.get('app').query('SELECT a FROM t'), [{ a: 'k' }, { a: 'knew' }]);
  assert.match(stderr, /UNIQUE constraint failed/);
});

test('finds and repairs a negative zero in a REAL column that an indexed expression reads', async t => {
  await using node = await start(t);
  // A column without a type keeps the sign.
  await node.load('app', db => {
    db.enableDefensive(false);
    db.exec(`CREATE TABLE t (y BLOB, note); CREATE INDEX i ON t (atan2(y, -1)); INSERT INTO t (y) VALUES (0 * -1.5), (0.0);
      PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, 'BLOB', 'REAL')`);
  });
  const { findings, script } = await node.check('app');
  assert.match(findings.join('\n'), /^problem: the column "y" of "t" has a negative zero in 1 row[^\n]*$/);
  await node.repair('app', `${script}\nUPDATE t SET note = 'updated'`);
  assert.deepEqual(await node.check('app'), CLEAN);
});

test('repairs one column without damaging the index on another', async t => {
  await using node = await start(t);
  await node.load('app', db => {
    db.enableDefensive(false);
    db.exec(`CREATE TABLE t (m BLOB, n BLOB, a, s AS (a || 'old') STORED); INSERT INTO t VALUES (0 * -1.5, 0 * -1.5, 1);
      CREATE INDEX i_m ON t (m || ''); CREATE INDEX i_n ON t (n || ''); CREATE INDEX i_s ON t (s);
      PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, 'BLOB', 'INT')`);
  });
  const { findings, script } = await node.check('app');
  assert.equal(findings.filter(line => line.includes('negative zero')).length, 2);
  await node.repair('app', script);
  assert.deepEqual(await node.check('app'), CLEAN);
});

test('does not pass a table that exceeds the time limit, or external content', async t => {
  await using node = await start(t, undefined, { engine: { maxStatementMs: 300 } });
  const db = node.databases.get('app');
  await db.exec(`CREATE TABLE t (a); CREATE INDEX i ON t (length(hex(zeroblob(a))));
    CREATE VIRTUAL TABLE f USING fts5(a, content = t)`);
  for (let row = 0; row < 200; row++) await db.exec('INSERT INTO t VALUES (2000000)');
  const { code, findings } = await node.check('app');
  assert.equal(code, 3);
  assert.match(findings[0]!, /"f" can be compared with its external content only/);
  assert.match(findings[1]!, /"t" could not be read/);
});

test('raises no false alarm beside writers and schema changes, and needs no write lock', async t => {
  await using node = await start(t);
  const db = node.databases.get('app');
  await db.exec(
    'CREATE TABLE a (x); CREATE TABLE t (x, s AS (x + 1) STORED); CREATE UNIQUE INDEX i ON t (-x) WHERE x % 2',
  );
  let isWriting = true;
  const writer = (async (): Promise<void> => {
    for (let x = 0; isWriting; x++) await db.exec(`INSERT INTO t VALUES (${x}); DELETE FROM t WHERE x = ${x - 50}`);
  })();
  try {
    for (let round = 0; round < 20; round++) assert.deepEqual((await checkDatabase(db)).findings, []);
  } finally {
    isWriting = false;
    await writer;
  }
  await db.transaction(
    async tx => {
      await tx.exec('DELETE FROM t');
      assert.deepEqual(await node.check('app'), CLEAN);
    },
    { mode: 'immediate' },
  );

  const rebuild = 'DROP TABLE t; CREATE TABLE t (x, s AS (x + 2) STORED); INSERT INTO t VALUES (1)';
  const query = db.query.bind(db);
  const mock = t.mock.method(db, 'query', async (sql: string) => {
    if (sql.includes("table_xinfo('t')")) {
      mock.mock.restore();
      await db.exec(rebuild);
    }
    return query(sql);
  });
  assert.deepEqual((await checkDatabase(db)).findings, []);
  assert.deepEqual(await db.query('SELECT s FROM t'), [{ s: 3 }]);
});

test('needs only the read permission', async t => {
  const secret = (await dqliteNode('secret')).stdout;
  const cluster = await TestCluster.start(t, 1, { secret });
  await (await cluster.client('app')).exec('CREATE TABLE t (a); CREATE INDEX i ON t (-a); INSERT INTO t VALUES (1)');
  const directory = temporaryDirectory(t);
  const [secretFile, clientFile] = [path.join(directory, 'cluster'), path.join(directory, 'client')];
  writeFileSync(secretFile, secret);
  writeFileSync(clientFile, (await dqliteNode('secret', '--client', secretFile)).stdout);
  await cluster.admin.grant({ client: 'everybody', database: 'app', right: 'read' });
  await cluster.admin.enforcePermissions(true);
  const access = ['-s', cluster.members[0]!.address, '--secret-file', clientFile, 'app'];
  assert.equal((await dqliteNode('sql', ...access, 'DELETE FROM t')).code, 1);
  const { code, stderr } = await dqliteNode('check', ...access);
  assert.equal(code, 0, stderr);
});

test('--match reports each database, and a name or pattern that matches nothing is an error', async t => {
  await using node = await start(t, '1.0.0-rc.5');
  const all = await node.run('check', '--match', '*.db');
  assert.equal(all.code, 1);
  assert.match(all.stdout, /^stale\.db: REINDEX main\."i_computed";$/m);
  assert.match(all.stderr, /Found 2 problems in 2 databases\./);
  assert.equal((await node.run('check', '--match', 'app*')).code, 0);
  for (const args of [['ap.db'], ['--match', 'x*']]) assert.equal((await node.run('check', ...args)).code, 1);
  assert.deepEqual(await node.databases.list('ap.db'), []);
  for (const args of [[], ['app.db', '--match', '*']]) assert.equal((await node.run('check', ...args)).code, 2);
});
