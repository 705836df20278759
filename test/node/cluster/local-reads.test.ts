/** `node.connect(..., { reads: 'local' })`: reads from the local replica, and their reported staleness. */

import assert from 'node:assert/strict';
import diagnostics from 'node:diagnostics_channel';
import { test } from 'node:test';
import { DqliteError, type Client, type QueryEvent } from '../../../src/client/index.ts';
import { silentLogger } from '../../../src/base/host/types.ts';
import type { OwnClientOptions } from '../../../src/node/index.ts';
import { TestCluster, type Member } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import type { Scope } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;

async function open(member: Member, options: OwnClientOptions = {}): Promise<Client> {
  const db = await member.node.connect('app.db', { reads: 'local', acquireTimeoutMs: DEADLINE_MS, ...options });
  await fresh(db);
  return db;
}

const fresh = (db: Client): Promise<void> =>
  until(() => db.stalenessMs < Infinity, 'the node knows the age of its copy', DEADLINE_MS);

/** Waits until the client's reads run on the local node. */
async function local(scope: Scope, db: Client, { address }: Member): Promise<string[]> {
  const servers = observe(scope);
  const isLocal = async (): Promise<boolean> => {
    await db.sql`SELECT 1`;
    return servers.at(-1) === address;
  };
  await until(isLocal, 'a read on the own node', DEADLINE_MS);
  servers.length = 0;
  return servers;
}

const count = async (db: Client): Promise<unknown> =>
  (await db.sql<{ n: number }>`SELECT count(*) AS n FROM t`.first())!.n;

/** Collects the addresses of the servers that run queries. */
function observe(scope: Scope): string[] {
  const servers: string[] = [];
  const listener = (event: unknown): void => void servers.push((event as QueryEvent).server);
  diagnostics.subscribe('dqlite-node:client:query', listener);
  scope.after(() => void diagnostics.unsubscribe('dqlite-node:client:query', listener));
  return servers;
}

test('reads run on the local node and all other statements on the leader', async t => {
  const cluster = await TestCluster.start(t, 3);
  const leader = await cluster.leader();
  const follower = await cluster.follower();
  const db = await open(follower);
  const servers = observe(t);
  await db.exec('CREATE TABLE t (a)');
  assert.deepEqual(servers.splice(0), [leader.address]);
  for (let i = 1; i <= 50; i++) {
    await db.exec('INSERT INTO t VALUES (?)', [i]);
    assert.equal(await count(db), i, 'a client sees its own writes');
  }
  await local(t, db, follower);
  servers.length = 0;
  const byNumber = db.prepare<{ a: number }>('SELECT a FROM t WHERE a = ?');
  assert.deepEqual(await byNumber.query([7]), [{ a: 7 }]);
  let sum = 0;
  for await (const { a } of db.sql<{ a: number }>`SELECT a FROM t`) sum += a;
  assert.equal(sum, 1275);
  await assert.rejects(db.sql`SELECT b FROM t`.then(), /no such column: b/);
  assert.deepEqual(new Set(servers.splice(0)), new Set([follower.address]));

  // These statements depend on the connection that runs them.
  const single = await open(follower, { maxConnections: 1 });
  const asked = await local(t, single, follower);
  assert.equal((await single.query('SELECT changes() AS n')).length, 1);
  assert.equal((await single.query('SELECT changes() AS n')).length, 1);
  assert.deepEqual(asked, [follower.address, leader.address, leader.address], 'it is asked once for changes()');
  assert.equal((await db.query('PRAGMA user_version')).length, 1);
  assert.equal(await db.transaction(async tx => (await tx.query('SELECT a FROM t')).length, { mode: 'deferred' }), 50);
  byNumber.close();

  for (let i = 51; i <= 70; i++) {
    await local(t, db, follower);
    for await (const _ of db.sql`INSERT INTO t VALUES (${i}) RETURNING a`);
    assert.equal(await count(db), i, 'a client sees the writes of its row loops');
  }
});

