/** Transactions that hold no lock between statements (design rules, "Optimistic transactions"). */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { SqlError } from '../../../src/core/engine/index.ts';
import { fails, type Connection } from '../../support/client/connection.ts';
import { smallLimits, TestNode } from '../../support/cluster/node.ts';

const CONFLICT = /rolled back because a concurrent transaction changed data that it had read/;
const BUSY_SNAPSHOT = 517;

let server: TestNode;
before(async () => {
  server = await TestNode.start({ engine: { ...smallLimits, busyTimeoutMs: 1e9 } });
});
after(() => server.close());

let names = 0;
async function fresh(count = 2): Promise<[Connection, Connection, ...Connection[]]> {
  const clients = await server.connectMany(`concurrent ${names++}`, count);
  await clients[0]!.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, n DEFAULT 0)');
  await clients[0]!.exec('INSERT INTO t (id, a) VALUES (1, 1), (2, 2)');
  return clients as [Connection, Connection, ...Connection[]];
}

const rows = (connection: Connection): Promise<unknown[][]> => connection.query('SELECT id, a, n FROM t ORDER BY id');

test('two optimistic transactions change different rows concurrently while a third client writes', async () => {
  const [one, two, three] = (await fresh(3)) as [Connection, Connection, Connection];
  await one.exec('BEGIN CONCURRENT');
  await two.exec('begin concurrent transaction;');
  await one.exec('UPDATE t SET n = n + 1 WHERE id = 1');
  await two.exec('UPDATE t SET n = n + 10 WHERE id = 2');
  await three.exec("INSERT INTO t (id, a) VALUES (9, 'nine')");
  assert.deepEqual(
    await one.query('SELECT n FROM t WHERE id < 3'),
    [[1], [0]],
    'it sees its own change, and the version of its start',
  );
  await one.exec('COMMIT');
  await fails(two.query('SELECT 1 FROM missing'), 1, 'no such table: missing');
  await two.exec('COMMIT');
  assert.deepEqual(await rows(three), [
    [1, 1, 1],
    [2, 2, 10],
    [9, 'nine', 0],
  ]);
});

test('an optimistic transaction with stale reads changes nothing and must be rolled back', async () => {
  const [one, two] = await fresh();
  for (const read of ['SELECT n FROM t WHERE id = 2', 'SELECT count(*) FROM t', "SELECT 1 FROM t WHERE a = 'new'"]) {
    await one.exec('BEGIN CONCURRENT');
    await one.query(read);
    await one.exec('UPDATE t SET n = 5 WHERE id = 1');
    await two.exec("UPDATE t SET n = n + 1, a = 'new' || n WHERE id = 2; INSERT INTO t (a) VALUES (random())");
    await two.exec("UPDATE t SET a = 'new' WHERE id = 2");
    await fails(one.exec('COMMIT'), BUSY_SNAPSHOT, CONFLICT);
    await fails(one.exec('UPDATE t SET n = 7'), 516, CONFLICT);
    await one.exec('ROLLBACK');
    await two.exec('UPDATE t SET a = 2 WHERE id = 2');
  }
  assert.deepEqual((await rows(two))[0], [1, 1, 0]);
});

test('a read-only optimistic transaction blocks no writer and always commits', async () => {
  const [one, two] = await fresh();
  await one.exec('BEGIN CONCURRENT');
  const before = await rows(one);
  await two.exec('DELETE FROM t');
  assert.deepEqual(await rows(one), before);
  await one.exec('COMMIT');
  assert.deepEqual(await rows(one), []);
});

