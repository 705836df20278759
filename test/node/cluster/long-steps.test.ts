/** Slow statements from many clients on the leader's main thread do not cause a loss of leadership. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ServedCluster } from '../../support/cluster/cluster.ts';

const CLIENTS = 5;
const ENDLESS = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT max(n) AS n FROM s';

test('a leader keeps its leadership while clients send statements that each run for the full maxStepMs', async t => {
  // Followers wait for 1,500 ms. Two steps without a heartbeat between them take longer.
  const cluster = await ServedCluster.start(t, 3, ['--latency-ms', '100', '--max-step-ms', '800']);
  const clients = await Promise.all(
    Array.from({ length: CLIENTS }, () => cluster.client('app', { maxConnections: 1 })),
  );
  await Promise.all(clients.map(client => client.query('SELECT 1')));
  const { id } = await cluster.leader();
  const ends = clients.map(client => assert.rejects(client.query(`CREATE TEMP TABLE x AS ${ENDLESS}`), /maxStepMs/));
  await Promise.all(ends);
  assert.equal((await cluster.leader()).id, id);
});
