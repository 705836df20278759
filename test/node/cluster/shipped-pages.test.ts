/** Transactions of the synchronous driver when its node was deposed, and between this version and the last release. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { administer, connect } from '../../../src/client/index.ts';
import { Connection } from '../../support/client/connection.ts';
import { lastReleaseDirectory } from '../../support/builds/last-release.ts';
import { JoiningNode } from '../../support/cluster/joining.ts';
import { ROOT } from '../../support/paths.ts';
import { freePorts } from '../../support/ports.ts';
import { StoppableProxy } from '../../support/cluster/stoppable-proxy.ts';
import { SyncClient } from '../../support/sync/client.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { fullTest } from '../../support/gate.ts';

/** A deposed leader that receives no messages steps down after 15 times this latency. */
const LATENCY_MS = 2000;
const INSERT = 'INSERT INTO t (v) VALUES (?)';
const ALL = 'SELECT v FROM t NOT INDEXED ORDER BY id';

async function addresses(count: number): Promise<string[]> {
  const port = await freePorts(count);
  return Array.from({ length: count }, (_, i) => `127.0.0.1:${port + i}`);
}

/**
 * Starts an application and two servers of this version. Then the first server takes over, and the application's node does not
 * learn of it. The application was last connected to that server, so it finds the new leader first.
 */
async function deposed(t: TestContext): Promise<SyncClient> {
  const [bind, ...join] = (await addresses(4)) as [string, string, string, string];
  const [address, ...servers] = join;
  const proxy = await StoppableProxy.listen(t, address, bind);
  const args = ['--join', join.join(), '--latency-ms', String(LATENCY_MS)];
  await Promise.all(servers.map(server => new JoiningNode(t, server, args).start()));
  const options = { address, bind, join, directory: temporaryDirectory(t), latencyMs: LATENCY_MS };
  const application = new SyncClient(t, options, ROOT);
  await application.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT UNIQUE)');
  const admin = administer({ servers: join });
  await until(async () => (await admin.servers()).filter(({ role }) => role === 'voter').length === 3, 'three voters');
  const members = await admin.servers();
  const idOf = (wanted: string): bigint => members.find(member => member.address === wanted)!.id;
  const leads = (wanted: string): Promise<void> =>
    until(async () => {
      if ((await admin.leader()).address === wanted) return true;
      return admin.transfer(idOf(wanted)).then(
        () => false,
        () => false,
      );
    }, `${wanted} leads`);
  await leads(servers[0]);
  await application.transaction([INSERT, 'first']);
  await leads(address);
  const direct = await Connection.open(bind, 'app.db');
  t.after(() => direct.close());
  await direct.query(ALL);
  proxy.hold();
  direct.call({ kind: 'transfer', id: idOf(servers[0]) }).catch(() => {});
  await until(
    () =>
      Connection.open(servers[0], 'app.db').then(
        connection => (connection.close(), true),
        () => false,
      ),
    'the first server leads',
  );
  const other = await connect({ servers: [servers[0]], database: 'app.db' });
  await other.exec(INSERT, ['acknowledged']);
  await other.close();
  return application;
}

test('a transaction does not run on the replica of a node that was deposed', async t => {
  const application = await deposed(t);
  await application.transaction([INSERT, 'second']);
  assert.deepEqual(await application.run(ALL), [['first'], ['acknowledged'], ['second']]);
  assert.deepEqual(await application.run('PRAGMA integrity_check'), [['ok']]);
});

for (const [leader, other] of [
  ['this version', 'the last release'],
  ['the last release', 'this version'],
] as const) {
  fullTest(`primary and secondary processes of ${other} ship pages to a leader of ${leader}`, async t => {
    const packages = { 'this version': ROOT, 'the last release': lastReleaseDirectory() };
    const join = await addresses(2);
    const [first, second] = join.map(address => ({ address, join, directory: temporaryDirectory(t) }));
    const primaries = [new SyncClient(t, first!, packages[leader]), new SyncClient(t, second!, packages[other])];
    await Promise.all(primaries.map(primary => primary.run('CREATE TABLE IF NOT EXISTS t (v)')));
    const all = [...primaries, ...[first!, second!].map(options => new SyncClient(t, options, packages[other]))];
    // The leader does not know this function, so the transaction must run in the application.
    const add = ['INSERT INTO t SELECT twice(count(*)) FROM t'] as const;
    await Promise.all(
      all.map(async application => {
        for (let i = 0; i < 10; i++) await application.transaction(add);
      }),
    );
    const [rows] = await all[0]!.transaction(['SELECT v FROM t']);
    assert.deepEqual(
      rows,
      Array.from({ length: 40 }, (_, i) => [2 * i]),
    );
    assert.equal((await administer({ servers: join }).leader()).address, join[0]);
  });
}