test('counters, timestamps and random values are the same when a transaction is replayed', async () => {
  const [one, two] = await fresh();
  await one.exec("INSERT INTO t (id, a) VALUES (5, 'five')");
  await one.exec('BEGIN CONCURRENT');
  const [[counted]] = (await one.query('SELECT changes() || last_insert_rowid() || total_changes()')) as [[string]];
  await one.exec("INSERT INTO t (id, a, n) VALUES (100, random(), strftime('%f'))");
  await one.exec('INSERT INTO t (id, a) VALUES (101, hex(randomblob(16)))');
  const told = await one.query('SELECT a, n FROM t WHERE id >= 100');
  await one.exec(
    "INSERT INTO t (id, a) VALUES (102, last_insert_rowid() || ' ' || changes() || ' ' || total_changes())",
  );
  await two.exec('UPDATE t SET n = 1 WHERE id = 1');
  await one.exec('COMMIT');
  assert.deepEqual(await two.query('SELECT a, n FROM t WHERE id IN (100, 101)'), told);
  assert.equal(counted, '153');
  assert.deepEqual(await two.query('SELECT a FROM t WHERE id = 102'), [['101 1 5']]);
});

test('an optimistic transaction in which a statement failed commits only if the replay produces the same error', async () => {
  const [one, two] = await fresh();
  for (const [change, isSame] of [
    ['UPDATE t SET n = n + 1', true],
    ['DELETE FROM t WHERE a = 2', false],
  ] as const) {
    await one.exec('BEGIN CONCURRENT');
    await fails(one.exec('INSERT INTO t (id, a) VALUES (7, 2)'), 2067, 'UNIQUE constraint failed: t.a');
    await one.exec("INSERT INTO t (id, a) VALUES (20, 'x')");
    await two.exec(change);
    if (isSame) await one.exec('COMMIT');
    else await fails(one.exec('COMMIT'), BUSY_SNAPSHOT, CONFLICT);
    if (!isSame) await one.exec('ROLLBACK');
    await two.exec('DELETE FROM t WHERE id = 20');
  }
});

test('a write that fails midway leaves no changes, with or without concurrent writes', async () => {
  const [one, two] = await fresh();
  await one.exec('CREATE TABLE typed (id INTEGER PRIMARY KEY, n INT) STRICT');
  await one.exec('INSERT INTO typed VALUES (1, 0), (2, 0)');
  for (const other of [undefined, 'UPDATE t SET n = n + 1 WHERE id = 2']) {
    await one.exec('BEGIN CONCURRENT');
    await one.exec('UPDATE typed SET n = n + 1');
    if (other !== undefined) await two.exec(other);
    await fails(one.exec("UPDATE typed SET n = iif(id = 1, 70, 'text')"), 3091, /cannot store TEXT/);
    await one.exec('COMMIT');
  }
  assert.deepEqual(await two.query('SELECT n FROM typed'), [[2], [2]]);
});

test('optimistic transactions support savepoints, RETURNING, schema changes and pragmas, some under the write lock', async () => {
  const [one, two] = await fresh();
  await one.exec('BEGIN CONCURRENT');
  await one.exec('SAVEPOINT a');
  await one.exec('DELETE FROM t');
  await one.exec('ROLLBACK TO a');
  await one.exec('RELEASE a');
  assert.deepEqual(await one.query('UPDATE t SET n = 3 WHERE id = 1 RETURNING n'), [[3]]);
  await two.exec('UPDATE t SET n = 4 WHERE id = 2');
  await one.exec('CREATE TABLE u (x)');
  assert.deepEqual(await one.query('PRAGMA table_info(u)'), [[0, 'x', '', 0, null, 0]]);
  await one.exec('INSERT INTO u VALUES (1)');
  await one.exec('COMMIT');
  assert.deepEqual(await rows(two), [
    [1, 1, 3],
    [2, 2, 4],
  ]);
  assert.deepEqual(await two.query('SELECT * FROM u'), [[1]]);
});

