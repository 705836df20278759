/** Threads that read a database directly see committed data, whatever happens to its pages. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { nodejsHost } from '../../../src/base/host/index.ts';
import { mailboxSender } from '../../../src/base/host/mailbox.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SQLITE_ROW } from '../../../src/base/lib/sqlite-codes.ts';
import { LocalSqlite, type InProcessReplica, type LocalSqliteOptions } from '../../../src/core/in-process/index.ts';
import { PAGE_SIZE, PagePool, SharedPages } from '../../../src/core/pages/index.ts';
import { IMAGES_PER_SLAB } from '../../../src/core/pages/slabs.ts';
import { SqlError, type SqlConnection } from '../../../src/core/sqlite/index.ts';
import { copySnapshot, EngineWorld } from '../../support/engine/engine-world.ts';
import { until } from '../../support/wait.ts';

const sqlite = new LocalSqlite(nodejsHost(), { maxTransactionBytes: 2 ** 20 });

/** Without a time limit: a busy machine may need more than 10 ms for anything. */
function open(
  { engine }: EngineWorld,
  name: string,
  options: LocalSqliteOptions = { maxMs: Infinity },
): InProcessReplica {
  return sqlite.open(port => {
    const readers = engine.inProcessReaders(name);
    const end = mailboxSender(port, () => readers.remove(end));
    readers.add(end);
  }, options);
}

/** Returns the first value of each row, as text. */
function valuesOf(connection: SqlConnection, sql: string): string[] {
  const values: string[] = [];
  const { statement } = connection.prepare(encodeUtf8(sql));
  let code = statement!.step();
  for (; code === SQLITE_ROW; code = statement!.step()) values.push(statement!.text(0));
  const error = code === 101 ? undefined : connection.error(code);
  statement!.finalize();
  if (error !== undefined) throw error;
  return values;
}

const values = (copy: InProcessReplica, sql: string): string[] | undefined => copy.read(near => valuesOf(near, sql));

test('an in-process read sees committed data and nothing that was rolled back', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  const copy = open(world, 'x');
  assert.deepEqual(values(copy, 'SELECT count(*) FROM sqlite_schema'), ['0']);
  world.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1']);
  client.exec('UPDATE t SET a = 2');
  world.turn();
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1'], 'the write is on its way');
  world.loseLeadership();
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1']);
  world.lead();
  const next = world.connect('x');
  world.exec(next, 'INSERT INTO t VALUES (3)');
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1', '3']);
  assert.throws(() => values(copy, 'SELECT b FROM t'), new SqlError(1, 'no such column: b', 7));
  assert.throws(() => values(copy, 'DELETE FROM t'), /database is locked/);
  assert.throws(() => values(copy, 'SELECT changes()'), SqlError);
  copy.close();
  world.close();
});

test('an in-process read retries if a commit replaces its pages, and falls back to the node after two attempts', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); CREATE TABLE u (a); INSERT INTO t VALUES (1); INSERT INTO u VALUES (1)');
  const sum = (commits: number): string[] | undefined => {
    // A reused replica would have cached the pages of an earlier read of the same version.
    const copy = open(world, 'x');
    const both = copy.read(connection => {
      const before = valuesOf(connection, 'SELECT a FROM t');
      if (commits-- > 0) world.exec(client, 'BEGIN; UPDATE t SET a = a + 1; UPDATE u SET a = a + 1; COMMIT');
      return [...before, ...valuesOf(connection, 'SELECT a FROM u')];
    });
    copy.close();
    return both;
  };
  assert.deepEqual(sum(0), ['1', '1']);
  assert.deepEqual(sum(1), ['2', '2']);
  assert.equal(sum(2), undefined);
  assert.deepEqual(sum(0), ['4', '4']);
  const slow = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c) SELECT count(*) FROM c';
  const copy = open(world, 'x', {});
  assert.equal(values(copy, slow), undefined, 'longer than 10 ms');
  copy.close();
  world.close();
});

