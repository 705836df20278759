/** Background fetches, on a disk whose speed and completions the test controls. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import {
  SQLITE_INTERRUPT,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_IOERR_READ,
  SQLITE_PERM,
} from '../../../src/base/lib/sqlite-codes.ts';
import { DatabaseImage } from '../../../src/core/engine/database/database-image.ts';
import { ShadowConnection } from '../../../src/core/engine/database/shadow.ts';
import { MEMBER_IDENTITY, SqlError } from '../../../src/core/engine/index.ts';
import { PERMISSION_LEVEL } from '../../../src/core/engine/text/permission-levels.ts';
import { executionRequest } from '../../../src/core/engine/rows/request.ts';
import type { Session } from '../../../src/core/engine/session/session.ts';
import { PAGE_SIZE, PageFile } from '../../../src/core/pages/index.ts';
import { EngineWorld, type Outcome } from '../../support/engine/engine-world.ts';

const READ = 'SELECT n FROM t WHERE id = ?';
const UPDATE = 'UPDATE t SET n = n + 1 WHERE id = ?';
const FILE_BYTES = 2000 * PAGE_SIZE;

const gist = (outcome: Outcome): unknown =>
  outcome.kind === 'rows' ? outcome.rows[0]![0] : outcome.kind === 'failure' ? outcome.code : outcome.kind;

/** Has one row per page. The rows below 200 are read once, and each blocking read takes `readMs()`. */
async function setUp(t: TestContext, readMs = () => 1) {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const disk = {
    bytes: new Uint8Array(FILE_BYTES),
    blockingReads: 0,
    fetches: [] as (() => void)[],
    permits: 2,
    readMs,
  };
  const copy = (target: Uint8Array, at: number) => target.set(disk.bytes.subarray(at, at + target.length));
  const read = (target: Uint8Array, at: number) => {
    disk.blockingReads++;
    world.clock.nowMs += disk.readMs();
    copy(target, at);
  };
  const write = (source: Uint8Array, at: number) => disk.bytes.set(source, at);
  const handle = { descriptor: 0, path: 'pages' };
  const file = PageFile.open({ handle, read, write, truncate() {}, freeBytes: () => Infinity }, 0, FILE_BYTES);
  world.engine.usePageFile(file, async () => {}, {
    permits: { tryTake: () => disk.permits > 0 && disk.permits-- > 0, release: () => void disk.permits++ },
    read(target, slot) {
      copy(target, slot * PAGE_SIZE);
      return new Promise<void>(resolve => disk.fetches.push(resolve));
    },
  });
  const [client, other] = [world.connect('x'), world.connect('x')];
  const database = world.database('x');
  const complete = async () => {
    for (await setImmediate(); disk.fetches.length > 0; await setImmediate()) disk.fetches.shift()!();
    world.settle();
  };
  const flushAtOnce = async () => {
    const image = new DatabaseImage(database);
    await image.flush(async () => {}).finally(() => image.release());
  };
  const emptyCache = () => {
    for (let slot = 1; slot < file.slots.count; slot++) file.uncache(slot);
  };
  world.exec(
    client,
    `CREATE TABLE t (id INTEGER PRIMARY KEY, n, padding);
     WITH s (i) AS (SELECT 1 UNION SELECT i + 1 FROM s LIMIT 400) INSERT INTO t SELECT i, i, zeroblob(3000) FROM s`,
  );
  await flushAtOnce();
  emptyCache();
  for (let id = 199; id > 0; id--) {
    client.query(READ, id);
    await complete();
    assert.equal(gist(client.take()), id);
  }
  disk.blockingReads = 0;
  const session = [...database.sessions][0] as Session;
  return { world, disk, file, database, client, other, session, complete, flushAtOnce, emptyCache };
}

test('a cold read delays neither other clients nor their fetches, and counts as one cache miss', async t => {
  const { world, disk, file, client, other, complete } = await setUp(t);
  file.takeCacheStats();
  client.query(READ, 300);
  assert.deepEqual(world.query(other, READ, 1), [[1]]);
  const crowd = world.connectMany('x', 3);
  crowd.forEach((each, i) => each.query(READ, 300 + i));
  assert.deepEqual([client.answers.length, disk.fetches.length], [0, 2]);
  await complete();
  assert.deepEqual(
    [client, ...crowd].map(each => gist(each.take())),
    [300, 300, 301, 302],
  );
  assert.deepEqual([disk.blockingReads, disk.permits, file.takeCacheStats()], [0, 2, { hits: 0, misses: 3 }]);
});

