/** The synchronous driver in a cluster with a node of C dqlite. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { administer, connect } from '../../src/client/index.ts';
import { freeAddress } from '../support/cluster/mixed-cluster.ts';
import { CNode, FOUNDER_ID } from '../support/cluster/peers.ts';
import { SyncClient } from '../support/sync/client.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

/** Counts the sockets of a server that clients have closed and it has not. */
function halfClosed(address: string): number {
  const port = Number(address.split(':')[1]).toString(16).padStart(4, '0');
  return readFileSync('/proc/net/tcp', 'utf8').match(new RegExp(`:${port} \\S+ 08 `, 'gi'))?.length ?? 0;
}

test('the synchronous driver sends a C leader no unsupported requests, and a C follower applies entries with commit receipts', async t => {
  const [c, address] = [await freeAddress(), await freeAddress()];
  await CNode.start(t, temporaryDirectory(t), c);
  const application = new SyncClient(t, {
    address,
    join: [c, address],
    directory: temporaryDirectory(t),
    roles: false,
  });
  await application.run('CREATE TABLE t (v)');
  await application.transaction(['INSERT INTO t VALUES (1)']);
  const other = await connect({ servers: [c], database: 'app.db' });
  t.after(() => other.close());
  await other.exec('CREATE TABLE login (id)');
  for (let id = 1; id <= 20; id++) {
    await other.exec('INSERT INTO login VALUES (?)', [id]);
    assert.deepEqual(await application.run('SELECT max(id) FROM login'), [[id]]);
  }
  await other.close();
  await application.transaction(
    ['INSERT INTO login VALUES (21) RETURNING id'],
    ['DELETE FROM login WHERE id < 21 RETURNING id'],
  );
  await assert.rejects(
    application.transaction(['DELETE FROM login RETURNING id'], ['SELECT * FROM missing']),
    /no such table/,
  );
  assert.deepEqual(await application.run('SELECT id FROM login'), [[21]]);
  const unsupported = { code: 'SQLITE_ERROR', message: /not supported while the leader runs C dqlite/ };
  await assert.rejects(application.run('SELECT twice(v) FROM t'), unsupported);
  await assert.rejects(application.run('INSERT INTO t VALUES (twice(1))'), unsupported);
  await assert.rejects(application.transaction(['SELECT twice(v) FROM t']), unsupported);

  // An unknown request is abandoned after 2 s, so that would have leaked several sockets by the end of this transaction.
  await application.order({ statements: [['SELECT 1'], ['SELECT 2']], isTransaction: true, pauseMs: 5000 });
  await until(() => halfClosed(c) === 0, 'the leader has closed all sockets', 5000);

  const cluster = administer({ servers: [c, address] });
  const { id, role } = (await cluster.servers()).find(server => server.address === address)!;
  if (role !== 'voter') await cluster.assign(id, 'voter');
  await cluster.transfer(id);
  assert.deepEqual(await application.run('INSERT INTO t VALUES (2) RETURNING v'), [[2]]);
  await application.transaction(['INSERT INTO t VALUES (twice(2))']);
  assert.deepEqual(await application.run('SELECT twice(sum(v)) FROM t'), [[14]]);
  await cluster.transfer(FOUNDER_ID);
  const db = await connect({ servers: [c], database: 'app.db' });
  t.after(() => db.close());
  assert.deepEqual(await db.query('SELECT v FROM t', [], { rows: 'array' }), [[1], [2], [4]]);
  assert.equal(db.server, c);
});