test('a partitioned node reports that its replica is stale', async t => {
  const cluster = await TestCluster.start(t, 3, SHORT_ELECTIONS);
  const follower = await cluster.follower();
  const db = await open(follower);
  const strict = await open(follower, { maxStalenessMs: 1000, acquireTimeoutMs: 1500 });
  await db.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  await local(t, db, follower);
  assert.equal(await count(strict), 1);

  cluster.isolate(follower);
  const others = cluster.members.filter(member => member !== follower);
  await cluster.leader(() => others);
  const writer = await others[0]!.node.connect('app.db', { acquireTimeoutMs: DEADLINE_MS });
  const beforeMs = performance.now();
  await writer.exec('INSERT INTO t VALUES (2)');
  assert.equal(await count(db), 1, 'any age is good enough');
  await until(() => strict.stalenessMs > 1000, 'an old copy');
  assert.ok(db.stalenessMs >= performance.now() - beforeMs - 5, 'the copy is at least as old as what it lacks');
  await assert.rejects(count(strict), (error: unknown) => {
    assert.ok(error instanceof DqliteError && error.code === 'NO_LEADER', String(error));
    assert.match(error.message, /the age of this node's local replica is \d+ ms/);
    return true;
  });

  cluster.mend();
  assert.equal(await count(await open(follower, { maxStalenessMs: 1 })), 2, 'the leader runs the read');
  await until(async () => (await count(db)) === 2, 'the new row', DEADLINE_MS);
  await until(() => db.stalenessMs < 1000, 'a new copy', DEADLINE_MS);
});

test('a partitioned leader returns no uncommitted data', async t => {
  const cluster = await TestCluster.start(t, 3, SHORT_ELECTIONS);
  const leader = await cluster.leader();
  const db = await open(leader);
  await db.exec('CREATE TABLE t (a)');
  const writer = await leader.node.connect('app.db', { acquireTimeoutMs: 100 });
  await local(t, db, leader);
  cluster.isolate(leader);
  const written = writer.exec('INSERT INTO t VALUES (1)').catch((error: unknown) => error);
  // Until the leader notices that it is isolated, it holds the uncommitted row and waits for the followers.
  do assert.equal(await count(db), 0);
  while (leader.node.isLeader);
  assert.ok((await written) instanceof DqliteError);
  assert.equal(await count(db), 0);
  cluster.mend();
});

test('local reads continue without a leader and during snapshot installation', async t => {
  const lines: string[] = [];
  const logger = { ...silentLogger, info: (_fields: object, message: string) => void lines.push(message) };
  const options = { snapshotThreshold: 5, snapshotTrailing: 0, logCacheBytes: 0, logger };
  const cluster = await TestCluster.start(t, 3, { ...options, ...SHORT_ELECTIONS });
  const leader = await cluster.leader();
  const follower = await cluster.follower();
  const db = await open(follower);
  const far = await cluster.client('app.db');
  await db.exec('CREATE TABLE t (a, b)');
  const numbers = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 2000)';
  await db.exec(`INSERT INTO t SELECT n, hex(randomblob(500)) FROM (${numbers} SELECT n FROM c)`);
  await local(t, db, follower);

  const rows = db.sql<{ a: number; b: string }>`SELECT a, b FROM t`[Symbol.asyncIterator]();
  assert.equal((await rows.next()).value!.a, 1);
  cluster.isolate(follower);
  await cluster.leader(() => cluster.members.filter(member => member !== follower));
  for (let i = 0; i < 20; i++) await far.exec('UPDATE t SET a = -1, b = hex(randomblob(500))');
  lines.length = 0;
  cluster.mend();
  await until(async () => (await db.sql`SELECT 1 FROM t WHERE a = -1`).length > 0, 'the snapshot', DEADLINE_MS);
  assert.ok(lines.includes('a snapshot is being sent'), lines.join('\n'));
  let sum = 1;
  for (let row = await rows.next(); row.done !== true; row = await rows.next()) sum += row.value.a;
  assert.equal(sum, 2_001_000, 'a result shows one state');

  await leader.stop();
  for (const member of cluster.running) if (member !== follower) await member.stop();
  await until(() => follower.node.leader === undefined, 'no leader', DEADLINE_MS);
  assert.equal(await count(db), 2000);
  const hasty = await follower.node.connect('app.db', { reads: 'local', acquireTimeoutMs: 300 });
  await assert.rejects(hasty.exec('DELETE FROM t'), DqliteError);
});

test('reads on a spare go to the leader, because a spare has no data', async t => {
  const cluster = await TestCluster.start(t, 3);
  const follower = await cluster.follower();
  const db = await open(follower);
  await db.exec('CREATE TABLE t (a)');
  await cluster.admin.assign(follower.id, 'spare');
  await until(() => db.stalenessMs === Infinity, 'it knows that it gets no data', DEADLINE_MS);
  const far = await cluster.client('app.db');
  await far.exec('INSERT INTO t VALUES (1)');
  assert.equal(await count(db), 1);
});