for (const begin of [undefined, 'BEGIN IMMEDIATE', 'BEGIN CONCURRENT']) {
  test(`cold statements run once and in order, without a blocking read (${begin ?? 'autocommit'})`, async t => {
    const { world, disk, client, complete } = await setUp(t);
    if (begin !== undefined) world.exec(client, begin);
    client.exec(UPDATE, 250);
    client.query(READ, 250);
    client.query('SELECT total_changes()');
    await complete();
    assert.deepEqual(client.answers.splice(0).map(gist), ['result', 251, 401]);
    if (begin !== undefined) assert.equal(world.exec(client, 'COMMIT').kind, 'result');
    assert.equal(disk.blockingReads, 0);
  });
}

test('a fast disk gets no trial runs, even if one read in ten is preempted for long', async t => {
  const trials = t.mock.method(ShadowConnection.prototype, 'findMissingPage');
  let reads = 0;
  await setUp(t, () => (++reads % 10 === 0 ? 50 : 0.01));
  assert.equal(trials.mock.callCount(), 0);
});

test('bulk reads pause only while writers queue behind a transaction that waits for the disk', async t => {
  const { world, client, complete } = await setUp(t);
  const pause = () => world.engine.fetcher!.paceBulkRead(256_000);
  world.exec(client, 'BEGIN IMMEDIATE');
  client.exec(UPDATE, 300);
  assert.equal(pause(), undefined);
  await complete();
  for (const writer of world.connectMany('x', 2)) writer.exec('BEGIN IMMEDIATE');
  assert.equal(pause(), undefined);
  client.exec(UPDATE, 350);
  const paused = pause();
  assert.notEqual(paused, undefined);
  await complete();
  world.clock.pass(101);
  await paused;
  assert.equal(pause(), undefined);
});

test('a local SSD gets no trial runs if the system caches most of the file', async t => {
  const trials = t.mock.method(ShadowConnection.prototype, 'findMissingPage');
  let reads = 0;
  await setUp(t, () => (++reads % 3 === 0 ? 0.4 : 0.01));
  assert.equal(trials.mock.callCount(), 0);
});

test('trial runs become rare for a warm statement, resume when it blocks, and end when the disk is fast', async t => {
  const { world, disk, client, session } = await setUp(t);
  const trials = t.mock.method(ShadowConnection.prototype, 'findMissingPage');
  assert.ok(session.client.isColdStatement);
  for (let i = 0; i < 200; i++) world.query(client, READ, 1);
  assert.deepEqual([trials.mock.callCount(), session.client.isColdStatement], [66, false]);
  world.query(client, READ, 300);
  world.query(client, READ, 1);
  assert.deepEqual([trials.mock.callCount(), session.client.isColdStatement], [67, true]);
  disk.readMs = () => 0;
  world.clock.pass(3000);
  for (const id of [330, 320, 310]) world.query(client, READ, id);
  assert.equal(trials.mock.callCount(), 67);
});

type Scene = Awaited<ReturnType<typeof setUp>>;
const ENDINGS: Record<string, readonly [(scene: Scene) => void, unknown]> = {
  INTERRUPT: [({ client }) => client.send({ kind: 'interrupt', database: 0 }), 'other'],
  "an operator's cancellation": [({ session }) => session.cancelWork('canceled'), SQLITE_INTERRUPT],
  'a change of leader': [({ world }) => world.loseLeadership(), SQLITE_IOERR_NOT_LEADER],
};

for (const [what, [end, expected]] of Object.entries(ENDINGS)) {
  test(`${what} ends a write whose fetch hangs, and the write never runs`, async t => {
    const scene = await setUp(t);
    const { world, client, complete } = scene;
    client.exec(UPDATE, 300);
    end(scene);
    assert.equal(gist(client.take()), expected);
    world.lead();
    await complete();
    assert.deepEqual([client.answers, world.query(world.connect('x'), READ, 300)], [[], [[300]]]);
  });
}

test("an operator's cancellation during a fetch rolls the transaction back", async t => {
  const { world, client, other, session } = await setUp(t);
  world.exec(client, `BEGIN; ${UPDATE}`, 1);
  client.exec(UPDATE, 300);
  client.exec('COMMIT');
  session.cancelWork('canceled');
  world.settle();
  assert.deepEqual(
    client.answers.map(({ kind }) => kind),
    ['failure', 'failure'],
  );
  assert.deepEqual(world.query(other, READ, 1), [[1]]);
});

test('a read fails if its permission is revoked during the fetch, and a forbidden write fetches nothing', async t => {
  const { world, client, session, complete } = await setUp(t);
  session.client.level = PERMISSION_LEVEL.read;
  assert.equal(gist(world.exec(client, UPDATE, 300)), SQLITE_PERM);
  client.query(READ, 300);
  session.client.level = PERMISSION_LEVEL.none;
  await complete();
  assert.equal(gist(client.take()), SQLITE_PERM);
});

test("a write succeeds although another client's write was undone during its fetch", async t => {
  const { world, client, other, complete } = await setUp(t);
  other.exec(UPDATE, 1);
  world.turn();
  client.exec(UPDATE, 300);
  world.proposed.length = 0;
  world.engine.writeFailed(() => new SqlError(13, 'disk full'));
  world.engine.writeRecovered();
  await complete();
  assert.deepEqual([gist(other.take()), gist(client.take())], [13, 'result']);
});

