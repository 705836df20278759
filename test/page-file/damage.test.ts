/** A page file with flipped bits, and one that is missing or cut short. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SQLITE_IOERR_READ } from '../../src/lib/sqlite-codes.ts';
import { PAGES } from '../../src/log/index.ts';
import { PAGE_SIZE } from '../../src/pages/index.ts';
import { DIRECTORY } from '../simulation/node-world.ts';
import { IDLE_MS, insertRows, PagedWorld, type PagedNode } from './paged-world.ts';

const ROWS = 40;
const BAD_ROW = 20;
const HOUR_MS = 3_600_000;
const UNREADABLE = { sqliteCode: SQLITE_IOERR_READ, message: /the file "pages" has a wrong checksum/ };
const MUST_RESTORE = /the page file is damaged.*dqlite-node restore/;
const MUST_REJOIN = /the page file is damaged.*--join/;

const lengthOf = (id: number): string => `SELECT length(body) FROM t WHERE id = ${id}`;

/** Leaves database `a` only in the page file. */
async function prepare(world: PagedWorld): Promise<void> {
  await world.fill('a', ROWS);
  await world.replaceSnapshots();
  await world.sleep(IDLE_MS);
}

/** Restarts a damaged member, which must replace its data. */
async function rejoin(world: PagedWorld, member: PagedNode): Promise<void> {
  await member.stop();
  // The simulated disk cannot move files to another directory.
  const { files } = member.host;
  const rename = files.rename.bind(files);
  files.rename = (from, to) => (/damaged-\d+\//.test(to) ? files.remove(from) : rename(from, to));
  await member.start();
  await member.logged(/the data of this node is damaged: it was moved aside/);
  await world.converged('a');
  assert.ok(!member.names.includes('pages-suspect'));
}

test('a damaged page fails only the statements that need it, and a single node still starts', () =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(world);
    node.damageRow(BAD_ROW);
    for (let starts = 0; starts < 2; starts++) {
      await assert.rejects(world.query('a', lengthOf(BAD_ROW)), UNREADABLE);
      await assert.rejects(world.exec('a', "UPDATE t SET body = 'x'"), UNREADABLE);
      assert.match(String(await world.dump(node, 'a')), /DqliteError/);
      assert.equal(await world.query('a', lengthOf(1)), 3006n);
      await world.exec('a', insertRows(100 + starts, 100 + starts));
      await node.logged(MUST_RESTORE);
      await world.replaceSnapshots();
      await node.stop();
      node.records.length = 0;
      await node.start();
    }
    assert.equal(await world.query('a', 'SELECT max(id) FROM t'), 101n);
  }));

test('a damaged table fails only the statements that need its pages', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.exec('a', 'CREATE TABLE early AS SELECT 7');
    await world.fill('a', 600);
    // A start reads the last table of the file, which is one of these.
    await world.fill('b', 600);
    await world.replaceSnapshots();
    await node.stop();
    node.flipBit(node.stored('a').root[2]! * PAGE_SIZE + 5);
    await node.start();
    await assert.rejects(world.query('a', lengthOf(590)), UNREADABLE);
    assert.equal(await world.query('a', 'SELECT * FROM early'), 7n);
    assert.equal(await world.query('b', 'PRAGMA integrity_check'), 'ok');
    await node.logged(MUST_RESTORE);
  }));

test('the scrub finds a damaged page that nobody reads within a day', () =>
  PagedWorld.run(1, async (world, node) => {
    const passDay = async (): Promise<void> => {
      for (let hours = 0; hours < 24; hours++) {
        node.host.clock.moveWall(HOUR_MS);
        await world.sleep(1000);
      }
    };
    await prepare(world);
    await passDay();
    assert.ok(!node.records.some(record => MUST_RESTORE.test(record)));
    node.damageRow(BAD_ROW);
    await passDay();
    assert.ok(node.records.some(record => MUST_RESTORE.test(record)));
  }));

test('a leader with a damaged page hands over, and replaces its data after a restart', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.leader!;
    damaged.damageRow(BAD_ROW);
    await assert.rejects(world.query('a', lengthOf(BAD_ROW)), UNREADABLE);
    await damaged.logged(MUST_REJOIN);
    await world.until(() => (world.leader ?? damaged) !== damaged, 'another node leads');
    assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
    await rejoin(world, damaged);
  }));