test('a script can contain a whole optimistic transaction or the remainder of one', async () => {
  const [one, two] = await fresh();
  await one.exec(
    'BEGIN CONCURRENT; UPDATE t SET n = 1 WHERE id = 1; UPDATE t SET n = 2 WHERE id = 2; COMMIT; DELETE FROM t WHERE id = 1',
  );
  await one.exec('BEGIN CONCURRENT; UPDATE t SET n = 20 WHERE id = 2');
  await two.exec('INSERT INTO t (id, a) VALUES (3, 3)');
  await one.exec('UPDATE t SET n = n + 1 WHERE id = 2; COMMIT');
  assert.deepEqual(await rows(two), [
    [2, 2, 21],
    [3, 3, 0],
  ]);
});

test('a rowid returned to the client causes a conflict if another client commits it first', async () => {
  const [one, two] = await fresh();
  await one.exec('CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, n)');
  for (const table of ['t', 'counted']) {
    for (const tail of ['', ' RETURNING id']) {
      await one.exec('BEGIN CONCURRENT');
      const insert = `INSERT INTO ${table} (n) VALUES ('slow')${tail}`;
      await (tail === '' ? one.exec(insert) : one.query(insert));
      await two.exec(`INSERT INTO ${table} (n) VALUES ('quick')`);
      await fails(one.exec('COMMIT'), BUSY_SNAPSHOT, CONFLICT);
      await one.exec('ROLLBACK');
    }
  }
});

test('the COMMIT of an optimistic transaction reassigns only the rowids that its parameters allow', async () => {
  const [one, two] = await fresh();
  for (const [count, seen, commits] of [
    [2, 1, true],
    [2, 0, true],
    [2, 2, false],
    [3, 1, false],
    [2, -1, false],
  ] as const) {
    await one.exec('BEGIN CONCURRENT');
    await one.exec('UPDATE t SET n = 1 WHERE id = 1');
    await one.exec("INSERT INTO t (n) VALUES ('slow')");
    await two.exec("INSERT INTO t (n) VALUES ('quick')");
    const commit = one.exec('COMMIT', count, seen);
    await (commits ? commit : fails(commit, BUSY_SNAPSHOT, CONFLICT).then(() => one.exec('ROLLBACK')));
    assert.deepEqual(await two.query('SELECT n FROM t ORDER BY id DESC LIMIT 1'), [[commits ? 'slow' : 'quick']]);
  }
});

test('long reads and full-text searches see the writes of their transaction', async () => {
  const [one] = await fresh();
  await one.exec('CREATE VIRTUAL TABLE note USING fts5(text)');
  await one.exec("BEGIN CONCURRENT; INSERT INTO note VALUES ('tea')");
  assert.deepEqual(await one.query("SELECT count(*) FROM note WHERE note MATCH 'tea'"), [[1]]);
  await one.exec('COMMIT');
});

test('an optimistic transaction returns a complete result even if it is too large to record for replay', async () => {
  const [one] = await fresh();
  await one.exec('BEGIN CONCURRENT');
  const numbers = 'WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < 60)';
  const found = await one.query(`SELECT * FROM (${numbers} SELECT x, zeroblob(40000) FROM c)`);
  assert.deepEqual([found.length, found[0]![0]], [60, 1]);
  await one.exec('COMMIT');
});

test('in an optimistic transaction, a temporary table persists and shadows a permanent table with the same name', async () => {
  const [one, two] = await fresh();
  await one.exec('BEGIN CONCURRENT');
  await one.exec('CREATE TEMP TABLE t AS SELECT * FROM main.t');
  await one.exec('DELETE FROM t WHERE id = 1');
  await one.exec('COMMIT');
  assert.deepEqual(await rows(one), [[2, 2, 0]]);
  assert.equal((await rows(two)).length, 2);
});

