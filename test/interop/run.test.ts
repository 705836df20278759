/** C dqlite cannot fence, so `dqlite-node run` starts no application while a C node could become the leader. */

import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { connect } from '../../src/client/index.ts';
import { run } from '../support/child.ts';
import { freeAddress, MixedCluster } from '../support/cluster/mixed-cluster.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';

before(() => needPrograms('dqlite-demo'));

test('run rejects a cluster with a C dqlite voter, and a client with an epoch rejects a C dqlite leader', async t => {
  const cluster = await MixedCluster.start(t, ['ours', 'c', 'ours']);
  const c = cluster.members[1]!;
  const args = [MAIN, 'run', '--address', await freeAddress(), '--join', cluster.addresses.join()];
  const cwd = temporaryDirectory(t);
  for (const role of ['voter', 'leader']) {
    if (role === 'leader') await cluster.transfer(c);
    const { code, stdout, stderr } = await run(t, process.execPath, [...args, '--', 'echo', 'started'], { cwd });
    assert.deepEqual([code, stdout], [1, ''], stderr);
    assert.match(stderr, new RegExp(`^dqlite-node: the ${role} ${c.address} cannot fence applications`, 'm'));
  }
  await assert.rejects(connect({ servers: cluster.addresses, database: 'app', epoch: 'app:1' }), /cannot fence/);
});
