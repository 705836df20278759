/** What `db.changes` delivers on a single node. */

import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { test, type TestContext } from 'node:test';
import { connect, type ChangeEvent, type ChangesOptions, type Client } from '../../../src/client/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { parseToken } from '../../../src/protocol/read-token.ts';
import { bulkWrite, FEED_SCHEMA, FeedCopy } from '../../support/client/feed-copy.ts';
import { TestNode, type StartOptions } from '../../support/cluster/node.ts';
import { freePort } from '../../support/ports.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { until, within } from '../../support/wait.ts';

type Feed = AsyncGenerator<ChangeEvent, void>;

async function start(t: TestContext, options: StartOptions = {}): Promise<{ node: TestNode; db: Client }> {
  const address = `127.0.0.1:${await freePort()}`;
  const node = await TestNode.start({ ...options, address, bind: address });
  const db = await connect({ servers: [node.address], database: 'app' });
  t.after(async () => {
    await db.close();
    // `TestNode.close` would wait until the retained versions have expired.
    await within(node.node.close(), 'the end of the node');
    await rm(node.directory, { recursive: true });
    assert.deepEqual(node.errors(), []);
  });
  return { node, db };
}

const next = async (feed: Feed): Promise<ChangeEvent> => (await within(feed.next(), 'an event')).value!;

async function started(db: Client, options?: ChangesOptions): Promise<Feed> {
  const feed = db.changes(options);
  assert.deepEqual((await next(feed)).changes, []);
  return feed;
}

const brief = ({ changes }: ChangeEvent): string[] =>
  changes.map(({ kind, table, key }) => `${kind} ${table} ${JSON.stringify(key).replaceAll(/[[\]"]/g, '')}`);

test('a change feed delivers inserts, updates and deletes with the same values as a query', async t => {
  const { db } = await start(t);
  const feed = await started(db, { dates: 'date', integers: 'bigint' });
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, r REAL, s, b, yes BOOLEAN, at DATETIME)');
  assert.deepEqual((await next(feed)).schema, ['t']);
  await db.exec("INSERT INTO t VALUES (9007199254740993, 1, 'a' || char(0) || 'é', x'00ff', 1, '2026-01-02 03:04:05')");
  const [row] = await db.sql`SELECT * FROM t`.with({ dates: 'date', integers: 'bigint' });
  const common = { table: 't', key: [9007199254740993n] };
  const { position, ...inserted } = await next(feed);
  assert.deepEqual(parseToken(position), parseToken(await db.token()));
  assert.deepEqual(inserted, {
    ...{ reset: false, partial: false, merged: false, schema: [] },
    changes: [{ ...common, kind: 'insert', before: undefined, after: row }],
  });
  await db.exec('UPDATE t SET s = NULL');
  const updated = { ...row, s: null };
  assert.deepEqual((await next(feed)).changes, [{ ...common, kind: 'update', before: row, after: updated }]);
  await db.exec('DELETE FROM t');
  assert.deepEqual((await next(feed)).changes, [{ ...common, kind: 'delete', before: updated, after: undefined }]);
});

test('each listener receives only the tables that it requested, and internal tables only if it names them', async t => {
  const { db } = await start(t);
  await db.exec(
    'CREATE TABLE a (x); CREATE TABLE B (x); CREATE TABLE dqlite_own (x); CREATE VIRTUAL TABLE f USING fts5(x)',
  );
  const feeds = [
    await started(db),
    await started(db, { tables: ['b'] }),
    await started(db, { tables: ['dqlite_own', 'later'] }),
  ];
  await db.exec('INSERT INTO a VALUES (1)');
  await db.batch(['a', 'B', 'dqlite_own', 'f'].map(table => `INSERT INTO ${table} VALUES (2)`));
  assert.deepEqual(brief(await next(feeds[0]!)), ['insert a 1']);
  const events = await Promise.all(feeds.map(next));
  assert.deepEqual(events.map(brief), [['insert a 2', 'insert B 1'], ['insert B 1'], ['insert dqlite_own 1']]);
});

