/** A leader ends its sessions when it steps down. Their connections stay open, and must not be lent again. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { nodejsHost } from '../../src/base/host/index.ts';
import type { Client } from '../../src/client/index.ts';
import { DriverSession } from '../../src/drivers/sync/thread/session.ts';
import { TestCluster } from '../support/cluster/cluster.ts';

async function clientWithEndedSession(t: TestContext): Promise<Client> {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.client('app.db', { checkIntervalMs: 600_000 });
  await db.exec('CREATE TABLE t (x)');
  await cluster.admin.transfer(2n);
  await cluster.admin.transfer(1n);
  return db;
}

test('reserve returns a new connection after a reserved one has lost its session', async t => {
  const db = await clientWithEndedSession(t);
  const insert = async (): Promise<number> => {
    await using connection = await db.reserve();
    return (await connection.exec('INSERT INTO t VALUES (1)')).rowsAffected;
  };
  await assert.rejects(insert(), { code: 'NOT_LEADER' });
  assert.equal(await insert(), 1);
});

test('the synchronous driver replaces a pooled connection that has lost its session', async t => {
  const db = await clientWithEndedSession(t);
  await new DriverSession(db, nodejsHost(), 10_000, false).run('INSERT INTO t VALUES (1)', []);
  assert.deepEqual(await db.query('SELECT x FROM t'), [{ x: 1 }]);
});