test('a page that is overwritten while it is copied is read again', async t => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (0)');
  const copy = open(world, 'x');
  const { read } = SharedPages.prototype;
  const { copy: copyImage } = PagePool.prototype;
  let page = 0;
  let commits = 0;
  t.mock.method(SharedPages.prototype, 'read', function (this: SharedPages, ...list: Parameters<typeof read>) {
    [page] = list;
    return read.apply(this, list);
  });
  t.mock.method(PagePool.prototype, 'copy', function (this: PagePool, ...list: Parameters<typeof copyImage>) {
    const isTable = this !== world.engine.pool && page === 2;
    // The second commit uses the memory that the first one has freed.
    if (isTable) while (commits < 3) world.exec(client, 'UPDATE t SET a = ?', ++commits);
    copyImage.apply(this, list);
  });
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['3']);
  copy.close();
  world.close();
});

test('in-process reads see a database deletion, a VACUUM, and a snapshot with a new schema but the same schema cookie', async () => {
  const [leader, other, follower] = [
    await EngineWorld.create(),
    await EngineWorld.create(),
    await EngineWorld.following(),
  ];
  const client = leader.connect('x');
  leader.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  follower.follow(leader);
  const copy = open(follower, 'x');
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1']);
  other.exec(other.connect('x'), 'CREATE TABLE u (b); INSERT INTO u VALUES (2)');
  const installer = follower.engine.beginInstall();
  copySnapshot(other, installer);
  follower.engine.snapshotInstalled(installer);
  assert.deepEqual(values(copy, 'SELECT b FROM u'), ['2']);
  assert.throws(() => values(copy, 'SELECT a FROM t'), /no such table: t/);

  const near = open(leader, 'x');
  leader.exec(client, 'CREATE TABLE w (a); INSERT INTO w SELECT randomblob(9000) FROM sqlite_schema, sqlite_schema');
  assert.deepEqual(values(near, 'SELECT count(*) FROM w'), ['4']);
  leader.exec(client, 'DROP TABLE t; DELETE FROM w WHERE rowid > 1; VACUUM');
  assert.deepEqual(values(near, 'SELECT count(*) FROM w'), ['1']);
  leader.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  assert.deepEqual(values(near, 'SELECT count(*) FROM sqlite_schema'), ['0']);
  for (const one of [copy, near]) one.close();
  for (const world of [leader, other, follower]) world.close();
});

test('in-process reads continue when the node restarts its SQL engine, adds slabs or reuses page images', async () => {
  const world = await EngineWorld.create();
  const { engine } = world;
  const fill = (name: string, rows: number): void => {
    const client = world.connect(name);
    world.exec(client, 'CREATE TABLE IF NOT EXISTS t (a)');
    const numbers = `WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < ${rows})`;
    world.exec(client, `${numbers} INSERT INTO t SELECT zeroblob(4000) FROM c`);
    client.close();
  };
  const copy = open(world, 'left');
  for (let round = 0; round < 4; round++) {
    fill('gone', IMAGES_PER_SLAB / 2);
    fill('left', 500);
  }
  const count = 'SELECT count(*) FROM t WHERE length(a) = 4000';
  assert.deepEqual(values(copy, count), ['2000']);
  assert.throws(() => engine.sqlite.run(() => assert.fail(new RangeError('a full stack'))));
  engine.guard(() => {});
  await world.until(() => engine.isReady);
  assert.equal(world.errors.splice(0).length, 1);
  assert.deepEqual(values(copy, count), ['2000']);

  const client = world.connect('gone');
  world.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  const reading = copy.read(connection => {
    const before = valuesOf(connection, count);
    fill('gone', 100);
    return [...before, ...valuesOf(connection, count)];
  });
  assert.deepEqual(reading, ['2000', '2000']);
  fill('left', 1);
  assert.deepEqual(values(copy, count), ['2001']);
  copy.close();
  world.close();
});

test('closing an in-process reader leaks nothing, and reads from a closed node fail', async () => {
  const world = await EngineWorld.create();
  const copy = open(world, 'new');
  assert.deepEqual(values(copy, 'SELECT 1'), ['1']);
  copy.close();
  assert.equal(
    copy.read(() => 1),
    undefined,
  );
  while (world.engine.inProcessReaders('new').size > 0) await setImmediate();
  const other = open(world, 'other');
  assert.equal(
    other.read(() => 1),
    1,
  );
  world.close();
  assert.equal(
    other.read(() => 1),
    undefined,
  );
  other.close();
});

/** Runs statements of a transaction in this thread. */
const runWithin = (copy: InProcessReplica, ...sql: readonly string[]): string[][] =>
  sql.map(text => copy.runInTransaction(connection => valuesOf(connection, text)));

