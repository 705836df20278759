/** A page file with flipped bits, and one that is missing or cut short. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { Client } from '../../../src/client/index.ts';
import { SQLITE_IOERR_READ } from '../../../src/base/lib/sqlite-codes.ts';
import { Log, PAGE_FILE } from '../../../src/core/log/index.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { DIRECTORY } from '../../simulation/node-world.ts';
import { IDLE_MS, insertRows, PagedWorld, type PagedNode } from './paged-world.ts';

const ROWS = 40;
const BAD_ROW = 20;
const HOUR_MS = 3_600_000;
const UNREADABLE = { sqliteCode: SQLITE_IOERR_READ, message: /the file "pages" has a wrong checksum/ };
const MUST_RESTORE = /the page file is damaged.*dqlite-node restore/;
const AWAITS_REPAIR = /the page file is damaged.*the leader replaces the data/;
const REPAIRED = /the damaged data was replaced/;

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

test('a damaged page table fails only the statements that need its pages', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.exec('a', 'CREATE TABLE early AS SELECT 7');
    await world.fill('a', 600);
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

test('a single node starts although the last page table in the file is damaged', () =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(world);
    await node.stop();
    const last = ['a', 'filler'].toSorted((a, b) => node.stored(b).root[0]! - node.stored(a).root[0]!);
    node.flipBit(node.stored(last[0]!).root[0]! * PAGE_SIZE + 5);
    await node.start();
    await node.logged(MUST_RESTORE);
    assert.equal(await world.query(last[1]!, 'PRAGMA integrity_check'), 'ok');
  }));

test('the background scrub detects damage to an unread page within a day', () =>
  PagedWorld.run(1, async (world, node) => {
    const passDay = async (): Promise<void> => {
      for (let hours = 0; hours < 24; hours++) {
        node.host.clock.stepWallClock(HOUR_MS);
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

/** Waits until a member has been repaired in place, and checks that the result survives a power failure. */
async function repaired(world: PagedWorld, member: PagedNode): Promise<void> {
  const { id } = member.node!;
  await member.logged(AWAITS_REPAIR);
  await member.logged(REPAIRED);
  assert.equal(member.node!.role, 'voter');
  await world.converged('a');
  await world.replaceSnapshots();
  assert.equal(member.records.filter(record => AWAITS_REPAIR.test(record)).length, 1);
  assert.deepEqual((await world.answered(member.node!.status(), 'the status')).problems, []);
  member.cutPower();
  await member.start();
  await world.converged('a');
  assert.equal(member.node!.id, id);
}

test('a leader with a damaged page transfers leadership and is repaired by the next leader', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.leader!;
    damaged.damageRow(BAD_ROW);
    await assert.rejects(world.query('a', lengthOf(BAD_ROW)), UNREADABLE);
    await world.until(() => (world.leader ?? damaged) !== damaged, 'another node leads');
    assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
    await repaired(world, damaged);
  }));

test('a repair waits while the cluster needs the damaged member for its quorum', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const [damaged, down] = world.nodes.filter(node => node !== world.leader) as [PagedNode, PagedNode];
    down.cutPower();
    damaged.damageRow(BAD_ROW);
    assert.match(String(await world.dump(damaged, 'a')), /DqliteError/);
    await damaged.logged(AWAITS_REPAIR);
    await world.replaceSnapshots();
    assert.ok(!damaged.records.some(record => REPAIRED.test(record)));
    await down.start();
    await repaired(world, damaged);
  }));

test('a damaged member without disk space for a repair keeps following, and is repaired when it has space', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.follower;
    const { disk } = damaged.host.files;
    disk.capacity = disk.usedBytes + (ROWS - 5) * PAGE_SIZE;
    const { size } = damaged.file();
    damaged.damageRow(BAD_ROW);
    await world.dump(damaged, 'a');
    await damaged.logged(/a snapshot could not be received/);
    assert.equal(damaged.file().size, size);
    await world.exec('b', 'CREATE TABLE t (a)');
    await world.sleep(2000);
    assert.deepEqual(await world.dump(damaged, 'b'), await world.dump(world.leader!, 'b'));
    await world.sleep(120_000);
    const attempts = damaged.records.filter(record => /not be received.*bytes of free disk space/.test(record));
    assert.equal(attempts.length, 2);
    disk.capacity = Infinity;
    await repaired(world, damaged);
  }));