test('a change feed resumes after a position, and resets if the position is too old or from another cluster', async t => {
  const { db } = await start(t, { engine: { changeHistoryBytes: 10 * 4096 } });
  await db.exec('CREATE TABLE t (x)');
  const { position: after } = await next(db.changes());
  await db.exec('INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)');
  const copy = new FeedCopy();
  await copy.readTo(db.changes({ after, initial: true }), await db.token());
  assert.deepEqual([copy.counts.changes, copy.counts.resets], [2, 0]);
  for (let i = 0; i < 30; i++) await db.exec('UPDATE t SET x = x + 1');
  const { position: now } = await next(db.changes());
  // The last one names an entry that a recovered cluster has replaced.
  for (const old of [after, now.replace(/^\w*/, 'f'.repeat(32)), now.replace(/_\d+$/, '_0')]) {
    const event = await next(db.changes({ after: old }));
    assert.deepEqual(
      [event.reset, event.changes, parseToken(event.position)],
      [true, [], parseToken(await db.token())],
    );
    const reloaded = await next(db.changes({ after: old, initial: true }));
    assert.deepEqual([reloaded.reset, brief(reloaded)], [true, ['insert t 1', 'insert t 2']]);
  }
});

test('a change feed sends large commits and the initial rows in parts, and can resume after any part', async t => {
  const { db } = await start(t);
  await db.exec(`${FEED_SCHEMA} ${bulkWrite(1)}`);
  const copy = new FeedCopy();
  for (let salt = 2; salt <= 4; salt++) {
    const token = await db.token();
    while (!copy.hasReached(token)) {
      const feed = db.changes({ after: copy.position, initial: true });
      let event = await next(feed);
      if (event.position === copy.position) event = await next(feed);
      copy.apply(event);
      await feed.return();
      assert.ok(event.changes.length < 20);
    }
    await copy.assertEqual(db);
    await db.exec(bulkWrite(salt));
  }
  assert.ok(copy.counts.resets === 1 && copy.counts.partial > 15, JSON.stringify(copy.counts));
  const { position } = await next(db.changes({ initial: true }));
  assert.equal(
    (await next(db.changes({ after: position, tables: ['bulk'] }))).reset,
    true,
    'other tables have other parts',
  );
});

test('a change feed continues across schema changes, VACUUM, and the deletion and replacement of the database', async t => {
  const { node, db } = await start(t);
  await db.exec("CREATE TABLE t (k TEXT PRIMARY KEY, v); INSERT INTO t VALUES ('a', 1), ('b', 2)");
  const feed = await started(db);
  const file = Buffer.concat([...node.engine.pinImage('app', '')!.plainPages()]);
  await db.exec("ALTER TABLE t ADD COLUMN w DEFAULT 'new'");
  assert.deepEqual((await next(feed)).schema, ['t']);
  await db.exec('VACUUM');
  await db.exec("UPDATE t SET v = 3 WHERE k = 'a'");
  assert.deepEqual((await next(feed)).changes[0]?.before, { k: 'a', v: 1, w: 'new' });
  await db.exec('ALTER TABLE t RENAME TO u');
  assert.deepEqual(brief(await next(feed)), ['delete t a', 'delete t b', 'insert u a', 'insert u b']);
  const connection = await node.raw();
  t.after(() => connection.close());
  await connection.call({ kind: 'upload', name: encodeUtf8('app'), options: 3, base: undefined, content: file });
  assert.deepEqual(brief(await next(feed)), ['delete u a', 'delete u b', 'insert t a', 'insert t b']);
  await db.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  assert.deepEqual(brief(await next(feed)), ['delete t a', 'delete t b']);
  await db.exec('BEGIN; CREATE TABLE t (other); INSERT INTO t VALUES (1); COMMIT');
  assert.deepEqual((await next(feed)).changes[0]?.after, { other: 1 });
});

