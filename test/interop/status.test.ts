/** `dqlite-node status` for clusters with C nodes, which do not report their replication progress. */

import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import type { ClusterStatus } from '../../src/node/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { MixedCluster } from '../support/cluster/mixed-cluster.ts';
import { needPrograms } from '../support/cluster/peers.ts';

before(() => needPrograms('dqlite-demo'));

test('status tracks a C node as it follows, leads and is killed', async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'c', 'ours']);
  const [first, c, second] = cluster.members;
  assert.ok(first !== undefined && c !== undefined && second !== undefined);
  const commandLine = new CommandLine(t);
  const servers = cluster.addresses.join(',');
  let status: ClusterStatus | undefined;
  const becomes = (what: string, isSo: (status: ClusterStatus) => boolean): Promise<void> =>
    cluster.eventually(what, async () => {
      const { code, stdout } = await commandLine.run(['status', '--json', '-s', servers]);
      status = JSON.parse(stdout) as ClusterStatus;
      assert.equal(code, status.isHealthy ? 0 : 1);
      return isSo(status);
    });
  const states = (): string[] => status!.members.map(({ state }) => state);

  await becomes('healthy', ({ isHealthy, mayFail }) => isHealthy && mayFail === 1);
  assert.deepEqual(states(), ['leader', 'upToDate', 'upToDate']);
  const { version, answer } = status!.members[1]!;
  assert.deepEqual([version, answer], [undefined, `follows ${first.address}`]);

  await cluster.transfer(c);
  await becomes('led by C', ({ isHealthy, leader }) => isHealthy && leader?.address === c.address);
  assert.deepEqual(states(), ['reachable', 'leader', 'reachable']);
  assert.ok(status!.leader!.forMs !== undefined, 'our nodes know for how long');

  await cluster.kill(c);
  await becomes('another leader', ({ leader }) => leader !== undefined && leader.address !== c.address);
  await becomes(
    'without C',
    ({ problems, mayFail }) => mayFail === 0 && problems.some(text => text.includes('is gone')),
  );
  assert.deepEqual([status!.canWrite, status!.members[1]!.state], [true, 'gone']);
});
