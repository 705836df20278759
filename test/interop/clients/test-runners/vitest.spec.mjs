import { mkdtempSync } from 'node:fs';
import { beforeEach, expect, test, vi } from 'vitest';

// With EARLY set, the fakes are there before the package loads.
if (process.env.EARLY) vi.useFakeTimers({ now: 0 });
const { Node } = await import('dqlite-node');
const { connect } = await import('dqlite-node/client');
const { createTestCluster, createTestDatabase } = await import('dqlite-node/testing');

beforeEach(() => void vi.useFakeTimers({ now: 0 }));

let previous;

test('a migrated database', async t => {
  const db = (previous = await createTestDatabase(t, { migrations: 'migrations' }));
  await db.transaction(tx => tx.sql`INSERT INTO note (text, at) VALUES ('a', ${new Date()})`);
  expect(await db.sql`SELECT at < '1971' AS isFake, date() > '2000' AS isReal FROM note`).toStrictEqual([
    { isFake: 1, isReal: 1 },
  ]);
});

test('the database was closed with its test', async () => {
  await expect(previous.sql`SELECT 1`).rejects.toMatchObject({ code: 'CLOSED' });
});

test('a failover', async t => {
  const cluster = await createTestCluster(t);
  const db = await cluster.connect('app', { acquireTimeoutMs: 60_000 });
  await db.exec('CREATE TABLE t AS SELECT 1 AS a');
  await cluster.killLeader();
  expect(await db.sql`SELECT a FROM t`).toEqual([{ a: 1 }]);
});

test('an embedded node and the client', async () => {
  const node = await Node.start({ address: '127.0.0.1:0', directory: mkdtempSync('data-') });
  const client = await connect({ servers: [node.boundAddress], database: 'app' });
  for (const db of [await node.connect('app'), client]) expect(await db.sql`SELECT 1 AS a`).toEqual([{ a: 1 }]);
  await client.close();
  await node.close();
});
