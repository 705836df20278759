/** Forks that share the pages of their source. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { PERMISSIONS_DATABASE } from '../../../src/base/lib/internal-databases.ts';
import { forkInstantly } from '../../../src/recovery/index.ts';
import { SQLITE_CANTOPEN, SQLITE_FULL, SQLITE_PERM } from '../../../src/base/lib/sqlite-codes.ts';
import { PageStorage } from '../../../src/core/log/page-storage.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { IDLE_MS, insertRows, PagedWorld } from './paged-world.ts';

const ROWS = 600;
const COUNT = 'SELECT count(*) FROM t';

function fork(world: PagedWorld, source: string, database: string): Promise<number | undefined> {
  const servers = world.nodes.map(({ address }) => address);
  return world.answered(forkInstantly(source, { host: world.clientHost, servers, database }), 'the fork');
}

test('a fork shares the pages of its source, and both then change independently', () =>
  PagedWorld.run(3, async world => {
    await world.fill('a', ROWS);
    await world.replaceSnapshots();
    await world.exec('a', "UPDATE t SET body = 'before' WHERE id = 1");
    const early = await world.connect('b');
    assert.deepEqual(await early.query('SELECT name FROM sqlite_schema'), []);
    assert.ok((await fork(world, 'a', 'b'))! > 0);
    assert.deepEqual(await early.query('SELECT body FROM t WHERE id = 1'), [['before']]);
    early.close();
    await world.exec('b', 'DELETE FROM t WHERE id = 2');
    await world.replaceSnapshots();
    for (const node of world.nodes) assert.ok(node.file().size < 1.5 * ROWS * PAGE_SIZE);
    assert.equal(await world.query('a', COUNT), BigInt(ROWS));
    await world.exec('a', "UPDATE t SET body = 'after'", 'VACUUM');
    await world.replaceSnapshots();
    await world.sleep(IDLE_MS);
    for (const node of world.nodes) node.cutPower();
    await Promise.all(world.nodes.map(node => node.start()));
    assert.equal(await world.query('b', 'PRAGMA integrity_check'), 'ok');
    assert.equal(await world.query('b', "SELECT count(*) FROM t WHERE body LIKE 'row-%'"), BigInt(ROWS - 2));
    await world.converged('b');
  }));

test('a member that was down catches up on a fork of a dormant database and on later writes to the fork', () =>
  PagedWorld.run(
    3,
    async world => {
      await world.fill('a', 40);
      await world.replaceSnapshots();
      await world.sleep(IDLE_MS);
      const behind = world.follower;
      await behind.stop();
      await fork(world, 'a', 'b');
      await world.exec('b', insertRows(41, 42));
      await fork(world, 'b', 'c');
      await behind.start();
      await world.converged('c');
      assert.equal(await world.query('c', COUNT), 42n);
    },
    { snapshotTrailing: 1000 },
  ));

test('a fork has the committed state of its source, and waits for the write lock of its target', () =>
  PagedWorld.run(1, async world => {
    await world.fill('a', 3);
    const [writer, holder] = [await world.connect('a'), await world.connect('b')];
    await writer.exec(`BEGIN; ${insertRows(4, 5)}`);
    await holder.exec('BEGIN; CREATE TABLE mine (a)');
    const [waiting, free] = [fork(world, 'a', 'b'), fork(world, 'a', 'c')];
    assert.ok((await free)! > 0);
    await holder.exec('COMMIT');
    assert.equal(await waiting, undefined, 'the target is no longer empty');
    await writer.exec('COMMIT');
    assert.equal(await world.query('c', COUNT), 3n);
    assert.equal(await world.query('b', 'SELECT group_concat(name) FROM sqlite_schema'), 'mine');
  }));

test('a fork fails if the source is missing, permission is denied, or the size limit is exceeded', () =>
  PagedWorld.run(
    1,
    async world => {
      await world.fill('a', 40);
      await assert.rejects(fork(world, 'missing', 'b'), { sqliteCode: SQLITE_CANTOPEN, message: /does not exist/ });
      await assert.rejects(fork(world, 'a', ':memory:'), { sqliteCode: SQLITE_CANTOPEN });
      await assert.rejects(fork(world, 'a', PERMISSIONS_DATABASE), { sqliteCode: SQLITE_PERM });
      const outcomes = await Promise.allSettled([fork(world, 'a', 'b'), fork(world, 'a', 'c')]);
      const codes = outcomes.map(outcome => (outcome.status === 'rejected' ? outcome.reason.sqliteCode : 0));
      assert.deepEqual(new Set(codes), new Set([0, SQLITE_FULL]));
    },
    { engine: { maxDatabaseBytes: 100 * PAGE_SIZE } },
  ));

test('a fork replaces a larger database whose tables were dropped', () =>
  PagedWorld.run(3, async world => {
    await world.fill('a', 20);
    await fork(world, 'a', 'b');
    await world.exec('b', insertRows(21, 40), 'DROP TABLE t');
    assert.ok((await fork(world, 'a', 'b'))! > 0);
    await world.exec('b', insertRows(21, 22));
    assert.equal(await world.query('b', COUNT), 22n);
    assert.equal(await world.query('b', 'PRAGMA integrity_check'), 'ok');
    await world.converged('b');
  }));

test('forks do not delay the reuse of free slots or make the scrub read shared pages repeatedly', () =>
  PagedWorld.run(1, async (world, node) => {
    const FORKS = 30;
    await world.fill('a', 2100);
    await world.fill('busy', 40);
    await world.replaceSnapshots();
    for (let i = 0; i < FORKS; i++) await fork(world, 'a', `copy-${i}`);
    await world.replaceSnapshots();
    const { size } = node.file();
    for (let round = 0; round < 40; round++) {
      await world.exec('busy', 'UPDATE t SET body = randomblob(3000)');
      await world.sleep(500);
    }
    assert.ok(node.file().size < 1.25 * size, `the file grew from ${size} to ${node.file().size} bytes`);

    const verified = mock.method(PageStorage.prototype, 'verifyTable', async () => {});
    for (let hours = 0; hours < 24; hours++) {
      node.host.clock.stepWallClock(3_600_000);
      await world.sleep(1000);
    }
    verified.mock.restore();
    // Each fork has its own first table, and shares the other four.
    const tables = verified.mock.callCount();
    assert.ok(tables >= FORKS + 5 && tables < 2 * FORKS, `${tables} tables were verified`);
  }));

test('a snapshot sends and stores pages shared by forks only once', () =>
  PagedWorld.run(3, async world => {
    const member = world.follower;
    await member.stop();
    await world.fill('a', ROWS);
    await world.replaceSnapshots();
    for (const copy of ['b', 'c', 'd']) await fork(world, 'a', copy);
    await world.exec('b', "UPDATE t SET body = 'changed' WHERE id IN (3, 550)", insertRows(ROWS + 1, ROWS + 9));
    await fork(world, 'b', 'e');
    await world.replaceSnapshots();
    // A new leader has no log for the member.
    const others = world.nodes.filter(node => node !== member);
    await Promise.all(others.map(node => node.stop()));
    await Promise.all(others.map(node => node.start()));
    await world.replaceSnapshots();
    await member.start();
    await member.logged(/installed a snapshot from another node/);
    const [, bytes] = /a snapshot is being received.*"bytes":(\d+)/.exec(member.records.join('\n'))!;
    assert.ok(Number(bytes) < 1.2 * ROWS * PAGE_SIZE, `${bytes} bytes were sent`);
    assert.ok(member.file().size < 1.5 * ROWS * PAGE_SIZE);
    member.cutPower();
    await member.start();
    for (const database of 'abcde') await world.converged(database);
  }));
