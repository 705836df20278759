/** One client for many databases, and `create: false`, against a real node. */

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { connect, connectMany, DatabasesError, type ConnectManyOptions } from '../../src/client/index.ts';
import type { DatabaseChanges, Databases, DqliteError } from '../../src/client/index.ts';
import { createSecret, issueClientFile, parseSecretFile } from '../../src/base/host/index.ts';
import { FakeServer } from '../support/client/fake-server.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { TestNode } from '../support/cluster/node.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until, within } from '../support/wait.ts';

const MISSING = { code: 'SQLITE', sqliteName: 'SQLITE_CANTOPEN', message: /^the database ".*" does not exist$/ };
const DELETE = 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT';
const MATCH = { match: 'tenant-*' };

const namesOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `tenant-${i}`);

const createAll = (tenants: Databases, names: readonly string[]): Promise<unknown> =>
  Promise.all(names.map(name => tenants.get(name, { create: true }).exec('CREATE TABLE t (v)')));

async function start(t: TestContext, count: number, options?: Partial<ConnectManyOptions>) {
  const node = await TestNode.start({ engine: { changeHistoryMs: 0 } });
  const sockets: net.Socket[] = [];
  const dial = async (address: string): Promise<net.Socket> => {
    sockets.push(net.connect(Number(address.split(':')[1]), '127.0.0.1'));
    return sockets.at(-1)!;
  };
  const servers = [node.address];
  const tenants = await connectMany({ servers, dial, create: false, acquireTimeoutMs: 60_000, ...options });
  t.after(async () => {
    await tenants.close();
    await until(() => sockets.every(socket => socket.destroyed), 'the sockets are closed');
    await node.close();
  });
  await createAll(tenants, namesOf(count));
  return { node, servers, tenants, openSockets: () => sockets.filter(socket => !socket.destroyed).length };
}

async function nextOf(events: AsyncIterator<DatabaseChanges>): Promise<unknown> {
  const { changed, deleted, reset } = (await within(events.next(), 'an event')).value as DatabaseChanges;
  return { changed: changed.toSorted(), deleted, reset };
}

test('queries, locks, live queries and subscriptions of many databases share one socket', async t => {
  const { tenants, openSockets } = await start(t, 30, { maxTotalConnections: 5 });
  const names = namesOf(30);
  const queries = names.map(name => tenants.get(name).sql`SELECT v FROM t`.live());
  const feed = tenants.get('tenant-1').changes({ tables: ['t'] });
  await Promise.all([...queries, feed, tenants.changes(MATCH)].map(results => results.next()));
  await Promise.all(
    names.map(name => tenants.get(name).lock('one', () => tenants.get(name).exec('INSERT INTO t VALUES (?)', [name]))),
  );
  for (const [i, results] of queries.entries()) assert.deepEqual((await results.next()).value, [{ v: names[i] }]);
  for await (const { changes } of feed) if (changes.length > 0) break;
  assert.equal(openSockets(), 1);
});

test('clients of different databases share the maxTotalConnections limit', async t => {
  const { node, tenants } = await start(t, 10, { maxTotalConnections: 2 });
  let [isOver, running, most] = [false, 0, 0];
  const read = (name: string): Promise<void> =>
    tenants.get(name).transaction(
      async tx => {
        most = Math.max(most, ++running);
        await tx.sql`SELECT 1`;
        running--;
      },
      { mode: 'deferred' },
    );
  const busy = ['tenant-0', 'tenant-0', 'tenant-1', 'tenant-1'].map(async name => {
    do await read(name);
    while (!isOver);
  });
  await Promise.all(namesOf(10).map(read));
  isOver = true;
  await Promise.all(busy);
  assert.ok(most <= 2, `${most} transactions`);
  // Failed attempts to open a database must not use up the limit.
  for (let i = 0; i < 5; i++) await assert.rejects(read('tenant-x'), MISSING);
  await Promise.all([tenants.get('tenant-2').reserve(), tenants.get('tenant-3').reserve()]).then(async reserved => {
    await node.connectionCount(2);
    await assert.rejects(tenants.get('tenant-4').exec('DELETE FROM t', [], { timeoutMs: 20 }), { code: 'TIMEOUT' });
    for (const connection of reserved) await connection.release();
  });
  await read('tenant-4');
});