test('return(), abort and close end a waiting change feed iterator and release its pinned versions', async t => {
  const { node, db } = await start(t, { engine: { changeHistoryMs: 1 } });
  await db.exec('CREATE TABLE t (x)');
  const aborter = new AbortController();
  const [left, aborted, closed] = [await started(db), await started(db, { signal: aborter.signal }), await started(db)];
  await db.exec('INSERT INTO t VALUES (1)');
  await Promise.all([left, aborted, closed].map(next));
  const waits = [left.next(), aborted.next(), closed.next()];
  await within(left.return(), 'return');
  assert.equal((await waits[0]!).done, true);
  aborter.abort();
  await assert.rejects(waits[1]!, { code: 'ABORTED' });
  await db.close();
  assert.equal((await waits[2]!).done, true);
  await assert.rejects(db.changes().next(), { code: 'CLOSED' });
  const database = node.database('app');
  await until(() => database.isIdle && database.store.retainedImages === 0, 'the versions are released');
});

test('changes() rejects invalid options immediately', async t => {
  const { db } = await start(t);
  for (const [options, message] of [
    [['t'], /must be an options object/],
    [{ table: 't' }, /unknown option "table"/],
    [{ tables: 't' }, /"tables" must list/],
    [{ tables: [] }, /"tables" must list/],
    [{ after: 17 }, /"after" must be the position/],
    [{ after: '-5.c4.1.1' }, /"after" must be the position/],
    [{ initial: 1 }, /"initial" must be true or false/],
    [{ integers: 'big' }, /"integers" must be number or/],
  ] as const) {
    assert.throws(() => db.changes(options as ChangesOptions), { code: 'USAGE', message });
  }
});

test('a listener that stops reading gets merged events, then a reset, and does not delay other listeners', async t => {
  const budget = 2 ** 20;
  const { node, db } = await start(t, { engine: { changeHistoryBytes: budget } });
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, body)');
  const write = (id: number, n: number): Promise<unknown> =>
    db.exec("REPLACE INTO t VALUES (?, printf('%d%.200000c', ?, 'x'))", [id, n]);
  const [stalled, reading] = [db.changes({ initial: true }), db.changes({ initial: true })];
  const [slowCopy, copy] = [new FeedCopy(), new FeedCopy()];
  slowCopy.apply(await next(stalled));
  copy.apply(await next(reading));
  /** Writes more than the buffers of a socket hold. */
  const flood = async (rows: number): Promise<void> => {
    for (let n = 0; n < 80; n++) {
      await write(n % rows, n);
      await within(copy.readTo(reading, await db.token()), 'the other listener');
    }
  };
  await flood(1);
  await within(slowCopy.readTo(stalled, await db.token()), 'merged events');
  await slowCopy.assertEqual(db, ['t']);
  assert.deepEqual([slowCopy.counts.merged, slowCopy.counts.resets], [1, 1]);

  await flood(20);
  const { store } = node.database('app');
  await until(() => store.retainedImages * 4096 <= budget, 'the old version is released');
  await within(slowCopy.readTo(stalled, await db.token()), 'the reset');
  await slowCopy.assertEqual(db, ['t']);
  assert.deepEqual([slowCopy.counts.resets, copy.counts.resets, copy.counts.merged], [2, 1, 0]);
});