test('live queries and change feeds fail over from a member whose repair is slow', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    await world.exec('b', 'CREATE TABLE t (a)');
    const damaged = world.follower;
    const connect = (): Client => Client.create({ servers: [damaged.address], database: 'b' }, world.clientHost);
    const count = (): AsyncGenerator<unknown[], void> => connect().sql`SELECT count(*) AS n FROM t`.live();
    const [running, feed] = [count(), connect().changes()];
    await Promise.all([running.next(), feed.next()]);
    mock.method(Log.prototype, 'receiveSnapshot', () => new Promise(() => {}), { times: 1 });
    damaged.records.length = 0;
    damaged.damageRow(BAD_ROW);
    await world.dump(damaged, 'a');
    await damaged.logged(/a snapshot is being received/);
    await world.exec('b', 'INSERT INTO t VALUES (1)');
    const all = Promise.all([count().next(), running.next(), feed.next()]);
    const [first, changed, event] = await world.answered(all, 'the new row', 15_000);
    assert.deepEqual([first.value, changed.value], [[{ n: 1 }], [{ n: 1 }]]);
    assert.deepEqual([event.value!.reset, event.value!.changes.length], [false, 1]);
  }));

test('in a two-member cluster, the only voter restarts with a damaged page and is repaired as a standby', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.leader!;
    const [other, removed] = world.nodes.filter(node => node !== damaged) as [PagedNode, PagedNode];
    const { id } = removed.node!;
    await removed.stop();
    await world.answered(world.cluster.remove(id), 'the removal');
    await world.answered(world.cluster.assign(other.node!.id, 'standby'), 'the demotion');
    damaged.damageRow(BAD_ROW);
    await world.dump(damaged, 'a');
    await damaged.logged(/the page file is damaged/);
    // A running standby would take over the vote.
    await other.stop();
    await damaged.stop();
    damaged.records.length = 0;
    await damaged.start();
    await other.start();
    assert.equal(await world.query('a', lengthOf(1)), 3006n);

    await world.dump(damaged, 'a');
    await damaged.logged(/the page file is damaged.*cluster assign/);
    await world.answered(world.cluster.assign(other.node!.id, 'voter'), 'the promotion');
    await world.until(() => world.leader === other, 'the other member leads');
    await world.answered(world.cluster.assign(damaged.node!.id, 'standby'), 'the demotion');
    await damaged.logged(REPAIRED);
    await world.converged('a', [damaged, other]);
  }));

test('two damaged members of three are repaired one after the other', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = [world.follower, world.leader!];
    for (const member of damaged) member.damageRow(BAD_ROW);
    for (const member of damaged) await world.dump(member, 'a');
    for (const member of damaged) await member.logged(REPAIRED);
    await world.converged('a');
  }));

test('a member whose directory is marked as having suspect pages rejoins with fresh data', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.follower;
    damaged.damageRow(BAD_ROW);
    const { files } = damaged.host;
    await (await files.open(`${DIRECTORY}/pages-suspect`, { mode: 'create' })).close();
    await files.syncDirectory(DIRECTORY);
    await rejoin(world, damaged);
  }));

test('a follower that stops because it cannot read a table of the page file rejoins after a restart', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.follower;
    damaged.mayCrash = true;
    damaged.host.files.inject({ code: 'EIO', at: 1, repeat: true, kinds: ['read'], file: PAGE_FILE });
    await world.exec('a', "UPDATE t SET body = 'x' WHERE id = 1");
    await world.until(() => damaged.failure !== undefined, 'the follower stops');
    await damaged.logged(AWAITS_REPAIR);
    damaged.damageFirstPage('a');
    await rejoin(world, damaged);
  }));

