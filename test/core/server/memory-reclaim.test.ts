/** After a burst of work, a node releases the memory that only the burst needed. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestNode } from '../../support/cluster/node.ts';
import { until } from '../../support/wait.ts';

const MIB = 1024 * 1024;
const LARGE = 'SELECT length(hex(zeroblob(30000000)))';

test('the node closes the SQLite connections of unused databases and frees the heap of an idle SQLite instance', async t => {
  const server = await TestNode.start();
  t.after(() => server.close());
  const { engine, host } = server;
  for (let number = 0; number < 10; number++) {
    const client = await server.connect(`burst-${number}`);
    await client.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
    await client.exec('INSERT INTO t VALUES (2)');
    assert.deepEqual(await client.query('SELECT count(*) FROM t'), [[2]]);
    client.close();
  }
  const client = await server.connect('app');
  await client.exec('CREATE TEMP TABLE own (a); INSERT INTO own VALUES (7)');
  assert.deepEqual(await client.query(LARGE), [[60_000_000]]);
  await server.connectionCount(1);
  assert.ok(engine.sqlite.connections.size > 10);
  assert.ok(engine.sqlite.heap.size > 64 * MIB);

  // The instance stays as long as a client has temporary tables in it.
  const before = engine.sqlite;
  host.clock.leap(12_000);
  assert.equal(engine.sqlite.connections.size, 1);
  assert.deepEqual(await client.query('SELECT a FROM own'), [[7]]);
  assert.equal(engine.sqlite, before);
  client.close();
  await server.connectionCount(0);

  host.clock.leap(12_000);
  await until(() => engine.sqlite !== before, 'another instance');
  assert.ok(engine.sqlite.heap.size < 64 * MIB);
  const next = await server.connect('burst-3');
  await next.exec('INSERT INTO t VALUES (3)');
  assert.deepEqual(await next.query('SELECT count(*) FROM t'), [[3]]);
});
