/** HTTP requests to a member that does not receive the log. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { ask } from '../../support/http/http.ts';
import { until } from '../../support/wait.ts';

test('a demoted voter forwards requests, also after a leader change, and says so once it is removed', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' }, ...SHORT_ELECTIONS });
  const leader = await cluster.leader();
  const { node } = cluster.members.find(member => member !== leader)!;
  const get = (url: string): ReturnType<typeof ask> => ask(node.httpAddress!, url);
  await (await cluster.client('app.db')).exec('CREATE TABLE t (x)');

  await cluster.admin.assign(node.id, 'spare');
  await until(() => node.leader === undefined, 'the spare has no leader');
  assert.match((await get('/databases')).text, /app\.db/);
  assert.equal(node.role, 'spare');
  await cluster.admin.transfer();
  assert.match((await get('/databases')).text, /app\.db/);
  await until(async () => (await get('/ready')).status === 200, 'the spare is ready');

  await cluster.admin.remove(node.id);
  await until(async () => (await get('/databases')).status === 503, 'the node rejects requests');
  for (const url of ['/databases', '/ready']) assert.match((await get(url)).text, /this node was removed/, url);
  assert.equal(node.role, undefined);
});