test('an in-process transaction sees one version and returns its changed pages to the caller', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); CREATE TABLE u (a); INSERT INTO t VALUES (1); INSERT INTO u VALUES (1)');
  const copy = open(world, 'x', { maxMs: Infinity, ownsConnection: true });
  assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1']);
  const { release, ...held } = world.engine.pinForReader('x')!;
  assert.ok(copy.begin(held));
  runWithin(copy, 'BEGIN', 'UPDATE t SET a = 5', 'CREATE TABLE v AS SELECT * FROM t', 'INSERT INTO v VALUES (6)');
  assert.deepEqual(runWithin(copy, 'SELECT a FROM v'), [['5', '6']]);
  assert.equal(copy.hasLostLock, false);
  runWithin(copy, 'COMMIT');
  const { written, counters } = copy.end();
  release();
  assert.equal(counters?.totalChanges, 2);
  assert.equal(written!.pages.length % (PAGE_SIZE + 8), 0);
  assert.deepEqual(values(copy, 'SELECT name FROM sqlite_schema'), ['t', 'u'], 'nobody has committed it');
  // Other clients see a different table under the same schema cookie.
  world.exec(client, 'CREATE TABLE w (a); INSERT INTO w VALUES (7)');
  assert.deepEqual(values(copy, 'SELECT a FROM w'), ['7']);
  copy.close();
  world.close();
});

test("in-process transactions never write to the node's memory", async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  const copy = open(world, 'x', { maxMs: Infinity, ownsConnection: true });
  const { store } = world.database('x');
  const pages = (): string[] =>
    Array.from({ length: store.size }, (_, i) => Buffer.from(store.page(i + 1, store.newest)).toString('hex'));
  const before = pages();
  for (let i = 0; i < 3; i++) {
    assert.deepEqual(values(copy, 'SELECT a FROM t'), ['1']);
    const { release, ...held } = world.engine.pinForReader('x')!;
    assert.ok(copy.begin(held));
    runWithin(copy, 'BEGIN', 'INSERT INTO t SELECT zeroblob(1e5)', 'COMMIT');
    assert.ok(copy.end().written!.pages.length > 1e5);
    release();
    assert.deepEqual(pages(), before);
  }
  copy.close();
  world.close();
});

test('an in-process transaction detects a lost write lock if the shared page table is replaced between two statements', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); CREATE TABLE u (a); INSERT INTO t VALUES (1); INSERT INTO u VALUES (1)');
  const copy = open(world, 'x', { maxMs: Infinity, ownsConnection: true });
  values(copy, 'SELECT 1 FROM t');
  const { release, ...held } = world.engine.pinForReader('x')!;
  assert.ok(copy.begin(held));
  runWithin(copy, 'BEGIN', 'SELECT a FROM t');
  // The database outgrows the table.
  world.exec(client, 'UPDATE u SET a = 2; INSERT INTO t VALUES (zeroblob(3e6))');
  await until(() => copy.hasLostLock, 'the notice arrives through the event loop', 5000);
  assert.throws(() => runWithin(copy, 'SELECT a FROM u'), { code: 516 });
  copy.end();
  release();
  copy.close();
  world.close();
});

test('an in-process transaction that has lost the write lock fails instead of reading newer data', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); CREATE TABLE u (a); INSERT INTO t VALUES (1); INSERT INTO u VALUES (1)');
  const copy = open(world, 'x', { maxMs: Infinity, ownsConnection: true });
  values(copy, 'SELECT 1 FROM t');
  const { release, ...held } = world.engine.pinForReader('x')!;
  world.exec(client, 'UPDATE u SET a = 2');
  assert.equal(copy.begin(held), false, 'it is not the newest version');
  release();
  const next = world.engine.pinForReader('x')!;
  assert.ok(copy.begin(next));
  assert.deepEqual(runWithin(copy, 'BEGIN', 'SELECT a FROM t'), [[], ['1']]);
  world.exec(client, 'UPDATE t SET a = 3; UPDATE u SET a = 3');
  assert.deepEqual(runWithin(copy, 'SELECT a FROM t'), [['1']], 'SQLite has it already');
  assert.throws(() => runWithin(copy, 'SELECT a FROM u'), { code: 516 });
  assert.ok(copy.hasLostLock);
  assert.equal(copy.end().written, undefined);
  next.release();
  assert.deepEqual(values(copy, 'SELECT a FROM u'), ['3']);
  copy.close();
  world.close();
});