test('a follower that cannot load a damaged dormant database keeps running and is repaired', () =>
  PagedWorld.run(3, async world => {
    await prepare(world);
    const damaged = world.follower;
    damaged.damageFirstPage('a');
    await world.exec('a', "UPDATE t SET body = 'x' WHERE id = 1");
    await repaired(world, damaged);
  }));

/** Restarts a node so that it splits transactions into parts, and takes no snapshot for some seconds. */
async function keepLog(world: PagedWorld, node: PagedNode): Promise<void> {
  await node.stop();
  await node.start({ snapshotThreshold: 0, engine: { divideBytes: 2 * PAGE_SIZE } });
  // Only the first split transaction causes a snapshot at once.
  await world.fill('split', 10);
  await world.sleep(1000);
}

const FIRST_PAGE_DAMAGE: Readonly<Record<string, (node: PagedNode) => void>> = {
  'page 1': node => node.damageFirstPage('a'),
  'first table': node => node.flipBit(node.stored('a').root[0]! * PAGE_SIZE + 5),
};

for (const [what, damage] of Object.entries(FIRST_PAGE_DAMAGE)) {
  test(`a single node starts although a database with newer log entries has a damaged ${what}`, () =>
    PagedWorld.run(1, async (world, node) => {
      await prepare(world);
      await keepLog(world, node);
      await world.exec('a', 'UPDATE t SET body = upper(body) WHERE id < 10');
      await world.exec('b', 'CREATE TABLE t AS SELECT 7');
      node.cutPower();
      damage(node);
      for (let starts = 0; starts < 2; starts++) {
        await node.start();
        assert.equal(await world.query('b', 'SELECT * FROM t'), 7n);
        await assert.rejects(world.query('a', lengthOf(1)), { message: /wrong checksum.*how to restore/ });
        await node.logged(MUST_RESTORE);
        const before = node.newestSnapshot;
        await world.replaceSnapshots();
        assert.notEqual(node.newestSnapshot, before);
        await node.stop();
      }
    }));
}

test('a log entry that overwrites a damaged page 1 makes the database readable again', () =>
  PagedWorld.run(1, async (world, node) => {
    await prepare(world);
    await keepLog(world, node);
    await world.exec('a', 'UPDATE t SET body = upper(body) WHERE id < 10', insertRows(100, 110));
    const before = await world.dump(node, 'a');
    node.cutPower();
    node.damageFirstPage('a');
    await node.start();
    assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
    assert.deepEqual(await world.dump(node, 'a'), before);
  }));

test('a damaged single-page database does not prevent startup', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.exec('tiny', 'PRAGMA user_version = 1');
    await prepare(world);
    await node.stop();
    node.damageFirstPage('tiny');
    await node.start();
    await assert.rejects(world.query('tiny', 'PRAGMA user_version'), UNREADABLE);
    assert.equal(await world.query('a', 'PRAGMA integrity_check'), 'ok');
  }));

