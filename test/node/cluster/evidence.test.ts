/** Read evidence on real sockets: who may use it, who supplies it, and when a node stops giving it. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { createClientHost, createSecret, nodejsHost } from '../../../src/base/host/index.ts';
import { WireConnection } from '../../../src/client/internal.ts';
import { Replica } from '../../../src/core/replica/index.ts';
import { EvidenceConnection } from '../../../src/drivers/sync/thread/evidence-connection.ts';
import { runningNodeOf } from '../../../src/node/node.ts';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { watch } from '../../simulation/page-events.ts';
import { Child } from '../../support/child.ts';
import { TestCluster, type Member } from '../../support/cluster/cluster.ts';
import { Tenant } from '../../support/cluster/tenants.ts';
import { ROOT } from '../../support/paths.ts';
import { until } from '../../support/wait.ts';

/** For a machine that is busy with other tests. */
const LONG_MS = 60_000;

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
    const connection = await WireConnection.open(netOf(key), leader.address, LONG_MS);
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

/** Runs an application on the machine of a follower, until the leader has accepted evidence from it. */
async function expectEvidence(t: TestContext, entry: string, program: string, runsNode: boolean): Promise<void> {
  const secret = createSecret();
  // With this latency, a busy machine causes no election.
  const cluster = await TestCluster.start(t, 3, { secret, latencyMs: 1000 });
  const follower = cluster.members[2]!;
  await (await cluster.client('app.db')).exec('CREATE TABLE t (a)');
  if (runsNode) await follower.stop();
  let isAccepted = false;
  t.after(watch(Replica, 'acceptsEvidence', result => (isAccepted ||= result)));
  const url = pathToFileURL(path.join(ROOT, 'dist/src', entry, 'index.js')).href;
  const env = {
    ...process.env,
    ...{ DQLITE_ADDRESS: follower.address, DQLITE_DIRECTORY: follower.directory },
    ...{ DQLITE_JOIN: cluster.servers.join(), DQLITE_SECRET: secret },
  };
  const script = `import * as api from '${url}'; import { setTimeout as pause } from 'node:timers/promises'; ${program}`;
  const child = new Child(t, process.execPath, ['--input-type=module', '-e', script], { env });
  await until(() => isAccepted, 'the leader accepts evidence', LONG_MS).finally(() => child.signal('SIGKILL'));
}

test('the client of embed() sends evidence', t => {
  const program = `const { client, start } = api.embed({ database: 'app.db' });
    await start();
    for (;; await pause(10)) await client.query('SELECT * FROM t');`;
  return expectEvidence(t, 'node', program, true);
});

for (const role of ['primary', 'secondary']) {
  test(`a ${role} process of the synchronous driver sends evidence`, t => {
    const program = `const read = new api.default('app.db').prepare('SELECT * FROM t');
      for (;; await pause(10)) read.all();`;
    return expectEvidence(t, 'drivers/sync', program, role === 'primary');
  });
}
