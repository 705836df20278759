/** `notify` and `listen` on real nodes. The simulation of kind `live` adds faults. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import type { Client, Subscription } from '../../../src/client/index.ts';
import { UndoScene } from '../../support/archive/undo.ts';
import { run } from '../../support/child.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { MAIN } from '../../support/paths.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

const GAP = Symbol('gap');

async function take(subscription: Subscription, count: number): Promise<unknown[]> {
  const messages: unknown[] = [];
  while (messages.length < count) {
    const { value } = await within(subscription.next(), `message ${messages.length + 1}`);
    messages.push(value!.missed ? GAP : value!.message);
  }
  return messages;
}

async function listening(db: Client, channel: string): Promise<Subscription> {
  const subscription = db.listen(channel);
  await subscription.ready;
  return subscription;
}

const start = async (t: TestContext): Promise<Client> => (await TestCluster.start(t, 1)).client('app');

const ageMessages = (db: Client): Promise<unknown> => db.exec('UPDATE dqlite_message SET at = at - 301000');

test('a notification is delivered if and only if its transaction commits', async t => {
  const db = await start(t);
  const [news, other] = [await listening(db, 'news'), await listening(db, 'other')];
  const rolledBack = async (tx: Pick<Client, 'notify'>): Promise<never> => {
    await tx.notify('news', 'rolled back');
    throw new Error('no');
  };
  await assert.rejects(db.transaction(rolledBack), /no/);
  await db.transaction(async tx => {
    await Promise.all([tx.notify('news', 1), tx.notify('news', { two: [2] })]);
    await tx.transaction(rolledBack).catch(() => {});
  });
  for (let i = 0; i < 2; i++) await db.once('key', tx => tx.notify('news', 'once'));
  await db.notify('other', 'elsewhere');
  await db.notify('news');
  await db.notify('news', 'NUL \0 and a lone \ud800');
  assert.deepEqual(await take(news, 5), [1, { two: [2] }, 'once', null, 'NUL \0 and a lone \ud800']);
  assert.deepEqual(await take(other, 1), ['elsewhere']);
  const late = await listening(db, 'news');
  await db.notify('news', 'new');
  assert.deepEqual([await take(late, 1), await take(news, 1)], [['new'], ['new']]);
});

test('notify() causes no conflict in an optimistic transaction and does not change last_insert_rowid()', async t => {
  const db = await start(t);
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
  for (let i = 0; i < 2; i++) await db.notify('news', 'old');
  await ageMessages(db);
  const news = await listening(db, 'news');
  await db.transaction(
    async tx => {
      await tx.exec('INSERT INTO t VALUES (77)');
      await tx.notify('news', 'second');
      await db.notify('news', 'first');
      assert.deepEqual(await tx.sql`SELECT last_insert_rowid() AS id`, [{ id: 77 }]);
    },
    { mode: 'concurrent' },
  );
  assert.deepEqual(await take(news, 2), ['first', 'second']);
});

test('listen() replays notifications from a position and reports pruned notifications as a gap', async t => {
  const db = await start(t);
  const first = await listening(db, 'news');
  const before = first.position;
  for (const message of [1, 2, 3, 4]) await db.notify('news', message);
  const { value } = await first.next();
  await first.return();
  assert.equal(first.position, value!.position);
  assert.deepEqual(await take(db.listen('news', { after: before }), 4), [1, 2, 3, 4]);
  assert.deepEqual(await take(db.listen('news', { after: first.position }), 3), [2, 3, 4]);

  await db.exec('UPDATE dqlite_message SET at = at - 301000 WHERE id < 4');
  await db.notify('news', 5);
  assert.deepEqual(await take(db.listen('news', { after: first.position }), 3), [GAP, 4, 5]);
  assert.deepEqual(await take(db.listen('quiet', { after: before }), 1), [GAP]);
});

test('the position of a quiet channel advances past the messages of other channels', async t => {
  const db = await start(t);
  await db.notify('busy', 'creates the table');
  const [busy, waiting, idle] = [
    await listening(db, 'busy'),
    await listening(db, 'quiet'),
    await listening(db, 'quiet'),
  ];
  const next = take(waiting, 1);
  for (const message of [1, 2]) await db.notify('busy', message);
  await take(busy, 2);
  const { position } = busy;
  assert.deepEqual([waiting.position, idle.position], [position, position]);
  await db.exec('UPDATE dqlite_message SET at = at - 301000 WHERE id < 3');
  await db.notify('quiet', 'news');
  await db.notify('busy', 3);
  await take(busy, 1);
  assert.deepEqual(await next, ['news']);
  await idle.return();
  assert.equal(idle.position, position, 'it stops before a message that was not delivered');
  assert.deepEqual(await take(db.listen('quiet', { after: position }), 1), ['news']);
});

test('at most 100,000 notifications are retained', async t => {
  const db = await start(t);
  await db.notify('news', 1);
  await db.exec("INSERT INTO dqlite_message (id, channel, message) VALUES (2, 'news', '2'), (100000, 'news', '3')");
  await db.notify('news', 4);
  assert.deepEqual((await db.query('SELECT id FROM dqlite_message', [], { rows: 'array' })).flat(), [2, 1e5, 1e5 + 1]);
});

test('a listener that stops reading loses no notification and does not delay other listeners', async t => {
  const db = await start(t);
  const [slow, fast, idle] = [await listening(db, 'news'), await listening(db, 'news'), await listening(db, 'idle')];
  await db.notify('news', 'first');
  await take(slow, 1);
  await take(fast, 1);
  const idling = take(idle, 1);
  const messages = Array.from({ length: 24 }, (_, i) => `${i}`.padEnd(500_000));
  for (const message of messages) {
    await db.notify('news', message);
    assert.ok((await take(fast, 1))[0] === message);
  }
  assert.ok((await take(slow, messages.length)).every((message, i) => message === messages[i]));
  await db.notify('idle', 'at last');
  assert.deepEqual(await idling, ['at last']);
});

test('a listener reports a gap and continues when the notification table is emptied or dropped', async t => {
  const db = await start(t);
  const news = await listening(db, 'news');
  for (const sql of ['DELETE FROM dqlite_message', 'DROP TABLE dqlite_message']) {
    for (const message of [1, 2]) await db.notify('news', message);
    assert.deepEqual(await take(news, 2), [1, 2]);
    await db.exec(sql);
    assert.deepEqual(await take(news, 1), [GAP]);
  }
  await db.notify('news', 'restored');
  assert.deepEqual(await take(news, 1), ['restored']);
  assert.deepEqual(await take(db.listen('news', { after: '1.1' }), 1), [GAP], 'the id 1 is another message now');
});

test('a listener reports a gap when the notification table is emptied and its IDs are reused within a second', async t => {
  const db = await start(t);
  const news = await listening(db, 'news');
  await db.notify('news', 'old');
  await take(news, 1);
  for (let round = 1; round <= 5; round++) {
    const sentMs = Date.now();
    await until(() => Date.now() > sentMs + 1, 'the clock has advanced');
    await db.transaction(async tx => {
      await tx.exec('DELETE FROM dqlite_message');
      for (let i = 0; i <= round; i++) await tx.notify('news', i);
    });
    assert.deepEqual(await take(news, 1), [GAP]);
  }
});

test("an export keeps a database's notifications, and listeners report a gap if an older copy replaces the database", async t => {
  const cluster = await TestCluster.start(t, 1);
  const cwd = temporaryDirectory(t);
  const command = async (name: string, ...args: string[]): Promise<void> => {
    const { code, stderr } = await run(t, process.execPath, [MAIN, name, '-s', cluster.servers[0]!, ...args], { cwd });
    assert.equal(code, 0, stderr);
  };
  const db = await cluster.client('app');
  const news = await listening(db, 'news');
  const after = news.position;
  await db.notify('news', 1);
  await command('export', 'app', 'copy.db');
  await db.notify('news', 2);
  assert.deepEqual(await take(news, 2), [1, 2]);
  await command('import', '--replace', 'app', 'copy.db');
  assert.deepEqual(await take(news, 1), [GAP]);
  await db.notify('news', 3);
  assert.deepEqual([await take(news, 1), await take(db.listen('news', { after }), 2)], [[3], [1, 3]]);
});

test('listeners report a gap after an undo of the whole database', async t => {
  const cluster = await TestCluster.start(t, 1, { engine: { sqlite: { maxTransactionBytes: 2 ** 20 } } });
  // With the ballast, the database is too large to be replaced as a file, and is restored by SQL.
  for (const ballast of ['', 'INSERT INTO t VALUES (zeroblob(600000));'.repeat(2)]) {
    const scene = await UndoScene.play(cluster, `CREATE TABLE t (a); ${ballast}`);
    const news = await listening(scene.db, 'news');
    await scene.db.notify('news', 1);
    assert.deepEqual(await take(news, 1), [1]);
    await scene.undo();
    assert.deepEqual(await take(news, 1), [GAP]);
    await scene.db.notify('news', 2);
    assert.deepEqual(await take(news, 1), [2]);
    await scene.close();
  }
});

test('listen rejects invalid arguments, and stops when its signal aborts, its loop exits or its client closes', async t => {
  const db = await start(t);
  for (const channel of ['', 'x'.repeat(256), '\ud800', 7 as unknown as string]) {
    assert.throws(() => db.listen(channel), { code: 'USAGE' });
    await assert.rejects(db.notify(channel, 1), { code: 'USAGE', committed: false });
  }
  for (const message of [1n, () => {}, 'é'.repeat(2 ** 21)]) {
    await assert.rejects(db.notify('news', message), { code: 'USAGE', committed: false });
  }
  const token = await db.token();
  assert.throws(() => db.listen('news', { after: token }), /not the position of a notification/);
  await assert.rejects(db.listen('news', { signal: AbortSignal.abort() }).ready, { code: 'ABORTED' });

  const controller = new AbortController();
  const all = [db.listen('a', { signal: controller.signal }), db.listen('a'), db.listen('a')] as const;
  await Promise.all(all.map(({ ready }) => ready));
  const waiting = all.map(subscription => subscription.next());
  await db.token();
  controller.abort();
  await assert.rejects(waiting[0]!, { code: 'ABORTED' });
  await all[1].return();
  assert.equal((await waiting[1]!).done, true);
  await db.close();
  assert.equal((await waiting[2]!).done, true);
  assert.throws(() => db.listen('a'), { code: 'CLOSED' });
});

test('after a notification arrives, a local read on a follower sees the writes of its transaction', async t => {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (n); INSERT INTO t VALUES (0)');
  const local = await (await cluster.follower()).node.connect('app', { reads: 'local' });
  const news = await listening(local, 'news');
  for (let n = 1; n <= 30; n++) {
    const written = db.once(`${n}`, async tx => {
      await tx.notify('news', n);
      await tx.sql`UPDATE t SET n = ${n}`;
    });
    assert.deepEqual([await take(news, 1), await local.sql`SELECT n FROM t`], [[n], [{ n }]]);
    await written;
  }
});

test('publishing one notification prunes many expired ones, and large notifications are limited by total size', async t => {
  const db = await start(t);
  const add = (count: number, message: string): Promise<unknown> =>
    db.exec(`WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < ${count})
      INSERT INTO dqlite_message (id, channel, message) SELECT (SELECT max(id) FROM dqlite_message) + i, 'c', ${message} FROM s`);
  const value = async (sql: string): Promise<number> =>
    (await db.query<{ n: number }>(`SELECT ${sql} AS n FROM dqlite_message`))[0]!.n;
  await db.notify('c', 0);
  await add(1500, '1');
  await db.exec('UPDATE dqlite_message SET at = at - 301000');
  for (const message of [1, 2]) await db.notify('c', message);
  assert.equal(await value('count(*)'), 2);
  for (let i = 0; i < 17; i++) await db.notify('c', 'x'.repeat(4_000_000));
  assert.equal(await value('sum(length(message))'), 13 * 4_000_002);
});

test('listen() ignores options that belong to other methods, and rejects unknown options', async t => {
  const db = await start(t);
  await using news = db.listen('news', { mode: 'lazy', retries: 3 } as object);
  await news.ready;
  for (const options of [{ afer: '1.1' }, '1.1'])
    assert.throws(() => db.listen('news', options as object), { code: 'USAGE', message: /unknown option/ });
});

test('a listener keeps working while the connection pool is busy for longer than acquireTimeoutMs', async t => {
  const cluster = await TestCluster.start(t, 1);
  const sender = await cluster.client('app');
  await sender.notify('other', 0);
  const db = await cluster.client('app', { maxConnections: 1, acquireTimeoutMs: 1000 });
  const news = await listening(db, 'news');
  const connection = await db.reserve();
  const taken = take(news, 1);
  // New messages come from the change feed. Only a gap makes the listener query the table.
  await sender.exec('DELETE FROM dqlite_message');
  await sender.notify('news', 1);
  // The listener begins to wait at about the same time as the first query, so it times out before the second.
  for (let i = 0; i < 2; i++) await assert.rejects(db.query('SELECT 1'), { code: 'TIMEOUT' });
  await connection.release();
  assert.deepEqual(await taken, [GAP]);
});
