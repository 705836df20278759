/** A few runs of the tenant simulation, and failures at each step of a deletion and an erasure. `npm run sim -- --kind tenants` runs more. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { randomStreamFor, SimulatedObjectStore } from '../../../src/base/simulation/index.ts';
import { LeaderAccess } from '../../../src/client/internal.ts';
import {
  Engine,
  ErasureRequests,
  MEMBER_IDENTITY,
  UPLOAD_CHUNK_BYTES,
  type SqlError,
} from '../../../src/core/engine/index.ts';
import { requests } from '../../support/client/connection.ts';
import type { ClusterWorld } from '../cluster-world.ts';
import { clientOf, feedWorld } from '../feed-simulation.ts';
import { markerOf, markersOn } from './disk-search.ts';
import { simulateTenants } from './simulation.ts';

for (const seed of [3, 5]) {
  test(`erased tenants leave no data, and the others keep theirs, under random faults (seed ${seed})`, async () => {
    const { failure, counts } = await simulateTenants({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind tenants --seed ${seed}: ${failure?.stack}`);
    assert.ok(counts['clean disks']! > 0, JSON.stringify(counts));
  });
}

function play(world: ClusterWorld, scenario: () => Promise<void>): Promise<void> {
  const run = async (): Promise<void> => {
    await world.found();
    await clientOf(world).exec(`CREATE TABLE t AS SELECT '${markerOf(1)}' AS v`);
    await world.answered(scenario(), 'the scenario', 300_000);
  };
  return world.scheduler.run(Promise.race([run(), world.violation]));
}

const isStored = ({ members }: ClusterWorld): boolean =>
  members.some(member => member.isRunning && markersOn(member, randomStreamFor(1, 'disk')).length > 0);

/** Ends the caller and the leader after some of the commits of an erasure. */
async function interruptErasure(world: ClusterWorld, commits: number): Promise<void> {
  const leader = world.leader()!;
  const last = leader.node!.metrics().commitIndex + commits;
  const ending = new AbortController();
  const aborted = assert.rejects(world.cluster.erase('app', { signal: ending.signal }), { code: 'ABORTED' });
  while (leader.node!.metrics().commitIndex < last) await world.sleep(0.05);
  leader.end('crash');
  ending.abort();
  await aborted;
}

for (const commits of [1, 2, 3]) {
  test(`the next leader finishes an erasure whose caller and leader die after commit ${commits}`, () => {
    const world = feedWorld({});
    return play(world, async () => {
      await interruptErasure(world, commits);
      while (isStored(world)) await world.sleep(500);
      assert.deepEqual(await world.cluster.frozen(), []);
    });
  });
}

for (const commits of [0, 1, 2, 3]) {
  for (const graceMs of [0, 1]) {
    test(`a grant ends if and only if its database does, if the leader dies ${graceMs} ms after commit ${commits} of the deletion`, () => {
      const world = feedWorld({});
      return play(world, async () => {
        await world.cluster.grant({ client: 'shared', database: 'app', right: 'read' });
        const leader = world.leader()!;
        const last = leader.node!.metrics().commitIndex + commits;
        const connection = await new LeaderAccess(world.clientHost, world.servers).openSession('app');
        const sql = 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT';
        const deletion = connection.connection.call(requests.execSql(sql)).catch(() => {});
        while (leader.node!.metrics().commitIndex < last) await world.sleep(0.05);
        await world.sleep(graceMs);
        leader.end('crash');
        // This write waits for the election, so it is the first that the next leader runs.
        const db = clientOf(world);
        const create = (): Promise<unknown> => db.exec('CREATE TABLE IF NOT EXISTS next (a)').catch(create);
        await create();
        const { grants } = await world.cluster.permissions();
        const hasSurvived = (await db.sql`SELECT 1 FROM sqlite_schema WHERE name = 't'`).length === 1;
        assert.equal(grants.length, hasSurvived ? 1 : 0);
        if (commits >= 2) assert.ok(!hasSurvived);
        connection.connection.close();
        await deletion;
      });
    });
  }
}

test('an erasure waits for a member that restarts, which then needs no snapshot', () => {
  const world = feedWorld({ snapshotTrailing: 1000 });
  return play(world, async () => {
    const messages: string[] = [];
    world.onLog = (_name, _fields, message) => void messages.push(message);
    const follower = world.members.find(member => member !== world.leader())!;
    follower.end('crash');
    const erasure = world.cluster.erase('app');
    await world.sleep(45_000);
    await follower.start();
    const { existed, unreached } = await erasure;
    assert.deepEqual([existed, unreached, isStored(world)], [true, [], false]);
    assert.doesNotMatch(messages.join(), /snapshot is being received|install/);
  });
});

test('only the first erasure waits for a member that stays down', () => {
  const world = feedWorld({});
  return play(world, async () => {
    world.members.find(member => member !== world.leader())!.end('crash');
    assert.equal((await world.cluster.erase('app', { timeoutMs: 65_000 })).unreached.length, 1);
    assert.equal((await world.cluster.erase('app', { timeoutMs: 10_000 })).existed, false);
  });
});

test('quotas can be changed and a freeze lifted while the former leader is down', () => {
  const world = feedWorld({});
  return play(world, async () => {
    const { cluster } = world;
    await cluster.setQuota('app', 1e6);
    await cluster.freeze('app');
    world.leader()!.end('crash');
    while (world.leader() === undefined) await world.sleep(500);
    await cluster.setQuota('app', 2e6);
    await cluster.setQuota('new', 1e6);
    await cluster.removeQuota('new');
    await cluster.unfreeze('app');
    await clientOf(world).exec('INSERT INTO t VALUES (zeroblob(1500000))');
  });
});

