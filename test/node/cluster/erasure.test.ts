/** Erasure on real files. `test/simulation/tenants` adds faults. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { connectMany, type Databases } from '../../../src/client/index.ts';
import { TestCluster, type Member, type MemberOptions } from '../../support/cluster/cluster.ts';
import { filesContaining } from '../../support/file-search.ts';
import { until, within } from '../../support/wait.ts';

const SECRET = 'a-private-remark';
const PAGED: MemberOptions = {
  engine: { flushBytes: 4096, spillBytes: 16_384, cacheBytes: 65_536 },
  snapshotThreshold: 3,
};

const copiesOn = ({ directory }: Member): string[] => filesContaining(directory, SECRET);

async function start(t: TestContext, voters: number, options: MemberOptions): Promise<[TestCluster, Databases]> {
  const cluster = await TestCluster.start(t, voters, options);
  const tenants = await connectMany({ servers: cluster.servers });
  t.after(() => tenants.close({ timeoutMs: 100 }));
  for (const [name, text] of Object.entries({ leaving: SECRET, staying: 'kept' })) {
    await tenants.get(name).exec('CREATE TABLE t (v)');
    for (let i = 0; i < 4; i++) await tenants.get(name).sql`INSERT INTO t VALUES (${text.repeat(3000)})`;
  }
  await until(() => cluster.members.every(member => copiesOn(member).length > 0), 'each member stores the text');
  return [cluster, tenants];
}

for (const [storage, options] of Object.entries({ memory: {}, 'the page file': PAGED })) {
  test(`erases a database in ${storage} after a failover, and the old leader follows when it returns`, async t => {
    const [cluster, tenants] = await start(t, 3, options);
    // A new leader allows deletions while its predecessor is down only if it has had entries from it, with a matching cluster id.
    await until(
      () => cluster.members.every(({ node }) => node.clusterId !== undefined),
      'each member has the cluster id',
    );
    // Shorten the wait for a member only now, because role management would race with the promotions of `start`.
    for (const member of cluster.members) await member.stop();
    for (const member of cluster.members) await member.start({ roles: { replaceAfterMs: 1000 } });
    const down = await cluster.leader();
    await until(
      () => cluster.members.every(({ node }) => node.leader?.address === down.address),
      'each member knows the leader',
    );
    await down.stop();
    const { erased, unreached } = await within(tenants.delete('leaving', { erase: true }), 'the erasure');
    assert.deepEqual(
      erased,
      cluster.running.map(({ address }) => address),
    );
    assert.deepEqual(unreached, [{ address: down.address, reason: 'down' }]);
    assert.deepEqual(cluster.running.flatMap(copiesOn), []);

    await tenants.get('leaving').exec("CREATE TABLE t AS SELECT 'next owner' AS v");
    assert.notDeepEqual(copiesOn(down), []);
    await down.start();
    await until(() => down.news.some(line => line.startsWith('erased databases')), 'the old leader has erased');
    assert.deepEqual(copiesOn(down), []);
    assert.ok(Buffer.from(await cluster.same('leaving')).includes('next owner'));
    assert.ok(Buffer.from(await cluster.same('staying')).includes('kept'));
  });
}

test('stays pending for a reader of the database, but not for other readers or subscriptions', async t => {
  const [cluster, tenants] = await start(t, 1, PAGED);
  const [member] = cluster.members as [Member];
  const db = tenants.get('leaving');
  const local = await member.node.connect('leaving', { reads: 'local' });
  t.after(() => local.close());
  await local.sql`SELECT * FROM t`;
  const feed = db.changes({ initial: true });
  await feed.next();
  void (async () => {
    for await (const _event of feed);
  })().catch(() => {});
  const whileReading = (name: string, work: () => Promise<void>): Promise<void> =>
    tenants.get(name).transaction(
      async transaction => {
        const rows = await transaction.sql`SELECT * FROM t`;
        await work();
        assert.deepEqual(await transaction.sql`SELECT * FROM t`, rows);
      },
      { mode: 'deferred' },
    );

  await whileReading('staying', async () => {
    await tenants.get('staying').exec('UPDATE t SET v = upper(v)');
    await whileReading('leaving', async () => {
      const ending = new AbortController();
      const onWait = (_: string, reason = ''): void => void (reason.includes('reading') && ending.abort());
      const pending = { code: 'ABORTED', message: /is deleted, but its erasure is pending.*still reading/ };
      await assert.rejects(
        within(cluster.admin.erase('leaving', { signal: ending.signal, onWait }), 'the wait'),
        pending,
      );
    });
    await within(cluster.admin.erase('leaving'), 'the repeated erasure');
    assert.deepEqual(copiesOn(member), []);
  });
});

test('names spares and files that were set aside, and keeps a frozen name frozen', async t => {
  const [cluster, tenants] = await start(t, 1, {});
  const [{ address, directory }] = cluster.members as [Member];
  const spare = await cluster.join('spare');
  writeFileSync(path.join(directory, 'torn-open-1'), SECRET);
  await tenants.cluster.freeze('leaving');
  await tenants.delete('leaving');
  await assert.rejects(tenants.delete('leaving'), { sqliteName: 'SQLITE_CANTOPEN' });
  const { unreached, setAside } = await within(tenants.delete('leaving', { erase: true }), 'the erasure');
  assert.deepEqual(unreached, [{ address: spare.address, reason: 'spare' }]);
  assert.deepEqual(setAside, [{ address, file: 'torn-open-1' }]);
  assert.deepEqual(filesContaining(directory, SECRET), ['torn-open-1']);
  assert.deepEqual(await tenants.cluster.frozen(), ['leaving']);

  await assert.rejects(tenants.cluster.erase('dqlite-node-rights'), /cannot be erased/);
  await assert.rejects(tenants.cluster.erase(''), /must not be empty/);
  await assert.rejects(tenants.delete('staying', { erased: true } as object), /does not accept the option "erased"/);
});

test('does not confuse a name that starts with a byte order mark with another tenant', async t => {
  const [, tenants] = await start(t, 1, {});
  const name = '\uFEFFstaying';
  await tenants.get(name).exec('CREATE TABLE t (v)');
  await within(tenants.delete(name, { erase: true }), 'the erasure');
  assert.deepEqual(await tenants.cluster.frozen(), []);
  assert.equal((await tenants.get('staying').sql`SELECT 1 FROM t`).length, 4);
  await assert.rejects(tenants.delete(name), { sqliteName: 'SQLITE_CANTOPEN' });
});
