/** Databases that are only a name and a version in the page file. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { DatabaseCatalog } from '../../../src/core/engine/database/catalog.ts';
import { IDLE_MS, insertRows, PagedWorld } from './paged-world.ts';

const NAMES = ['a', 'b', 'c'];
const COUNT = 'SELECT count(*) FROM t';
const DELETE = ['BEGIN IMMEDIATE', 'PRAGMA delete_database', 'COMMIT'];

/** Creates the databases, and waits until they are dormant on all nodes. */
async function prepare(t: TestContext, world: PagedWorld, rows: number): Promise<void> {
  const { mock } = t.mock.method(DatabaseCatalog.prototype, 'makeDormant');
  for (const name of NAMES) await world.fill(name, rows);
  await world.replaceSnapshots();
  await world.sleep(IDLE_MS);
  const catalogs = new Set(mock.calls.map(call => call.this as DatabaseCatalog));
  assert.equal(catalogs.size, world.nodes.length);
  for (const { active } of catalogs) assert.ok(NAMES.every(name => !active.has(name)));
}

const listed = async ({ cluster }: PagedWorld): Promise<string[]> =>
  (await cluster.databases()).map(({ name }) => name);

test('dormant (unloaded) databases are listed, dumped and kept in snapshots', t =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(t, world, 10);
    assert.deepEqual(await listed(world), [...NAMES, 'filler']);
    // Other writes take over every slot that is not protected.
    await world.fill('other', 50);
    await world.replaceSnapshots();
    await world.exec('other', insertRows(51, 100));
    const dump = await world.dump(node, 'a');
    assert.ok(dump instanceof Buffer && dump.includes('row-10-'));
    await node.stop();
    await node.start();
    assert.deepEqual(await listed(world), [...NAMES, 'filler', 'other']);
    assert.deepEqual(await world.dump(node, 'a'), dump);
    for (const name of NAMES) assert.equal(await world.query(name, COUNT), 10n);
  }));

test('dormant (unloaded) databases are included in a full snapshot once the data no longer needs a page file', t =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(t, world, 10);
    await node.stop();
    await node.start({ engine: { flushBytes: 2 ** 26 } });
    await world.replaceSnapshots();
    await node.stop();
    assert.ok(!node.names.includes('pages'));
    await node.start();
    for (const name of NAMES) assert.equal(await world.query(name, COUNT), 10n);
  }));

test('a follower loads a dormant database when a log entry writes to it', t =>
  PagedWorld.run(3, async world => {
    await prepare(t, world, 10);
    await world.exec('a', insertRows(11, 11));
    await world.exec('b', insertRows(11, 40));
    await world.exec('c', ...DELETE);
    for (const name of ['a', 'b']) await world.converged(name);
    await world.leader!.stop();
    assert.equal(await world.query('a', COUNT), 11n);
    assert.equal(await world.query('b', 'PRAGMA integrity_check'), 'ok');
    assert.deepEqual(await listed(world), ['a', 'b', 'filler']);
  }));

for (const [format, flushBytes] of [
  ['a root file', 2 ** 15],
  ['a full snapshot', 2 ** 26],
] as const) {
  test(`a snapshot that is installed as ${format} replaces and deletes dormant databases`, t =>
    PagedWorld.run(3, async world => {
      await prepare(t, world, 10);
      const behind = world.follower;
      await behind.stop();
      await world.exec('c', ...DELETE);
      // The leader keeps the log for a member until it is larger than the databases.
      for (let round = 0; round < 10; round++) await world.exec('a', `UPDATE t SET body = body || '${round}'`);
      await world.replaceSnapshots();
      await behind.start({ engine: { flushBytes } });
      await behind.logged(/a snapshot is being received/);
      for (const name of ['a', 'b']) await world.converged(name);
      await world.cluster.transfer(behind.node!.id);
      await world.until(() => world.leader === behind, 'the member leads');
      assert.deepEqual(await listed(world), ['a', 'b', 'filler']);
    }));
}
