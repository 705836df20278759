/** A read runner reuses its connections (design rules, "Connections of read runners"). */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { MIB } from '../../../src/base/lib/bytes.ts';
import { defaultEngineOptions, MEMBER_IDENTITY, type EngineOptions } from '../../../src/core/engine/index.ts';
import { IdleConnections } from '../../../src/core/engine/runners/idle-connections.ts';
import { SqlConnection } from '../../../src/core/sqlite/index.ts';
import { copySnapshot, EngineWorld } from '../../support/engine/engine-world.ts';

async function start(t: TestContext, options?: Partial<EngineOptions>) {
  const world = await EngineWorld.withRunners(options);
  t.after(() => world.close());
  const { mock } = t.mock.method(IdleConnections.prototype, 'release');
  const used = () => [...new Set(mock.calls.map(call => call.arguments[1]))];
  const client = world.connect('x');
  const exec = (sql: string, on = client) => assert.equal(world.exec(on, sql).kind, 'result', sql);
  const query = (sql: string, on = client) => world.query(on, sql).flat();
  exec("CREATE TABLE t (a, b); INSERT INTO t VALUES ('z', 1), ('ä', 2)");
  return { world, client, exec, query, used, openCount: () => used().filter(({ closed }) => !closed).length };
}

test('searches and locale sorts parse the schema once, and each reads its own version', async t => {
  const { world, exec, query, used } = await start(t);
  exec('CREATE VIRTUAL TABLE f USING fts5 (body); ANALYZE');
  const reloads = t.mock.method(SqlConnection.prototype, 'invalidateSchema');
  const search = "SELECT count(*) FROM f('word')";
  const readers = world.connectMany('x', 10);
  for (const [count, reader] of readers.entries()) {
    exec('BEGIN', reader);
    assert.deepEqual(query(search, reader), [count]);
    exec("INSERT INTO f VALUES ('word')");
    assert.deepEqual(query('SELECT a FROM t ORDER BY a COLLATE de'), ['ä', 'z']);
    assert.deepEqual(query('SELECT a FROM t ORDER BY a COLLATE sv'), ['z', 'ä']);
  }
  assert.equal(used().length, 2, 'one for transactions, and one for autocommit reads');
  for (const [count, reader] of readers.entries()) assert.deepEqual(query(search, reader), [count]);
  assert.equal(used().length, 3, 'one more for the return to the oldest version');
  assert.ok(reloads.mock.calls.every(call => !used().includes(call.this as SqlConnection)));
});

test('a read sees the new schema after a migration, and after a deletion', async t => {
  const { world, client, exec, query } = await start(t);
  assert.deepEqual(query('SELECT b FROM t'), [1, 2]);
  exec('ALTER TABLE t ADD c DEFAULT 3');
  assert.deepEqual(query('SELECT c FROM t'), [3, 3]);
  exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  client.close();
  world.settle();
  const next = world.connect('x');
  exec('CREATE TABLE t (b, a); INSERT INTO t VALUES (4, 5)', next);
  assert.deepEqual(query('SELECT b FROM t', next), [4]);
});

test('a read sees the schema of a snapshot that has the same cookie', async t => {
  const { world, query } = await start(t);
  assert.deepEqual(query('SELECT b FROM t'), [1, 2]);
  const other = await EngineWorld.create();
  t.after(() => other.close());
  other.exec(other.connect('x'), 'CREATE TABLE t (b, a); INSERT INTO t VALUES (4, 5)');
  world.loseLeadership();
  const installer = world.engine.beginInstall();
  copySnapshot(other, installer);
  world.engine.snapshotInstalled(installer);
  world.lead();
  assert.deepEqual(query('SELECT b FROM t', world.connect('x')), [4]);
});

test('a read sees the schema of an imported or restored file that has the same cookie', async t => {
  const { world, exec, query } = await start(t);
  const fileOf = (name: string) => {
    const image = world.engine.pinImage(name, MEMBER_IDENTITY)!;
    const file = Buffer.concat([...image.plainPages()]);
    image.release();
    return file;
  };
  const replaceBy = (file: Buffer) => {
    world.engine.beginUpload('x', MEMBER_IDENTITY, true).add(file, true, assert.ifError);
    world.settle();
  };
  const backup = fileOf('x');
  exec('CREATE TABLE t (b, a); INSERT INTO t VALUES (4, 5)', world.connect('y'));
  assert.deepEqual(query('SELECT b FROM t'), [1, 2]);
  replaceBy(fileOf('y'));
  assert.deepEqual(query('SELECT b FROM t'), [4]);
  replaceBy(backup);
  assert.deepEqual(query('SELECT b FROM t'), [1, 2]);
});

test('a search of an older version ignores a rank function that was configured later', async t => {
  const { world, exec, query } = await start(t);
  exec("CREATE VIRTUAL TABLE f USING fts5 (a, b); INSERT INTO f VALUES ('w w', 'x'), ('x x', 'w')");
  const search = "SELECT rowid FROM f('w') ORDER BY rank";
  const older = world.connect('x');
  exec('BEGIN', older);
  assert.deepEqual(query(search, older), [1, 2]);
  exec("INSERT INTO f (f, rank) VALUES ('rank', 'bm25(1, 10)')");
  exec('BEGIN');
  assert.deepEqual(query(search), [2, 1]);
  assert.deepEqual(query(search, older), [1, 2]);
});

test('a reused connection plans with the statistics of its version', async t => {
  const { exec, query, used } = await start(t);
  exec('CREATE INDEX a ON t (a); CREATE INDEX b ON t (b); ANALYZE');
  for (const index of ['a', 'b', 'a']) {
    exec(`UPDATE sqlite_stat1 SET stat = iif(idx = '${index}', '1000 1', '1000 900')`);
    exec('UPDATE t SET b = 3 - rowid');
    assert.deepEqual(
      query("SELECT rowid FROM t WHERE a IN ('z', 'ä') AND b IN (1, 2)"),
      index === 'a' ? [1, 2] : [2, 1],
    );
  }
  assert.equal(used().length, 1);
});

test("a client's settings and counters do not reach the next one", async t => {
  const { world, exec, query } = await start(t);
  const other = world.connect('x');
  const counters = 'SELECT total_changes() FROM t ORDER BY a COLLATE de';
  assert.deepEqual(
    [query(counters), query(counters, other)],
    [
      [2, 2],
      [0, 0],
    ],
  );
  exec('PRAGMA reverse_unordered_selects = ON');
  assert.deepEqual(query('SELECT b FROM t'), [2, 1]);
  assert.deepEqual(query('SELECT b FROM t', other), [1, 2]);
});

test('an erasure and memory reclaim close the idle connections', async t => {
  const { world, client, query, openCount } = await start(t);
  const { changes, store } = world.database('x');
  query('SELECT b FROM t');
  changes.erased(store.committed);
  world.turn();
  assert.equal(openCount(), 0);
  query('SELECT b FROM t');
  assert.equal(openCount(), 1);
  client.close();
  world.clock.pass(12_000);
  world.turn();
  assert.equal(openCount(), 0);
});

test('idle connections stay within their share of the heap', async t => {
  const { exec, query, openCount } = await start(t, {
    sqlite: { ...defaultEngineOptions.sqlite, heapBytes: 32 * MIB },
  });
  for (let i = 0; i < 40; i++) {
    exec(`CREATE TABLE t${i} (a)`);
    query(`SELECT a FROM t${i}`);
  }
  assert.ok(openCount() > 1 && openCount() < 20, `${openCount()} connections in 1 MiB`);
});
