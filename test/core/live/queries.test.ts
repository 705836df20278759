/** `live()` through the client, on real nodes. */

import assert from 'node:assert/strict';
import { cpSync } from 'node:fs';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { createSecret, issueClientFile, parseSecretFile } from '../../../src/base/host/index.ts';
import { Node } from '../../../src/node/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { within } from '../../support/wait.ts';

async function next<T>(results: AsyncIterator<T, void>): Promise<T> {
  const { done, value } = await within(results.next(), 'the next result');
  assert.ok(done !== true);
  return value;
}

test('a live query delivers rows, changes and errors, and stops when its signal aborts, its loop exits or its client closes', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, owner TEXT, done BOOLEAN); CREATE TABLE doomed (a)');
  const mine = db.sql`SELECT id, done FROM t WHERE owner = ${'ann'} ORDER BY id`.live();
  const count = db.query('SELECT count(*) FROM t', [], { rows: 'array', integers: 'bigint' }).live();
  const doomed = db.sql`SELECT * FROM doomed`.live();
  assert.deepEqual([await next(mine), await next(count), await next(doomed)], [[], [[0n]], []]);

  const changed = next(mine);
  await db.exec("INSERT INTO t VALUES (1, 'bob', 0)");
  await db.exec("INSERT INTO t VALUES (2, 'ann', 1)");
  assert.deepEqual(await changed, [{ id: 2, done: true }]);
  assert.deepEqual(await next(count), [[2n]], 'a slow loop skips to the latest rows');

  await db.exec('DROP TABLE doomed');
  await assert.rejects(doomed.next(), {
    code: 'SQLITE',
    message: /no such table: doomed/,
    sql: 'SELECT * FROM doomed',
  });
  await assert.rejects(db.sql`DELETE FROM t`.live().next(), { code: 'USAGE' });
  await assert.rejects(db.query('SELECT ?').live().next(), { code: 'USAGE' });
  await assert.rejects(db.sql`SELECT ${'x'.repeat(300_000)}`.live().next(), { code: 'USAGE' });
  await assert.rejects(db.sql`SELECT "nope" FROM t`.live().next(), /no such column/);
  await assert.rejects(db.sql`SELECT ${2n ** 60n}`.live().next(), RangeError);
  await assert.rejects(
    db.transaction(async tx => tx.sql`SELECT 1`.live()),
    { code: 'USAGE' },
  );
  await assert.rejects(db.sql`SELECT 1`.live({ signal: AbortSignal.abort() }).next(), { code: 'ABORTED' });

  const controller = new AbortController();
  const aborted = db.sql`SELECT 1`.live({ signal: controller.signal });
  await next(aborted);
  const waiting = [aborted.next(), count.next(), mine.next()] as const;
  controller.abort();
  await assert.rejects(waiting[0], { code: 'ABORTED' });
  await count.return();
  assert.equal((await waiting[1]).done, true);
  await db.close();
  assert.equal((await waiting[2]).done, true);
  await assert.rejects(db.sql`SELECT 1`.live().next(), { code: 'CLOSED' });
});

