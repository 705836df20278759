/** Any one reachable member is enough to connect. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { administer } from '../../../src/client/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { until } from '../../support/wait.ts';

test('a client that knows only a standby, or a standby that became a spare, finds the leader', async t => {
  const cluster = await TestCluster.start(t, 1);
  const { id, address, node } = await cluster.join('standby');
  for (const role of ['standby', 'spare'] as const) {
    if (role === 'spare') await cluster.admin.assign(id, role);
    else await until(() => node.role === role, 'the standby knows its role');
    const db = await cluster.client('app', { servers: [address] });
    assert.deepEqual(await db.query('SELECT 1 AS one'), [{ one: 1 }]);
    assert.equal((await administer({ servers: [address] }).leader()).id, 1n);
  }
});
