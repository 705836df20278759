/** One instance's write becomes visible on another's replica: soon by default, and immediately with a read token. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, type Client } from '../../../src/client/index.ts';
import { TestCluster, type Member } from '../../support/cluster/cluster.ts';
import { LATENCY_MS, SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;

async function reader({ node }: Member): Promise<Client> {
  const db = await node.connect('app.db', { reads: 'local', acquireTimeoutMs: DEADLINE_MS });
  await until(() => db.stalenessMs < Infinity, 'the node knows the age of its copy', DEADLINE_MS);
  return db;
}

async function count(db: Client, after?: string): Promise<number> {
  return (await db.sql<{ n: number }>`SELECT count(*) AS n FROM t`.with({ after }).first())!.n;
}

test('a write reaches a replica with active readers long before the next heartbeat', async t => {
  const latencyMs = 600;
  const heartbeatMs = 1.5 * latencyMs;
  const cluster = await TestCluster.start(t, 3, { latencyMs });
  const writer = await (await cluster.leader()).node.connect('app.db');
  await writer.exec('CREATE TABLE t (a)');
  const near = await reader(await cluster.follower());
  const waitsMs: number[] = [];
  for (let i = 1; i <= 21; i++) {
    await writer.exec('INSERT INTO t VALUES (?)', [i]);
    const writtenMs = performance.now();
    while ((await count(near)) < i) assert.ok(performance.now() - writtenMs < DEADLINE_MS);
    waitsMs.push(performance.now() - writtenMs);
  }
  const median = waitsMs.toSorted((a, b) => a - b)[10]!;
  t.diagnostic(`${median.toFixed(1)} ms`);
  assert.ok(median < heartbeatMs / 5, `${median} ms`);
});

test('a read token provides read-your-writes across instances, whichever node leads', async t => {
  const cluster = await TestCluster.start(t, 3);
  const writers = await Promise.all(
    cluster.members.map(({ node }) => node.connect('app.db', { acquireTimeoutMs: DEADLINE_MS })),
  );
  await writers[0]!.exec('CREATE TABLE t (a INTEGER PRIMARY KEY)');
  const readers = await Promise.all(cluster.members.map(reader));
  for (let i = 1; i <= 150; i++) {
    if (i % 25 === 0) await (await cluster.leader()).node.handover();
    const writer = writers[i % 3]!;
    await writer.sql`INSERT INTO t VALUES (${i})`;
    const token = await writer.token();
    assert.deepEqual(await Promise.all(readers.map(db => count(db, token))), [i, i, i]);
    const last = readers[(i + 1) % 3]!.sql<{ a: number }>`SELECT max(a) AS a FROM t`.with({ after: token });
    for await (const { a } of last) assert.equal(a, i);
  }
});

test('without a leader, a replica that is behind the read token is not read', async t => {
  const cluster = await TestCluster.start(t, 3, SHORT_ELECTIONS);
  const leader = await cluster.leader();
  const follower = await cluster.follower();
  const writer = await leader.node.connect('app.db', { acquireTimeoutMs: DEADLINE_MS });
  await writer.exec('CREATE TABLE t (a)');
  const before = await writer.token();
  const near = await follower.node.connect('app.db', { reads: 'local', acquireTimeoutMs: 20 * LATENCY_MS });
  await until(async () => near.stalenessMs < Infinity && (await count(near, before)) === 0, 'a copy', DEADLINE_MS);
  cluster.isolate(follower);
  await writer.exec('INSERT INTO t VALUES (1)');
  const token = await writer.token();
  assert.equal(await count(near, before), 0);
  await assert.rejects(count(near, token), (error: unknown) => {
    assert.ok(error instanceof DqliteError && error.code === 'NO_LEADER', String(error));
    return true;
  });
  cluster.mend();
  await until(
    () =>
      count(near, token).then(
        n => n === 1,
        () => false,
      ),
    'the write',
    DEADLINE_MS,
  );
});

test('read tokens that this cluster did not issue have no effect', async t => {
  const cluster = await TestCluster.start(t, 3);
  const writer = await cluster.client('app.db');
  await writer.exec('CREATE TABLE t (a)');
  const token = await writer.token();
  assert.match(token, /^[0-9a-f]{32}-[0-9]+_[0-9]+$/);
  const near = await reader(await cluster.follower());
  await count(near, token);
  const forged = [
    token.replace('_', '0000_'),
    `${'0'.repeat(32)}-999999`,
    '-999999999999999',
    `${token}99999999999999999`,
    '',
    'x',
  ];
  for (const db of [near, writer])
    assert.deepEqual(
      await Promise.all(forged.map(after => count(db, after))),
      forged.map(() => 0),
    );
  assert.deepEqual(await near.query('SELECT a FROM t', [], { after: null }), []);
  const promise = writer.token();
  await assert.rejects(
    near.query('SELECT a FROM t', [], { after: promise as unknown as string }).then(),
    /the "after" option must be a read token/,
  );
  await promise;
});