test('listeners that read large initial rows at different speeds each receive every row', async t => {
  const { db } = await start(t);
  await db.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY, body);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 250) INSERT INTO t SELECT i, printf('%.70000c', 'x') FROM n`);
  const token = await db.token();
  const feeds = [db.changes({ initial: true }), db.changes({ initial: true })];
  const firsts = await Promise.all(feeds.map(next));
  for (const [i, feed] of feeds.entries()) {
    const copy = new FeedCopy();
    copy.apply(firsts[i]!);
    await within(copy.readTo(feed, token), 'the rows');
    assert.deepEqual([copy.counts.changes, copy.counts.resets], [250, 1]);
  }
});

test('a change feed resumes on a database that was unloaded for inactivity', async t => {
  const { node, db } = await start(t, { snapshotThreshold: 1, engine: { flushBytes: 4096 } });
  await db.exec('CREATE TABLE t (x); INSERT INTO t VALUES (1)');
  const after = await db.token();
  await db.close();
  const other = await connect({ servers: [node.address], database: 'other' });
  await other.exec('CREATE TABLE t (x)');
  await until(async () => {
    // The write comes second, because it starts a snapshot, which keeps every database loaded until it ends.
    node.host.clock.leap(11_000);
    await other.exec('INSERT INTO t VALUES (1)');
    return !node.engine.databases.has('app');
  }, 'the database is dormant');
  await other.close();
  await using woken = await connect({ servers: [node.address], database: 'app' });
  const feed = woken.changes({ after });
  assert.equal((await next(feed)).reset, false);
  await woken.exec('UPDATE t SET x = 2');
  assert.deepEqual(brief(await next(feed)), ['update t 1']);
});

test('a change feed resends all rows if a table is rebuilt with the same records but a different primary key', async t => {
  const { db } = await start(t);
  await db.exec("CREATE TABLE t (k TEXT, v); INSERT INTO t VALUES ('a', 1), ('b', 2)");
  const feed = await started(db);
  await db.exec(`BEGIN; CREATE TABLE copy (k TEXT PRIMARY KEY, v); INSERT INTO copy SELECT * FROM t;
    DROP TABLE t; ALTER TABLE copy RENAME TO t; COMMIT`);
  assert.deepEqual(brief(await next(feed)), ['delete t 1', 'delete t 2', 'insert t a', 'insert t b']);
  await db.exec('ALTER TABLE t RENAME k TO name');
  assert.deepEqual(brief(await next(feed)), []);
});

test('a change feed resets if the log has discarded the entry at its position, and resumes from a valid position', async t => {
  const { node, db } = await start(t, { snapshotThreshold: 4, snapshotTrailing: 4 });
  await db.exec('CREATE TABLE t (x)');
  const { position } = await next(db.changes());
  await using other = await connect({ servers: [node.address], database: 'other' });
  await other.exec('CREATE TABLE t (x)');
  await until(async () => {
    await other.exec('INSERT INTO t VALUES (1)');
    return !(await next(db.changes({ initial: true }))).position.includes('_');
  }, 'the log has dropped the entry');
  assert.equal((await next(db.changes({ after: position }))).reset, false);
  assert.equal((await next(db.changes({ after: position.replace(/_\d+$/, '_77') }))).reset, true);
  const token = await db.token();
  for (const [term, reset] of [
    ['$&', false],
    ['_77', true],
    ['', false],
  ] as const) {
    assert.equal(
      (await next(db.changes({ after: token.replace(/_\d+$/, term) }))).reset,
      reset,
      `a token with the term ${term}`,
    );
  }
});

test('a change feed reports signed default values of added columns as a query does', async t => {
  const { db } = await start(t);
  await db.exec('CREATE TABLE t (x); INSERT INTO t VALUES (1)');
  for (const [i, value] of ['-(1.0)', '-((1.50))', '-+1.0', '-(+(1e2))', '-(-1.0)', '+(-1.0)'].entries())
    await db.exec(`ALTER TABLE t ADD COLUMN c${i} TEXT DEFAULT (${value})`);
  const { changes } = await next(db.changes({ initial: true }));
  assert.deepEqual([changes[0]!.after], await db.query('SELECT * FROM t'));
});

test('a listener that stops reading does not keep a deleted database in memory', async t => {
  const cluster = await TestCluster.start(t, 1, { engine: { changeHistoryBytes: 100 * 4096 } });
  const [{ node }, db] = [await cluster.leader(), await cluster.client('app')];
  await db.exec('CREATE TABLE t (x)');
  await db.exec(`WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 200)
    INSERT INTO t SELECT zeroblob(100000) FROM s`);
  await next(db.changes());
  await db.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  await until(() => node.metrics().pageBytes < 5_000_000, 'the pages are released');
});