test('the per-database client is shared between callers, stays usable after close(), and is garbage-collected when idle', async t => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const { tenants } = await start(t, 2, { maxTotalConnections: 1, checkIntervalMs: 10, connectTimeoutMs: 60_000 });
  assert.equal(tenants.get('tenant-0'), tenants.get('tenant-0'));
  await tenants.get('tenant-0').close();
  await tenants.get('tenant-0').sql`SELECT 1`;
  let isCollected = false;
  const registry = new FinalizationRegistry(() => (isCollected = true));
  registry.register(tenants.get('tenant-0'), undefined);
  await tenants.get('tenant-1').sql`SELECT 1`;
  await until(() => (collect(), isCollected), 'the idle client is collected');
  registry.unregister({});
  assert.equal(tenants.get('tenant-1').pool.idle, 1);
});

test('a burst of calls to a missing database does not make one attempt for each call', async t => {
  const { tenants } = await start(t, 0, { maxConnections: 4 });
  let attempts = 0;
  const count = () => void attempts++;
  subscribe('dqlite-node:client:connect', count);
  t.after(() => unsubscribe('dqlite-node:client:connect', count));
  await Promise.all(namesOf(100).map(() => assert.rejects(tenants.get('missing').exec('DELETE FROM t'), MISSING)));
  assert.ok(attempts >= 1 && attempts <= 8, `${attempts} attempts`);
});

test('create: false rejects a missing database, and one that is deleted while a write waits', async t => {
  const { node, servers, tenants } = await start(t, 2);
  await assert.rejects(connect({ servers, database: 'tenant_0', create: false }), MISSING);
  await assert.rejects(tenants.get('tenant_0').exec('CREATE TABLE t (v)'), { ...MISSING, committed: false });
  await using deleting = await tenants.get('tenant-0').reserve();
  await deleting.exec('BEGIN IMMEDIATE; PRAGMA delete_database');
  const waiting = assert.rejects(tenants.get('tenant-0').exec('CREATE TABLE u (v)'), MISSING);
  await node.queued('tenant-0', 1);
  await deleting.exec('COMMIT');
  await waiting;
  await assert.rejects(deleting.exec('CREATE TABLE u (v)'));
  await tenants.get('tenant-1').exec(DELETE);
  await assert.rejects(tenants.get('tenant-1').exec('CREATE TABLE u (v)'), MISSING);
  assert.deepEqual(await tenants.list(), []);
  await createAll(tenants, ['tenant-1']);
  assert.deepEqual(await tenants.get('tenant-1').sql`SELECT * FROM t`, []);
});

test('create: false ends the live queries of a deleted database with SQLITE_CANTOPEN', async t => {
  const { servers, tenants } = await start(t, 1);
  await using creating = await connect({ servers, database: 'tenant-0' });
  const db = tenants.get('tenant-0');
  const rows = db.sql`SELECT * FROM t`.live();
  const tables = db.sql`SELECT name FROM sqlite_schema`.live();
  const rowsWithCreate = creating.sql`SELECT * FROM t`.live();
  for (const results of [rows, tables, rowsWithCreate]) await within(results.next(), 'the first result');
  await db.exec(DELETE);
  await assert.rejects(within(rows.next(), 'the error'), MISSING);
  await assert.rejects(within(tables.next(), 'the error'), MISSING);
  await assert.rejects(within(rowsWithCreate.next(), 'the error'), /no such table/);
});

test('create: false fails on a server that cannot check whether the database exists', async t => {
  const server = await FakeServer.start();
  t.after(() => server.stop());
  await assert.rejects(connect({ servers: [server.address], database: 'a', create: false }), { code: 'UNSUPPORTED' });
});

test('a subscription reports changed, new and deleted databases, and resumes at a position', async t => {
  const { tenants } = await start(t, 2);
  const events = tenants.changes(MATCH);
  assert.deepEqual(await nextOf(events), { changed: namesOf(2), deleted: [], reset: true });
  const after = await tenants.get('tenant-0').token();
  await createAll(tenants, ['other', 'tenant-é']);
  assert.deepEqual(await nextOf(events), { changed: ['tenant-é'], deleted: [], reset: false });
  await tenants.get('tenant-1').exec(DELETE);
  assert.deepEqual(await nextOf(events), { changed: [], deleted: ['tenant-1'], reset: false });
  const resumed = await nextOf(tenants.changes({ ...MATCH, after }));
  assert.deepEqual(resumed, { changed: ['tenant-é'], deleted: ['tenant-1'], reset: false });
  const pending = events.next();
  await tenants.close();
  assert.equal((await pending).done, true);
  assert.throws(() => tenants.get('tenant-0'), { code: 'CLOSED' });
});

