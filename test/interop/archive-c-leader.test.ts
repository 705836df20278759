/** A cluster that C dqlite bootstrapped and leads has no identity. Its dqlite-node members still archive it. */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { connect } from '../../src/client/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { MixedCluster } from '../support/cluster/mixed-cluster.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test('followers of a C dqlite leader write a single archive, which continues when one of them becomes the leader', async t => {
  const archive = path.join(temporaryDirectory(t), 'archive');
  const cluster = await MixedCluster.start(t, ['c', 'ours', 'ours'], ['--archive', archive]);
  const servers = cluster.addresses;
  const db = await connect({ servers, database: 'app.db' });
  t.after(() => db.close());
  const isArchived = async (rows: number): Promise<boolean> => {
    const past = await openPast({ servers });
    try {
      const then = past.connect('app.db');
      return (await then.sql`SELECT * FROM t`.finally(() => then.close())).length === rows;
    } finally {
      await past.close();
    }
  };
  await db.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  // Sooner than any follower writes overdue entries.
  await cluster.eventually('the row is archived', () => isArchived(1), 45_000);
  const before = await clusterStatus(nodejsHost(), servers);
  assert.deepEqual([before.cluster, before.leader?.address, before.archive?.isDeputy], [undefined, servers[0], true]);

  await db.cluster.transfer(before.members[2]!.id);
  await cluster.eventually(
    'an identity',
    async () => (await clusterStatus(nodejsHost(), servers)).cluster !== undefined,
  );
  await db.exec('INSERT INTO t VALUES (2)');
  await cluster.eventually('the second row is archived', () => isArchived(2));
  assert.deepEqual(readdirSync(archive), [(await clusterStatus(nodejsHost(), servers)).cluster]);
});
