/** The cluster status that an embedded node reports, and how clients see members that are down. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Engine } from '../../../src/core/engine/index.ts';
import { CommandLine } from '../../support/cli/command-line.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { until } from '../../support/wait.ts';

test('every node reports the status of the whole cluster, even when a member is down', async t => {
  const cluster = await TestCluster.start(t, 3);
  const leader = await cluster.leader();
  const [follower, stopped] = cluster.members.filter(member => member !== leader);
  assert.ok(follower !== undefined && stopped !== undefined);
  await until(async () => (await follower.node.status()).isHealthy, 'healthy');
  const status = await follower.node.status();
  assert.deepEqual(
    [status.mayFail, status.cluster, status.leader?.address],
    [1, leader.node.clusterId, leader.address],
  );

  await stopped.stop();
  // This must show immediately, because a rolling restart waits for a healthy cluster between nodes.
  assert.equal((await follower.node.status()).mayFail, 0);
  const { problems, canWrite } = await leader.node.status();
  assert.equal(canWrite, true);
  assert.match(problems.join(), new RegExp(`^${stopped.address} is gone: connection refused`));

  const args = ['cluster', 'describe', '-s', cluster.servers.join(',')];
  const { code, stdout } = await new CommandLine(t).run(args);
  assert.equal(code, 0);
  const rows = stdout.trim().split('\n');
  assert.deepEqual(
    rows.toSorted(),
    [
      ...[leader, follower].map(({ address }) => `${address}|0|0|`),
      `${stopped.address}|||cannot connect to ${stopped.address}: connection refused (ECONNREFUSED)`,
    ].toSorted(),
  );
});

test('status warns about disk space held by long-running reads', async t => {
  const { node } = await (await TestCluster.start(t, 1, { thread: false })).leader();
  t.mock.getter(Engine.prototype, 'heldSpace', () => ({ bytes: 2e9, reads: 3, oldestMs: 61_000 }));
  const { isHealthy, warnings } = await node.status();
  assert.equal(isHealthy, true);
  assert.match(warnings.join(), /long reads keep up to 2GB of old pages on disk \(reads: 3, oldest: 61 s\)/);
});