test('many live queries with large results run on runner threads and share one connection', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('app');
  await db.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY, text);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) INSERT INTO t SELECT i, printf('%.1000c', 'x') FROM n`);
  const all = Array.from({ length: 12 }, () => db.sql<{ text: string }>`SELECT * FROM t`.live());
  for (const rows of await Promise.all(all.map(next))) assert.equal(rows.length, 2000);
  const changed = Promise.all(all.map(next));
  await db.exec("UPDATE t SET text = 'y' WHERE id = 2000");
  for (const rows of await changed) assert.equal(rows.at(-1)!.text, 'y');
});

test('a live query fails over when its node is partitioned, and continues on an embedded node when the leader stops', async t => {
  const cluster = await TestCluster.start(t, 3, SHORT_ELECTIONS);
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (n); INSERT INTO t VALUES (0)');
  const follower = await cluster.follower();
  const embedded = await follower.node.connect('app', { acquireTimeoutMs: 60_000 });
  const results = embedded.sql`SELECT n FROM t`.live();
  assert.deepEqual(await next(results), [{ n: 0 }]);

  const leader = await cluster.leader();
  await leader.stop();
  await db.once('first', tx => tx.exec('UPDATE t SET n = 1').then(() => {}));
  assert.deepEqual(await next(results), [{ n: 1 }]);

  await leader.start();
  const cutOff = await cluster.follower();
  const remote = await cluster.client('app', { servers: [cutOff.address] });
  const moving = remote.sql`SELECT n FROM t`.live();
  assert.deepEqual(await next(moving), [{ n: 1 }]);
  cluster.isolate(cutOff);
  await db.once('second', tx => tx.exec('UPDATE t SET n = 2').then(() => {}));
  assert.deepEqual(await next(moving), [{ n: 2 }]);
});

test('live queries and notifications need permissions, and end when those are revoked', async t => {
  const secret = createSecret();
  const cluster = await TestCluster.start(t, 1, { secret });
  const { admin } = cluster;
  const owner = await cluster.client('app');
  await owner.exec('CREATE TABLE t (a)');
  const [ann, bob] = ['ann', 'bob'].map(name => issueClientFile(parseSecretFile(secret, 'the test'), name));
  await admin.grant({ client: ann!.client, right: 'read', database: 'app' });
  await admin.grant({ client: bob!.client, right: 'write', database: 'app' });
  await admin.enforcePermissions(true);
  const reader = await cluster.client('app', { secret: ann!.text });
  const writer = await cluster.client('app', { secret: bob!.text });
  const results = reader.sql`SELECT a FROM t`.live();
  const messages = reader.listen('news');
  await Promise.all([next(results), messages.ready]);

  await assert.rejects(writer.notify('news', 0), /dqlite_message does not exist yet/);
  await owner.notify('news', 1);
  await writer.notify('news', 2);
  await assert.rejects(reader.notify('news', 3), { sqliteName: 'SQLITE_PERM' });
  assert.deepEqual([(await next(messages)).message, (await next(messages)).message], [1, 2]);

  const ended = [results.next(), messages.next()].map(result => assert.rejects(result, { sqliteName: 'SQLITE_PERM' }));
  await admin.revoke({ client: ann!.client, database: 'app' });
  await owner.exec('INSERT INTO t VALUES (1)');
  await owner.notify('news', 4);
  await within(Promise.all(ended), 'both loops end');
  await assert.rejects(reader.sql`SELECT a FROM t`.live().next(), { sqliteName: 'SQLITE_PERM' });
});

test('a live query continues after the cluster has lost log entries that the client has seen', async t => {
  const [directory, copy] = [temporaryDirectory(t), temporaryDirectory(t)];
  const address = `127.0.0.1:${await freePort()}`;
  let node = await Node.start({ address, directory, thread: false });
  t.after(() => node.close());
  const restart = async (from: string): Promise<void> => {
    await node.close();
    if (from === directory) cpSync(directory, copy, { recursive: true });
    node = await Node.start({ address, directory: from, thread: false });
  };
  await using db = await connect({ servers: [address], database: 'app', acquireTimeoutMs: 60_000 });
  await db.exec('CREATE TABLE t (a)');
  await restart(directory);
  await db.sql`SELECT 1`;
  for (let i = 0; i < 10; i++) await db.exec('INSERT INTO t VALUES (1)');
  const running = db.sql`SELECT count(*) AS n FROM t`.live();
  assert.deepEqual(await next(running), [{ n: 10 }]);
  await restart(copy);
  assert.deepEqual(await next(running), [{ n: 0 }]);
  assert.deepEqual(await next(db.sql`SELECT a FROM t`.live()), []);
  await node.close();
});

test('a live query tracks a full-text table whose name has non-ASCII capitals', async t => {
  const db = await (await TestCluster.start(t, 1)).client('app');
  await db.exec('CREATE VIRTUAL TABLE Übersicht USING fts5(text); CREATE VIRTUAL TABLE übersicht USING fts5(text)');
  for (const [table, spelling] of [
    ['Übersicht', 'ÜBERSICHT'],
    ['übersicht', '"üBERSICHT"'],
  ]) {
    const hits = db.query(`SELECT text FROM ${spelling} WHERE text MATCH 'tea'`).live();
    assert.deepEqual(await next(hits), []);
    await db.exec(`INSERT INTO ${table} VALUES ('green tea')`);
    assert.deepEqual(await next(hits), [{ text: 'green tea' }]);
    await hits.return();
  }
});
