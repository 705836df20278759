/** Clients do not follow a leader into another cluster, where they would read different data and lose their writes. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Kysely } from 'kysely';
import { Client, connect, connectMany } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { Node } from '../../src/node/index.ts';
import { rejects } from '../support/client/suite.ts';
import type { FakeServer } from '../support/client/fake-server.ts';
import { freePort } from '../support/ports.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { within } from '../support/wait.ts';

const MINE = 'a'.repeat(32);
const OTHER = 'b'.repeat(32);
/** Time for a client to detect that its connections are closed. */
const NOTICED_MS = 10;

test('the client rejects a node of another cluster at a known address', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const found = (): Promise<Node> => Node.start({ id: 1n, address, directory: temporaryDirectory(t) });
  const first = await found();
  const db = await connect({ servers: [address], database: 'x', acquireTimeoutMs: 500 });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (a)');
  await first.close();
  const second = await found();
  t.after(() => second.close());
  const error = await rejects(db.exec('CREATE TABLE t (a)'), { code: 'NO_LEADER', committed: false });
  assert.match(error.message, new RegExp(`${address}: .*belongs to cluster ${second.clusterId}`));
  assert.match(error.hint!, /restart the client/);
  const other = await connect({ servers: [address], database: 'x' });
  assert.deepEqual(await other.query('SELECT * FROM sqlite_schema'), []);
  await other.close();
});

test('every kind of call reports a replaced cluster without waiting for a leader', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const first = await Node.start({ address, directory: temporaryDirectory(t), thread: false });
  const options = { servers: [address], acquireTimeoutMs: 600_000 };
  const [db, many] = [await connect({ ...options, database: 'x' }), await connectMany(options)];
  t.after(() => Promise.all([db.close({ timeoutMs: 0 }), many.close({ timeoutMs: 0 })]));
  await many.get('x').exec('CREATE TABLE t (a)');
  const feed = db.changes({ initial: true });
  await feed.next();
  await first.close();
  const second = await Node.start({ address, directory: temporaryDirectory(t), thread: false });
  t.after(() => second.close());
  const migrations = temporaryDirectory(t);
  writeFileSync(path.join(migrations, '001-first.sql'), 'CREATE TABLE u (a);');
  const kysely = new Kysely<{ t: { a: number } }>({ dialect: new DqliteDialect(db) });
  const calls: Record<string, () => Promise<unknown>> = {
    query: () => db.query('SELECT 1'),
    write: () => db.exec('INSERT INTO t VALUES (1)'),
    transaction: () => db.transaction(tx => tx.exec('DELETE FROM t'), { retries: 1_000_000 }),
    'lazy transaction': () => db.transaction(tx => tx.exec('DELETE FROM t'), { mode: 'lazy' }),
    once: () => db.once('key', async () => 1),
    lock: () => db.lock('name', async () => 1),
    'running feed': () => feed.next(),
    'live query': () => db.sql`SELECT * FROM t`.live().next(),
    listen: () => db.listen('channel').ready,
    migration: () => db.migrate(migrations),
    Kysely: () => kysely.deleteFrom('t').execute(),
    'Kysely transaction': () => kysely.transaction().execute(tx => tx.deleteFrom('t').execute()),
    'Drizzle, which wraps errors': () =>
      drizzle(db)
        .run('DELETE FROM t')
        .catch((error: Error) => Promise.reject(error.cause)),
    administration: () => db.cluster.servers(),
    'one of many databases': () => many.get('x').query('SELECT 1'),
    'changed databases': () => many.changes({ match: '*' }).next(),
  };
  const expected = { code: 'NO_LEADER', clusterChanged: true, message: /restored or replaced.* must restart/ };
  for (const [name, call] of Object.entries(calls)) await assert.rejects(within(call(), name), expected, name);
});

for (const [situation, ids, clusterChanged] of [
  ['one stray server while the cluster is down', [OTHER, undefined, undefined], undefined],
  ['two stray servers of different clusters', [OTHER, 'c'.repeat(32), undefined], undefined],
  ['another cluster while a member still responds', [OTHER, OTHER, MINE], undefined],
  ['another cluster at most addresses', [OTHER, OTHER, undefined], true],
] as const) {
  test(`clusterChanged is ${clusterChanged} for ${situation}`, async () => {
    const servers = await SimulatedServers.start(3);
    for (const server of servers.list) server.clusterId = MINE;
    const db = await servers.run(servers.connect());
    servers.elect('');
    for (const [i, server] of servers.list.entries()) {
      server.clusterId = ids[i];
      server.hangUp();
      if (ids[i] === undefined) await servers.run(server.stop());
    }
    await servers.scheduler.runFor(NOTICED_MS);
    const error = await rejects(servers.run(db.exec('INSERT 1')), { code: 'NO_LEADER' });
    assert.equal(error.clusterChanged, clusterChanged);
    await servers.run(db.close());
  });
}

test('a stray server behind a name with two addresses does not count as a replaced cluster', async () => {
  const servers = await SimulatedServers.start(3);
  const [name, stray, member] = servers.list as [FakeServer, FakeServer, FakeServer];
  for (const server of servers.list) server.clusterId = MINE;
  const serversAt = (address: string) => (address === name.address ? Promise.resolve(servers.addresses) : undefined);
  const db = await servers.run(
    Client.connect({ servers: [name.address], database: 'x' }, Object.assign(servers.clientHost, { serversAt })),
  );
  name.clusterId = stray.clusterId = OTHER;
  for (const server of servers.list) server.hangUp();
  await servers.run(member.stop());
  await servers.scheduler.runFor(NOTICED_MS);
  const error = await rejects(servers.run(db.exec('INSERT 1')), { code: 'NO_LEADER' });
  assert.equal(error.clusterChanged, undefined);
  await servers.run(db.close());
});

test('the client does not follow a member address that now belongs to another cluster', async () => {
  const servers = await SimulatedServers.start(3);
  const [a, b, c] = servers.list as [FakeServer, FakeServer, FakeServer];
  for (const server of servers.list) server.clusterId = MINE;
  const db = await servers.run(servers.connect());
  await servers.run(a.stop());
  await servers.scheduler.runFor(NOTICED_MS);
  // The second server now follows a leader of another cluster, the third one is elected a little later.
  b.clusterId = OTHER;
  b.leader = b.address;
  c.leader = '';
  servers.scheduler.schedule(300, () => (c.leader = c.address));
  await servers.run(db.exec('INSERT 1'));
  assert.deepEqual(b.statements(), []);
  assert.deepEqual(c.statements(), ['INSERT 1']);
  await servers.run(db.close());
});

test('the client accepts a cluster that gains an identity later, and members that report none', async () => {
  const servers = await SimulatedServers.start(2);
  const [a, b] = servers.list as [FakeServer, FakeServer];
  const db = await servers.run(servers.connect({ checkIntervalMs: 20 }));
  a.clusterId = MINE;
  for (const leader of [b, a]) {
    for (const server of servers.list) server.hangUp();
    servers.elect(leader.address);
    await servers.scheduler.runFor(NOTICED_MS);
    await servers.run(db.exec('INSERT 1'));
    assert.equal(db.server, leader.address);
  }
  await servers.run(db.close());
});