test('an optimistic transaction is replayed with the settings and temporary triggers that its statements ran with', async () => {
  const FAMILY = `CREATE TABLE child (parent REFERENCES t ON DELETE CASCADE); INSERT INTO child VALUES (1);
    CREATE TABLE log (n); CREATE TRIGGER again AFTER INSERT ON log WHEN new.n < 3 BEGIN INSERT INTO log VALUES (new.n + 1); END`;
  const trigger = 'CREATE TEMP TRIGGER gone AFTER DELETE ON t BEGIN INSERT INTO log VALUES (9); END';
  for (const [before, statements, expected] of [
    ['PRAGMA foreign_keys = OFF', ['DELETE FROM t WHERE id = 1'], [1, 0]],
    [trigger, ['DELETE FROM t WHERE id = 1'], [0, 1]],
    ['PRAGMA defer_foreign_keys = ON', ['INSERT INTO child VALUES (7)', 'INSERT INTO t (id) VALUES (7)'], [2, 0]],
    ['SELECT 1 WHERE 0', ['INSERT INTO log VALUES (0)', 'PRAGMA recursive_triggers = ON'], [1, 2]],
  ] as const) {
    const [one, two] = await fresh();
    await two.exec(FAMILY);
    await one.exec(`BEGIN; SELECT 1 FROM t WHERE 0; COMMIT; ${before}; BEGIN CONCURRENT`);
    for (const sql of statements) {
      await one.exec(sql);
      if (sql === statements[0]) await two.exec('UPDATE t SET n = n + 1 WHERE id = 2');
    }
    await one.exec('COMMIT');
    assert.deepEqual(await two.query('SELECT count(*), (SELECT count(*) FROM log) FROM child'), [expected], before);
  }
});

test('a statement that was compiled after a DROP is discarded when its optimistic transaction rolls back', async () => {
  const [one] = await fresh();
  const write = 'UPDATE t SET n = 1';
  await one.exec('CREATE TRIGGER dropped AFTER UPDATE ON t BEGIN SELECT 1; END');
  for (const sql of ['BEGIN CONCURRENT', 'DROP TRIGGER dropped', write, 'ROLLBACK', 'BEGIN']) await one.exec(sql);
  assert.deepEqual(await one.query(`SELECT count(*) FROM sqlite_stmt WHERE sql = '${write}'`), [[0]]);
  await one.exec('ROLLBACK');
});

test('in an optimistic transaction, failed statements and a nested BEGIN do not take the write lock', async () => {
  const [one, two] = await fresh();
  await one.exec('BEGIN CONCURRENT');
  await fails(one.exec('INSERT INTO t (a) VALUES (2)'), 2067, /UNIQUE/);
  await fails(one.exec("UPDATE t SET id = 'text' WHERE id = 1"), 20, /mismatch/);
  await fails(one.exec('BEGIN'), 1, 'cannot start a transaction within a transaction');
  await two.exec('UPDATE t SET n = 1');
  await one.exec('COMMIT');
});

test('if BEGIN CONCURRENT fails, statements that were sent with it change nothing', async t => {
  const [one, two] = await fresh();
  const open = t.mock.method(server.engine.connections, 'open', () => {
    throw new SqlError(7, 'no memory for a connection');
  });
  await fails(two.exec('BEGIN CONCURRENT'), 7, 'no memory for a connection');
  open.mock.restore();
  await fails(two.exec('DELETE FROM t'), 516, /no memory for a connection/);
  await two.exec('ROLLBACK');
  await two.exec('DELETE FROM t WHERE id = 1');
  assert.deepEqual(await rows(one), [[2, 2, 0]]);
});

test('AUTOINCREMENT never assigns a rowid twice, even if another client has taken it meanwhile', async () => {
  const [one, two] = await fresh();
  await one.exec('CREATE TABLE c (id INTEGER PRIMARY KEY AUTOINCREMENT, v)');
  await one.exec('BEGIN CONCURRENT');
  assert.equal(Number((await one.exec('INSERT INTO c (v) VALUES (1)')).lastInsertId), 1);
  await two.exec('INSERT INTO c VALUES (1, 0)');
  await two.exec('DELETE FROM c');
  await fails(one.exec('COMMIT'), BUSY_SNAPSHOT, CONFLICT);
  await one.exec('ROLLBACK');
  assert.equal(Number((await one.exec('INSERT INTO c (v) VALUES (1)')).lastInsertId), 2);
});