test("a request that arrives again spares the name's next owner", () => {
  const world = feedWorld({});
  return play(world, async () => {
    const connection = await new LeaderAccess(world.clientHost, world.servers).connect();
    const notBefore = world.leader()!.node!.metrics().appliedIndex;
    const request = { kind: 'rights', change: JSON.stringify({ kind: 'erase', database: 'app', notBefore }) } as const;
    const first = await connection.call(request);
    await clientOf(world).exec('CREATE TABLE t AS SELECT 2 AS v');
    assert.deepEqual(await connection.call(request), first);
    assert.equal((await clientOf(world).sql`SELECT * FROM t`).length, 1);
  });
});

test('an erasure waits for an archive that is down, and status says so', () => {
  const objects = new SimulatedObjectStore(randomStreamFor(1, 'objects'));
  const world = feedWorld({ objects });
  return play(world, async () => {
    objects.faults = { failureRate: 1, listLagMs: 0 };
    await assert.rejects(world.cluster.erase('app', { timeoutMs: 65_000 }), {
      code: 'TIMEOUT',
      message: /pending.*archive/,
    });
    const { findings } = await world.leader()!.node!.status();
    assert.ok(isStored(world) && findings.some(({ kind }) => kind === 'erasure-pending'));
    objects.faults = { failureRate: 0, listLagMs: 0 };
    while (isStored(world)) await world.sleep(2000);
    assert.equal((await world.cluster.verifyArchive()).defect, undefined);
  });
});

/** Like `play`, on a single node. */
function playWithEngine(
  t: TestContext,
  scenario: (world: ClusterWorld, engine: Engine) => Promise<void>,
): Promise<void> {
  const { mock } = t.mock.method(Engine.prototype, 'start');
  const world = feedWorld({ nodes: 1 });
  return play(world, () => scenario(world, mock.calls.at(-1)!.this as Engine));
}

/** Sends the first chunk of a padded copy of "app" that replaces a database. Resolves with a function that sends the rest. */
async function beginReplacing(
  engine: Engine,
  key: string,
  spillPages: number,
): Promise<() => Promise<SqlError | undefined>> {
  const file = Buffer.alloc(UPLOAD_CHUNK_BYTES + 4096);
  const image = engine.pinImage('app', MEMBER_IDENTITY)!;
  Buffer.concat([...image.plainPages()]).copy(file);
  image.release();
  file.writeUInt32BE(file.length / 4096, 28);
  engine.pool.limits.spillPages = spillPages;
  const upload = engine.beginUpload(key, MEMBER_IDENTITY, true);
  const add = (chunk: Buffer, isLast: boolean): Promise<SqlError | undefined> =>
    new Promise(resolve => upload.add(chunk, isLast, resolve));
  assert.equal(await add(file.subarray(0, UPLOAD_CHUNK_BYTES), false), undefined);
  return () => add(file.subarray(UPLOAD_CHUNK_BYTES), true).finally(() => upload.close());
}

for (const [storage, spillPages] of Object.entries({ memory: 10_000, 'the page file': 100 })) {
  test(`an erasure cancels an upload to the name that is staged in ${storage}`, t =>
    playWithEngine(t, async (world, engine) => {
      const finish = await beginReplacing(engine, 'app', spillPages);
      await world.cluster.erase('app', { timeoutMs: 5000 });
      await clientOf(world).exec('CREATE TABLE t AS SELECT 2 AS v');
      assert.match(String(await finish()), /the database was erased/);
      assert.ok(!isStored(world));
      const finishNext = await beginReplacing(engine, 'app', spillPages);
      assert.equal(await finishNext(), undefined);
    }));
}

test("an erasure that an older leader has unfrozen spares the name's next owner", t => {
  const world = feedWorld({});
  return play(world, async () => {
    // An older leader does not resume erasures.
    const { mock } = t.mock.method(ErasureRequests.prototype, 'tick', () => {});
    await interruptErasure(world, 1);
    await world.members.find(({ isRunning }) => !isRunning)!.start();
    await world.sleep(5000);
    await world.cluster.deleteFrozen('app');
    await world.cluster.unfreeze('app');
    await clientOf(world).exec('CREATE TABLE t AS SELECT 2 AS v');
    await world.cluster.freeze('app');
    mock.restore();
    await world.sleep(3000);
    assert.equal((await clientOf(world).sql`SELECT * FROM t`).length, 1);
  });
});

test('an erasure waits for an export of the database until it stalls, and spares other exports', t =>
  playWithEngine(t, async (world, engine) => {
    await world.cluster.freeze('app');
    const image = engine.pinImage('app', MEMBER_IDENTITY)!;
    const other = engine.pinImage('dqlite-node-rights', MEMBER_IDENTITY)!;
    const erasure = world.cluster.erase('app', { timeoutMs: 40_000 });
    for (let i = 0; i < 4; i++) {
      await world.sleep(5000);
      image.page(1);
    }
    await erasure;
    assert.throws(() => image.page(1), /blocked an erasure/);
    other.page(1);
    assert.ok(!isStored(world));
  }));

test('an erasure cancels an upload to another database only if it stalls and has pages on disk', t =>
  playWithEngine(t, async (world, engine) => {
    const finishInMemory = await beginReplacing(engine, 'in-memory', 10_000);
    const finishSlow = await beginReplacing(engine, 'slow', 100);
    const finishStalled = await beginReplacing(engine, 'stalled', 100);
    const erasure = world.cluster.erase('app', { timeoutMs: 40_000 });
    await world.sleep(20_000);
    assert.equal(await finishSlow(), undefined);
    await erasure;
    assert.match(String(await finishStalled()), /blocked an erasure/);
    assert.equal(await finishInMemory(), undefined);
  }));
