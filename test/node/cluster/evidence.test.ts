/** Read evidence on real sockets: who may use it, and when a node stops giving it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClientHost, createSecret, nodejsHost } from '../../../src/base/host/index.ts';
import { WireConnection } from '../../../src/client/internal.ts';
import { EvidenceConnection } from '../../../src/drivers/sync/thread/evidence-connection.ts';
import { runningNodeOf } from '../../../src/node/node.ts';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { TestCluster, type Member } from '../../support/cluster/cluster.ts';
import { Tenant } from '../../support/cluster/tenants.ts';
import { until } from '../../support/wait.ts';

const CONNECT_MS = 30_000;

test('with encryption, only a client with member credentials gets and uses evidence', async t => {
  const secret = createSecret();
  const cluster = await TestCluster.start(t, 2, { secret });
  const [leader, follower] = cluster.members as [Member, Member];
  const netOf = (key: string) => createClientHost(nodejsHost(), { secret: key }).net;
  const askWith = (key: string) => {
    const connection = new EvidenceConnection(nodejsHost().clock, follower.address, () => netOf(key));
    t.after(() => connection.close());
    return connection.ask;
  };
  const ask = askWith(secret);
  await until(async () => (await ask()) !== undefined, 'the follower gives evidence');
  const evidence = await ask();
  const clientKey = new Tenant(cluster, 'everywhere').secret;
  assert.equal(await askWith(clientKey)(), undefined);

  const readIndexWith = async (key: string): Promise<string> => {
    const connection = await WireConnection.open(netOf(key), leader.address, CONNECT_MS);
    t.after(() => connection.close());
    await connection.call({ kind: 'client', id: EXTENSION_ID, features: feature.readEvidence });
    return (await connection.call({ kind: 'readIndex', id: follower.id }, evidence)).kind;
  };
  assert.equal(await readIndexWith(secret), 'readIndex');
  await assert.rejects(readIndexWith(clientKey), /unrecognized schema version/);
});

test('a stopped node gives no evidence', async t => {
  const cluster = await TestCluster.start(t, 2);
  const follower = cluster.members[1]!;
  const node = runningNodeOf(follower.node);
  await until(async () => (await node.readEvidence()) !== undefined, 'the follower gives evidence');
  await follower.stop();
  assert.equal(await node.readEvidence(), undefined);
});
