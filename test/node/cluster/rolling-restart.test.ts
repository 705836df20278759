/** All nodes are restarted in turn under load, as an operator does it: no client sees an error. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { connect } from '../../../src/client/index.ts';
import { JoiningCluster } from '../../support/cluster/joining.ts';
import { until } from '../../support/wait.ts';

const WAIT_MS = 60_000;
const CLIENTS = 4;

test('a rolling restart under load causes no client errors', async t => {
  const cluster = await JoiningCluster.found(t, 3);
  const errors: string[] = [];
  let written = 0;
  let isOver = false;
  const clients = await Promise.all(
    Array.from({ length: CLIENTS }, () =>
      connect({ servers: cluster.addresses, database: 'x.db', acquireTimeoutMs: WAIT_MS }),
    ),
  );
  t.after(() => Promise.all(clients.map(client => client.close({ timeoutMs: 100 }))));
  await clients[0]!.exec('CREATE TABLE t (x)');
  const working = clients.map(async (db, number) => {
    while (!isOver) {
      try {
        if (number % 2 === 0) await db.exec('INSERT INTO t VALUES (1)');
        else await db.transaction(tx => tx.exec('INSERT INTO t VALUES (1)'));
        written++;
        await db.query('SELECT count(*) FROM t');
      } catch (error) {
        errors.push(inspect(error));
      }
    }
  });
  const more = async (): Promise<void> => {
    const wanted = written + 10 * CLIENTS;
    await until(() => written >= wanted || errors.length > 0, 'clients write on', WAIT_MS);
  };
  for (const node of cluster.nodes) {
    await more();
    // Restart the current leader each time.
    const leader = await cluster.leader();
    if (leader !== node)
      await cluster.admin.transfer((await cluster.admin.servers()).find(({ address }) => address === node.address)!.id);
    await node.stop();
    await more();
    await node.start();
  }
  isOver = true;
  await Promise.all(working);
  assert.deepEqual(errors, []);
  const [row] = await clients[0]!.sql<{ n: number }>`SELECT count(*) AS n FROM t`;
  assert.equal(row!.n, written);
});