test('snapshots and sweeps continue despite a damaged page table', () =>
  PagedWorld.run(1, async (world, node) => {
    await world.fill('a', 1100);
    await world.exec('a', 'CREATE TABLE log (body)');
    await world.fill('b', ROWS);
    await world.replaceSnapshots();
    await world.sleep(IDLE_MS);
    // This page stays in memory, so the next flush needs the table.
    await world.exec('a', 'INSERT INTO log VALUES (1)');
    for (const table of [1, 2]) node.flipBit(node.stored('a').root[2 * table]! * PAGE_SIZE + 5);
    const rewrite = async (rounds: number): Promise<number> => {
      for (let round = 0; round < rounds; round++) {
        await world.exec('b', 'UPDATE t SET body = randomblob(3000)');
        await world.sleep(1000);
      }
      return node.file().size;
    };
    const size = await rewrite(25);
    assert.ok((await rewrite(25)) < size + 5 * ROWS * PAGE_SIZE, 'free slots are reused');
    await node.logged(MUST_RESTORE);
    assert.ok(node.records.findLast(record => record.includes('snapshot'))!.startsWith('snapshot taken'));
    await node.stop();
    await node.start();
    assert.equal(await world.query('a', 'SELECT * FROM log'), 1n);
    await assert.rejects(world.query('a', lengthOf(1090)), UNREADABLE);
    assert.equal(await world.query('b', 'PRAGMA integrity_check'), 'ok');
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

test('a page that is damaged after it was spilled to the page file is not replicated', () =>
  PagedWorld.run(3, async world => {
    await world.fill('a', 1);
    const damaged = world.leader!;
    const client = await world.connect('a');
    await client.exec('BEGIN');
    // SQLite writes pages before the commit only if they exceed its cache of 1 MiB.
    await client.exec(insertRows(2, 400));
    damaged.damageRow(BAD_ROW);
    damaged.mayCrash = true;
    await assert.rejects(world.answered(client.exec('COMMIT'), 'COMMIT'));
    assert.match(String(damaged.failure), /wrong checksum/);
    await damaged.stop();
    await damaged.start();
    await world.converged('a');
    assert.equal(await world.query('a', 'SELECT count(*) FROM t'), 1n);
  }));

const ACCIDENTS: Readonly<Record<string, readonly [cause: (node: PagedNode) => unknown, message: RegExp]>> = {
  'is missing': [({ host }) => host.files.remove(`${DIRECTORY}/${PAGE_FILE}`), /the file "pages" is missing/],
  'is empty': [node => node.file().truncate(0), /the file "pages" has a wrong checksum/],
  'is cut short': [node => node.file().truncate((ROWS - 1) * PAGE_SIZE), /the file "pages" has a wrong checksum/],
};

for (const [what, [cause, message]] of Object.entries(ACCIDENTS)) {
  test(`startup reports damage and changes nothing if the page file ${what}`, () =>
    PagedWorld.run(1, async (world, node) => {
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

test('startup falls back to the older root file and the log if the newer root file is damaged', () =>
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

test('a snapshot conversion that fails on corrupt data leaks no space in the page file', () =>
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

test('a node clears its damage report only after all of its pages are intact again', () =>
  PagedWorld.run(1, async (world, node) => {
    const isHealthy = async (): Promise<boolean> =>
      (await world.answered(node.node!.status(), 'the status')).problems.length === 0;
    await prepare(world);
    node.damageRow(BAD_ROW);
    node.damageRow(BAD_ROW + 1);
    await assert.rejects(world.query('a', lengthOf(BAD_ROW)), UNREADABLE);
    await node.logged(MUST_RESTORE);
    // The second flip restores the bit.
    node.damageRow(BAD_ROW);
    await world.sleep(30_000);
    assert.equal(await isHealthy(), false);
    node.damageRow(BAD_ROW + 1);
    await world.until(isHealthy, 'the node is healthy', 15_000);
  }));

test('a node starts with a warning if a segment that the snapshot covers is damaged or ends in zeros', () => {
  const options = { snapshotTrailing: 1000 };
  const work = async (world: PagedWorld, node: PagedNode): Promise<void> => {
    const findings = async (): Promise<string> => {
      await world.sleep(3000);
      const status = await world.answered(node.node!.status(), 'the status');
      assert.deepEqual(status.problems, []);
      return JSON.stringify(status);
    };
    await prepare(world);
    await node.stop();
    const segments = node.names.filter(name => /^\d+-\d+$/.test(name));
    const [old, last] = [segments[1]!, segments.at(-1)!];
    const { size } = node.file(last);
    node.flipBit(node.file(old).size - 1, old);
    node.file(last).truncate(size + 4096);
    await node.start(options);
    assert.equal(await world.query('a', 'SELECT count(*) FROM t'), BigInt(ROWS));
    assert.equal(node.file(last).size, size);
    assert.match(await findings(), new RegExp(`set aside damaged-${old}`));
    node.put(`damaged-${old}`, undefined);
    assert.doesNotMatch(await findings(), /set aside/);
  };
  return PagedWorld.run(1, work, options);
});