test('a follower that cannot wake a damaged database stops, and replaces its data after a restart', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.follower;
    damaged.damageFirstPage('a');
    await world.exec('a', "UPDATE t SET body = 'x' WHERE id = 1");
    await world.until(() => damaged.failure !== undefined, 'the follower stops');
    await damaged.logged(MUST_REJOIN);
    await rejoin(world, damaged);
  }));

test('a damaged page is not sent in a snapshot', () =>
  PagedWorld.run(3, async world => {
    const [damaged, behind] = [world.leader!, world.follower];
    await behind.stop();
    await world.fill('a', ROWS);
    // The leader keeps the log for a member until it is larger than the databases.
    await world.exec('a', "UPDATE t SET body = body || 'x'", "UPDATE t SET body = body || 'y'");
    await world.replaceSnapshots();
    damaged.damageRow(BAD_ROW);
    await behind.start();
    await damaged.logged(/a snapshot could not be sent.*wrong checksum/);
    await world.until(() => (world.leader ?? damaged) !== damaged, 'another node leads');
    const healthy = world.nodes.find(node => node !== damaged && node !== behind)!;
    await world.converged('a', [healthy, behind]);
  }));

test('a page that is damaged after it has spilled is not replicated', () =>
  PagedWorld.run(3, async world => {
    await world.fill('a', 1);
    const damaged = world.leader!;
    const client = await world.connect('a');
    await client.exec('BEGIN');
    // SQLite writes pages before the commit only if they exceed its cache of 1 MiB.
    await client.exec(insertRows(2, 400));
    damaged.damageRow(BAD_ROW);
    await assert.rejects(world.answered(client.exec('COMMIT'), 'COMMIT'));
    assert.match(String(damaged.failure), /wrong checksum/);
    await damaged.stop();
    await damaged.start();
    await world.converged('a');
    assert.equal(await world.query('a', 'SELECT count(*) FROM t'), 1n);
  }));

const ACCIDENTS: Readonly<Record<string, readonly [cause: (node: PagedNode) => unknown, message: RegExp]>> = {
  'is missing': [({ host }) => host.files.remove(`${DIRECTORY}/${PAGES}`), /the file "pages" is missing/],
  'is empty': [node => node.file().truncate(0), /the file "pages" has a wrong checksum/],
  'is cut short': [node => node.file().truncate((ROWS - 1) * PAGE_SIZE), /the file "pages" has a wrong checksum/],
  'has a damaged page that the start needs': [node => node.damageFirstPage('tiny'), /has a wrong checksum/],
};

for (const [what, [cause, message]] of Object.entries(ACCIDENTS)) {
  test(`a start changes nothing and reports damage if the page file ${what}`, () =>
    PagedWorld.run(1, async (world, node) => {
      // A database of one page is never dormant, so the start reads it.
      await world.exec('tiny', 'PRAGMA user_version = 1');
      await world.fill('early', 10);
      await world.replaceSnapshots();
      await prepare(world);
      await node.stop();
      await cause(node);
      const before = node.directory;
      await assert.rejects(node.start(), { code: 'DAMAGED', message });
      assert.deepEqual(node.directory, before);
    }));
}

test('a damaged root file is replaced by the older one and the log', () =>
  PagedWorld.run(
    1,
    async (world, node) => {
      await prepare(world);
      await node.stop();
      node.flipBit(20, node.newestSnapshot);
      await node.start();
      await node.logged(/a damaged snapshot was moved aside/);
      await world.replaceSnapshots();
      assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
      assert.equal(await world.query('filler', 'SELECT count(*) FROM t'), 30n);
    },
    { snapshotTrailing: 1000 },
  ));

test('the pages converted from a damaged snapshot do not stay in the page file', () =>
  PagedWorld.run(
    1,
    async (world, node) => {
      await world.fill('a', 600);
      // The start converts the first MiB of the compressed file before it finds the damage.
      await world.exec('a', 'UPDATE t SET body = randomblob(3000)');
      await world.replaceSnapshots();
      await node.stop();
      node.flipBit(node.file(node.newestSnapshot).size - 1, node.newestSnapshot);
      await node.start();
      await node.logged(/a damaged snapshot was moved aside/);
      assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
      await world.exec('a', 'DELETE FROM t WHERE id > 10', 'VACUUM');
      await world.until(() => node.file().size < 100 * PAGE_SIZE, 'the page file shrinks');
    },
    { snapshotTrailing: 1000, engine: { flushBytes: 2 ** 26 } },
  ));
