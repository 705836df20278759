/** A deleted database leaves nothing behind: no parsed schema, and no entry in the list of databases. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { until, within } from '../../support/wait.ts';

const DELETE = 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT';
const OLD = "CREATE TABLE note (body); CREATE TABLE account (name); INSERT INTO note VALUES ('old')";
/** As many schema changes as `OLD`, so it reaches the same cookie. The tables swap their root pages. */
const NEW =
  "BEGIN; CREATE TABLE account (name); CREATE TABLE note (text, tag); INSERT INTO note VALUES ('new', 1); COMMIT";
const NOTES = 'SELECT * FROM note';

for (const deleter of ['this node', 'another node']) {
  test(`after ${deleter} deletes a database and it is recreated, every reader uses the new schema`, async t => {
    const cluster = await TestCluster.start(t, 2);
    const [a, b] = [await cluster.leader(), await cluster.follower()];
    const run = async (sql: string): Promise<void> => {
      const db = await cluster.client('app');
      await db.exec(sql);
      await db.close();
    };
    const isDropped = async (): Promise<boolean> =>
      (await cluster.admin.dump('app', b.address).catch(() => [])).length === 0;
    await run(OLD);
    const local = await a.node.connect('app', { reads: 'local' });
    const live = local.sql`SELECT * FROM note`.live();
    const readers = {
      local: () => local.query(NOTES),
      live: async () => (await within(live.next(), 'a result')).value,
    };
    for (const read of Object.values(readers)) assert.deepEqual(await read(), [{ body: 'old' }]);
    const quoted = (): Promise<unknown> => local.query('SELECT "body" FROM note');
    assert.deepEqual(await quoted(), [{ body: 'old' }]);
    if (deleter === 'another node') await cluster.admin.transfer(b.id);
    await run(DELETE);
    if (deleter === 'this node') await cluster.admin.transfer(b.id);
    await until(isDropped, 'the new leader drops the database');
    await run(NEW);
    await cluster.admin.transfer(a.id);
    await run('DELETE FROM account');
    await assert.rejects(quoted, /no such column/);
    for (const [name, read] of Object.entries(readers)) assert.deepEqual(await read(), [{ text: 'new', tag: 1 }], name);
    await local.close();
  });
}

test('a database that was deleted while it was open stays deleted after a restart', async t => {
  const cluster = await TestCluster.start(t, 1);
  const [kept, deleted] = [await cluster.client('kept'), await cluster.client('deleted')];
  for (const db of [kept, deleted]) await db.exec(OLD);
  await deleted.exec(DELETE);
  const member = await cluster.leader();
  await member.stop();
  await member.start();
  const names = async (): Promise<string[]> => (await cluster.admin.databases()).map(({ name }) => name).toSorted();
  assert.deepEqual(await names(), ['kept']);
  await deleted.exec(NEW);
  assert.deepEqual(await names(), ['deleted', 'kept']);
});