test("the statement's own read reports a damaged page", async t => {
  const { disk, file, client, complete } = await setUp(t);
  disk.bytes.fill(1);
  client.query(READ, 300);
  await complete();
  assert.deepEqual([gist(client.take()), disk.blockingReads], [SQLITE_IOERR_READ, 1]);
  assert.notEqual(file.takeSuspectSlot(), 0);
});

test('a fetch neither retains nor caches a version that is replaced meanwhile', async t => {
  const { world, disk, file, client, other, complete, flushAtOnce } = await setUp(t);
  const [old] = file.slots.retained;
  client.query(READ, 300);
  world.exec(other, `BEGIN; ${UPDATE}; COMMIT`, 300);
  await flushAtOnce();
  assert.deepEqual([disk.fetches.length, file.slots.isRetained(old!)], [1, false]);
  const cached = t.mock.method(file, 'cacheFetched');
  await complete();
  assert.deepEqual([gist(client.take()), cached.mock.callCount()], [301, 0]);
});

test('a read does not wait while other nodes of the process hold all permits', async t => {
  const { world, disk, client } = await setUp(t);
  disk.permits = 0;
  assert.deepEqual(world.query(client, READ, 300), [[300]]);
});

test('a scan stops fetching after 32 pages', async t => {
  const { file, client, complete } = await setUp(t);
  const cached = t.mock.method(file, 'cacheFetched');
  client.query('SELECT sum(n) FROM t');
  await complete();
  assert.deepEqual([gist(client.take()), cached.mock.callCount()], [80_200, 32]);
});

test("a follower's flush fetches its page tables", async t => {
  const { world, disk, database, client, complete, emptyCache } = await setUp(t);
  world.exec(client, UPDATE, 1);
  world.loseLeadership();
  emptyCache();
  await Promise.all([world.engine.flusher.flushAndRelease(new DatabaseImage(database)), complete()]);
  assert.equal(disk.blockingReads, 0);
});

test('the cold writes of a client that has left neither fail nor overwrite a later write', async t => {
  const { world, client, other, complete } = await setUp(t);
  client.exec('UPDATE t SET n = 1 WHERE id = 300');
  client.exec('UPDATE t SET n = 1 WHERE id = 350');
  client.end();
  world.settle();
  world.exec(other, 'BEGIN; UPDATE t SET n = 2 WHERE id IN (300, 350); COMMIT');
  await complete();
  assert.deepEqual(client.answers.map(gist), ['result', 'result']);
  assert.deepEqual(world.query(other, 'SELECT n FROM t WHERE id IN (300, 350)'), [[2], [2]]);
});

const DEPARTURES: Record<string, (scene: Scene) => void> = {
  'behind a cold read, whose client has left,'({ client }) {
    client.query('SELECT n FROM t WHERE id = 350');
    client.exec('UPDATE t SET n = 1 WHERE id = 300');
    client.end();
  },
  'whose result was canceled'({ client, session }) {
    client.exec('UPDATE t SET n = 1 WHERE id = 300');
    session.cancelResult();
  },
};

for (const [what, leave] of Object.entries(DEPARTURES)) {
  test(`a write ${what} does not overwrite a later write`, async t => {
    const scene = await setUp(t);
    const { world, other, complete } = scene;
    leave(scene);
    world.settle();
    world.exec(other, 'BEGIN; UPDATE t SET n = 2 WHERE id = 300; COMMIT');
    await complete();
    assert.deepEqual(world.query(other, 'SELECT n FROM t WHERE id = 300'), [[2]]);
  });
}

test('a cold local read does not wait until a new leader can serve', async t => {
  const { world, disk, complete } = await setUp(t);
  world.loseLeadership();
  const local = world.engine.open('x', { storedValues: true, strictNames: true, isLocal: true }, MEMBER_IDENTITY);
  const sql = local.sqlSourceOf(Buffer.from('SELECT n FROM t WHERE id = 300'));
  const rows = t.mock.fn();
  world.engine.electionWon();
  local.execute(executionRequest(sql, 'query', undefined), { prepared() {}, result() {}, failed: assert.fail, rows });
  assert.equal(disk.fetches.length, 1);
  await complete();
  assert.equal(rows.mock.callCount(), 1);
});

test('trial runs pause after two useless ones in a row, but not after one that was preempted', async t => {
  const { world, client } = await setUp(t);
  const { mock } = t.mock.method(ShadowConnection.prototype, 'findMissingPage');
  for (const call of [0, 2, 4, 5]) mock.mockImplementationOnce(() => 'unsuitable', call);
  for (let i = 0; i < 10; i++) world.query(client, READ, 1);
  assert.equal(mock.callCount(), 6);
});