test('a subscription reports only readable databases, and resets when its permissions change', async t => {
  const secret = createSecret();
  const { servers } = await TestCluster.start(t, 1, { secret });
  const { text, client } = issueClientFile(parseSecretFile(secret, 'the test'), 'worker');
  await using admin = await connectMany({ servers, secret });
  await using worker = await connectMany({ servers, secret: text, create: false });
  await createAll(admin, namesOf(2));
  await admin.cluster.grant({ client, database: 'tenant-0', right: 'read' });
  await admin.cluster.enforcePermissions(true);
  const events = worker.changes({ match: '*' });
  assert.deepEqual(await nextOf(events), { changed: ['tenant-0'], deleted: [], reset: true });
  await admin.cluster.grant({ client: 'shared', database: 'tenant-1', right: 'read' });
  for (const name of ['tenant-1', 'tenant-0']) await admin.get(name).exec('INSERT INTO t VALUES (1)');
  assert.deepEqual(await nextOf(events), { changed: ['tenant-0'], deleted: [], reset: false });
  await assert.rejects(worker.get('tenant-9').exec('DELETE FROM t'), { sqliteName: 'SQLITE_PERM' });
  const after = await admin.get('tenant-0').token();
  await admin.cluster.grant({ client, database: 'tenant-1', right: 'read' });
  for (const one of [events, worker.changes({ match: '*', after })])
    assert.deepEqual(await nextOf(one), { changed: namesOf(2), deleted: [], reset: true });
});

test('migrate continues after failures, lists them, and resumes after an abort', async t => {
  const { tenants } = await start(t, 6);
  const folder = temporaryDirectory(t);
  writeFileSync(path.join(folder, '1-add.sql'), 'ALTER TABLE t ADD COLUMN w;');
  await createAll(tenants, ['other']);
  await tenants.get('tenant-3').exec('DROP TABLE t');
  const controller = new AbortController();
  const onProgress = ({ done }: { done: number }): void => void (done === 2 && controller.abort());
  await assert.rejects(tenants.migrate(folder, { ...MATCH, concurrency: 1, signal: controller.signal, onProgress }), {
    code: 'ABORTED',
    failed: [],
    remaining: namesOf(6).slice(2),
  });
  const error: unknown = await tenants.migrate(folder, MATCH).catch((caught: unknown) => caught);
  assert.ok(error instanceof DatabasesError);
  assert.match(error.message, /^1 of 6 databases failed; tenant-3: the migration 1-add.* failed: no such table: t/);
  assert.equal((error.failed[0]!.error as DqliteError) instanceof DatabasesError, false);
  await createAll(tenants, ['tenant-3']);
  const applied = await tenants.migrate(folder, MATCH);
  assert.deepEqual(
    [...applied.values()].map(({ length }) => length),
    [0, 0, 0, 1, 0, 0],
  );
  assert.equal((await tenants.get('other').query('PRAGMA table_info(t)')).length, 1);
});

test('each() skips a database that is deleted before its turn', async t => {
  const { tenants } = await start(t, 3);
  const results = await tenants.each({ ...MATCH, concurrency: 1 }, async (db, name) => {
    if (name === 'tenant-0') await tenants.get('tenant-1').exec(DELETE);
    await db.exec('CREATE TABLE u (v)');
  });
  assert.deepEqual([...results.keys()], ['tenant-0', 'tenant-2']);
});

test('the multi-database client rejects invalid options', async t => {
  const { servers, tenants } = await start(t, 0);
  for (const options of [{ database: 'a' }, { maxTotalConnections: 0 }, { create: 'no' }, { reads: 'local' }])
    await assert.rejects(connectMany({ servers, ...options } as ConnectManyOptions), { code: 'USAGE' });
  const single = await connectMany({ servers, maxConnections: 1 });
  await assert.rejects(single.get('a').exec('PRAGMA foreign_keys = OFF'), { code: 'USAGE' });
  await single.close();
  assert.throws(() => tenants.get(''), { code: 'USAGE' });
  for (const options of [undefined, { match: '' }, { ...MATCH, after: 'x' }, { ...MATCH, tables: ['t'] }])
    assert.throws(() => tenants.changes(options as typeof MATCH), { code: 'USAGE' });
  for (const options of [undefined, {}, { ...MATCH, concurrency: 0 }])
    await assert.rejects(
      tenants.each(options as typeof MATCH, async () => {}),
      { code: 'USAGE' },
    );
});
