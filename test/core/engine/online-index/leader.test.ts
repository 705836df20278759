/** The leader's side of an online index build: its queue, the write lock, its limits, and everything that ends it. */

import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import { test, type TestContext } from 'node:test';
import { encodeUtf8, MIB } from '../../../../src/base/lib/bytes.ts';
import type { EngineOptions } from '../../../../src/core/engine/index.ts';
import { BuildSteps, STEP_LIMITS } from '../../../../src/core/engine/online-index/build-steps.ts';
import { defaultEngineOptions } from '../../../../src/core/engine/options.ts';
import { EngineWorld, type EngineClient, type Outcome } from '../../../support/engine/engine-world.ts';
import { run } from '../../../support/engine/pending-writes.ts';

const INDEX = 'CREATE INDEX i ON t (v);';
const RECORD = "INSERT INTO history VALUES ('i');";
const FILL = `CREATE TABLE t (v); CREATE TABLE history (name PRIMARY KEY);
  WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) INSERT INTO t SELECT printf('%0100d', i) FROM n`;
const ANN = `key:${'a'.repeat(64)}`;
const MAX_TICKS = 20_000;

async function prepare(t: TestContext, options?: Partial<EngineOptions>): Promise<EngineWorld> {
  const world = await EngineWorld.following(options, undefined, true);
  // The index has about 55 pages.
  world.engine.indexBuilds!.stepLimits = { stagingPages: 5, lastPages: 10 };
  world.lead();
  t.after(() => world.close());
  for (const name of ['x', 'y']) await exec(world, FILL, name);
  return world;
}

async function exec(world: EngineWorld, sql: string, database = 'x'): Promise<void> {
  const client = world.connect(database);
  const outcome = await run(world, client, sql);
  client.close();
  assert.equal(outcome.kind === 'failure' && outcome.message, false);
}

/** A client that keeps asking for the outcome of its build. */
class Build {
  readonly client: EngineClient;
  #outcome: Outcome | undefined;

  constructor(world: EngineWorld, indexes = INDEX, record = RECORD, client = world.connect('x')) {
    this.client = client;
    client.send({ kind: 'buildIndexes', indexes, record });
  }

  /** `done`, an error message, or undefined. */
  get outcome(): string | undefined {
    const answer = this.#outcome ?? this.client.answers.shift();
    if (answer?.kind === 'other' && answer.name === 'report') {
      this.client.send({ kind: 'buildIndexes', indexes: '', record: '' });
      return undefined;
    }
    this.#outcome = answer;
    return answer && (answer.kind === 'failure' ? answer.message : 'done');
  }
}

/** Advances by single turns of the event loop, so that the test sees each state of a build. */
async function tickUntil(world: EngineWorld, isSo: () => boolean, commits = true): Promise<void> {
  for (let tick = 0; !isSo(); tick++) {
    assert.ok(tick < MAX_TICKS, 'the condition never held');
    if (commits) world.commit();
    if (!world.clock.turn()) world.clock.pass(10);
    await setImmediate();
  }
}

async function outcomeOf(world: EngineWorld, build: Build): Promise<string> {
  await tickUntil(world, () => build.outcome !== undefined);
  return build.outcome!;
}

const activityOf = ({ engine }: EngineWorld) => engine.indexBuilds!.active.map(({ activity }) => activity);

async function whileStaging(world: EngineWorld): Promise<Build> {
  const build = new Build(world);
  await tickUntil(world, () => activityOf(world)[0]!.stagedBytes > 0);
  return build;
}

async function rowsOf(world: EngineWorld, sql: string, database = 'x'): Promise<unknown[]> {
  const client = world.connect(database);
  client.query(sql);
  await tickUntil(world, () => client.answers.length > 0);
  const answer = client.take();
  client.close();
  assert.ok(answer.kind === 'rows');
  return answer.rows.flat();
}

/** Checks that the database has both the index and the record or neither, and that the build has released everything. */
async function assertState(world: EngineWorld, isBuilt: boolean): Promise<void> {
  await tickUntil(world, () => world.engine.streams.size === 0);
  const { lock, store } = world.database('x');
  assert.equal(lock.owner, undefined);
  const found = await rowsOf(
    world,
    "SELECT name FROM sqlite_schema WHERE name = 'i' UNION ALL SELECT name FROM history",
  );
  assert.deepEqual(found, isBuilt ? ['i', 'i'] : []);
  assert.deepEqual(await rowsOf(world, 'PRAGMA integrity_check'), ['ok']);
  assert.ok(!store.hasPinBefore(store.committed));
}

async function administer(world: EngineWorld, change: object): Promise<void> {
  const client = world.client();
  client.send({ kind: 'rights', change: JSON.stringify(change) });
  await tickUntil(world, () => client.answers.length > 0);
  assert.notEqual(client.take().kind, 'failure');
}

test('writers get the lock between the steps of a build', async t => {
  const world = await prepare(t);
  const build = await whileStaging(world);
  await exec(world, "INSERT INTO t VALUES ('new'); DELETE FROM t WHERE rowid = 5");
  assert.equal(await outcomeOf(world, build), 'done');
  await assertState(world, true);
});

const ENDINGS: Readonly<Record<string, [end: (world: EngineWorld) => unknown, message: RegExp]>> = {
  'a schema change': [world => exec(world, 'CREATE TABLE u (v)'), /schema or the whole database was changed/],
  VACUUM: [world => exec(world, 'VACUUM'), /schema or the whole database was changed/],
  'a freeze': [world => administer(world, { kind: 'freeze', frozen: 'x' }), /is frozen/],
  'a lost and regained leadership': [world => (world.loseLeadership(), world.lead()), /not leader|leadership lost/],
  'a lower quota': [world => administer(world, { kind: 'setQuota', pattern: 'x', bytes: 300_000 }), /its quota/],
};

for (const [name, [end, message]] of Object.entries(ENDINGS)) {
  test(`${name} ends a build, and leaves the database whole`, async t => {
    const world = await prepare(t);
    const build = await whileStaging(world);
    await end(world);
    assert.match(await outcomeOf(world, build), message);
    await assertState(world, false);
  });
}

test('a deletion ends a build, even if a fork restores the same schema', async t => {
  const world = await prepare(t);
  const build = await whileStaging(world);
  await exec(world, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  const client = world.client();
  client.send({ kind: 'fork', name: encodeUtf8('x'), source: encodeUtf8('y') });
  assert.match(await outcomeOf(world, build), /schema or the whole database was changed/);
  await tickUntil(world, () => client.answers.length > 0);
  await assertState(world, false);
});

test('a closed connection cancels its build, and the next build reuses the staged pages', async t => {
  const world = await prepare(t);
  const { client } = new Build(world);
  await tickUntil(world, () => activityOf(world)[0]!.stagedBytes > 40 * 4096);
  client.close();
  await assertState(world, false);
  assert.equal(await outcomeOf(world, new Build(world)), 'done');
  assert.ok(Number(await rowsOf(world, 'PRAGMA freelist_count')) < 5);
});

test('a build reports success only when its last commit is stored, and an undone one is not a success', async t => {
  const world = await prepare(t);
  const build = new Build(world);
  await tickUntil(world, () => activityOf(world).length === 0);
  const startMs = world.clock.nowMs;
  await tickUntil(world, () => build.outcome !== undefined || world.clock.nowMs > startMs + 2000, false);
  assert.equal(build.outcome, undefined);
  world.loseLeadership();
  world.lead();
  assert.equal(await outcomeOf(world, build), 'leadership lost');
  await assertState(world, false);
});

test('builds of all databases take turns, and a waiting build finds the record', async t => {
  const world = await prepare(t);
  const threads = world.threads.startedCount;
  const builds = [new Build(world), new Build(world), new Build(world, INDEX, RECORD, world.connect('y'))];
  await tickUntil(world, () => activityOf(world)[0]!.stagedBytes > 0);
  assert.deepEqual(
    activityOf(world).map(({ phase }) => phase),
    ['staging', 'waiting', 'waiting'],
  );
  assert.equal(world.threads.startedCount, threads + 1);
  await tickUntil(world, () => builds.filter(({ outcome }) => outcome === undefined).length === 0);
  assert.deepEqual(
    builds.map(({ outcome }) => outcome),
    ['done', 'UNIQUE constraint failed: history.name', 'done'],
  );
  await assertState(world, true);
});

test('a step that hangs loses the lock after half a second', async t => {
  const world = await prepare(t);
  const build = await whileStaging(world);
  world.threads.shouldHang = () => true;
  const { lock } = world.database('x');
  await tickUntil(world, () => lock.owner !== undefined && world.clock.nowMs > lock.acquiredAtMs + 100);
  const { acquiredAtMs } = lock;
  await tickUntil(world, () => lock.owner === undefined);
  assert.ok(world.clock.nowMs - acquiredAtMs <= 520);
  world.threads.shouldHang = () => false;
  build.client.close();
  await assertState(world, false);
});

/** Makes the steps with this action take a second, `count` times. */
function delaySteps(t: TestContext, world: EngineWorld, action: string, count: number): void {
  const { run: runStep } = BuildSteps.prototype;
  let left = count;
  t.mock.method(BuildSteps.prototype, 'run', function (this: BuildSteps, ...args: Parameters<typeof runStep>) {
    const isLocked = world.database('x').lock.owner !== undefined;
    if (args[0].action === action && isLocked && left-- > 0) world.clock.pass(1000);
    return runStep.apply(this, args);
  });
}

for (const action of ['stage', 'finish']) {
  test(`a late ${action} step is repeated`, async t => {
    const world = await prepare(t);
    delaySteps(t, world, action, 3);
    assert.equal(await outcomeOf(world, new Build(world)), 'done');
    await assertState(world, true);
  });

  test(`a build fails if its ${action} steps are always late`, async t => {
    const world = await prepare(t);
    delaySteps(t, world, action, Infinity);
    assert.match(await outcomeOf(world, new Build(world)), /need the write lock for more than 500 ms/);
    await assertState(world, false);
  });
}

test('a build fails without a large commit if writers are too fast', async t => {
  const world = await prepare(t, { maxFastWriteMs: Infinity });
  const build = await whileStaging(world);
  const writer = world.connect('x');
  let isWriting = false;
  await tickUntil(world, () => {
    if (writer.answers.shift() !== undefined) isWriting = false;
    if (!isWriting) writer.exec('UPDATE t SET v = substr(v, 1, 98) || abs(random() % 90 + 10) WHERE rowid % 40 = 0');
    isWriting = true;
    return build.outcome !== undefined;
  });
  assert.match(build.outcome!, /writers change rows faster/);
  await assertState(world, false);
});

const SPACE_LIMITS: Readonly<Record<string, [limit: (world: EngineWorld) => unknown, message: RegExp]>> = {
  'the quota': [world => administer(world, { kind: 'setQuota', pattern: 'x', bytes: 400_000 }), /its quota/],
  maxDatabaseBytes: [
    ({ engine: { pool } }) => (pool.limits.maxDatabasePages = pool.databasePages + 30),
    /maxDatabaseBytes/,
  ],
  "the voters' disks": [
    world =>
      Object.assign(world, { spaceRejection: ({ pages }: { pages: number }) => (pages > 30 ? 'no space' : undefined) }),
    /no space/,
  ],
};

for (const [name, [limit, message]] of Object.entries(SPACE_LIMITS)) {
  test(`an index that exceeds ${name} is rejected before it is staged`, async t => {
    const world = await prepare(t);
    await limit(world);
    const { store } = world.database('x');
    const { committed } = store;
    assert.match(await outcomeOf(world, new Build(world)), message);
    assert.equal(store.committed, committed);
  });
}

test('a build is canceled before an older read if old versions exceed their limit', async t => {
  const world = await prepare(t, { maxOldVersionBytes: 100_000 });
  const reader = world.connect('y');
  await run(world, reader, 'BEGIN');
  world.query(reader, 'SELECT 1 FROM t LIMIT 1');
  world.clock.pass(11_000);
  world.threads.shouldHang = () => activityOf(world)[0]?.phase === 'building';
  const build = new Build(world);
  await tickUntil(world, () => world.clock.nowMs > 13_000);
  world.threads.shouldHang = () => false;
  await exec(world, "UPDATE t SET v = replace(v, '0', '1')");
  assert.match(await outcomeOf(world, build), /maxOldVersionBytes/);
  await assertState(world, false);
  assert.equal((await run(world, reader, 'COMMIT')).kind, 'result');
});

test('only an owner can start a build, and a revoked permission ends it', async t => {
  const world = await prepare(t);
  const grant = (right: string) => administer(world, { kind: 'grant', client: ANN, database: 'x', right });
  await administer(world, { kind: 'grant', client: 'shared', database: '', right: 'admin' });
  await grant('write');
  await administer(world, { kind: 'enforce', isOn: true });
  assert.match(
    await outcomeOf(world, new Build(world, INDEX, RECORD, world.connect('x', ANN))),
    /no right to change the schema/,
  );
  await grant('owner');
  const build = new Build(world, INDEX, RECORD, world.connect('x', ANN));
  await tickUntil(world, () => activityOf(world)[0]!.stagedBytes > 0);
  await grant('write');
  assert.match(await outcomeOf(world, build), /no right to change the schema/);
  await assertState(world, false);
});

const BAD_SCRIPTS: readonly [indexes: string, record: string, message: RegExp][] = [
  ['DROP TABLE t', '', /only CREATE INDEX/],
  [`${INDEX} DELETE FROM t`, '', /only CREATE INDEX/],
  ['CREATE INDEX i ON missing (v)', '', /no such table/],
  ['CREATE INDEX i ON t (random())', '', /non-deterministic/],
  ['CREATE UNIQUE INDEX i ON t (length(v))', '', /UNIQUE constraint failed/],
  ['CREATE INDEX i ON u (v)', 'CREATE TABLE u (v)', /did not exist/],
  [INDEX, "PRAGMA dqlite_writable_schema = ON; UPDATE sqlite_schema SET sql = ''", /can only change rows/],
  [INDEX, 'UPDATE sqlite_schema SET rootpage = 1', /may not be modified/],
  [INDEX, 'UPDATE sqlite_dbpage SET data = zeroblob(4096)', /not authorized|no such table|may not be modified/],
  [INDEX, 'CREATE TABLE temp.t (v)', /temporary objects/],
  [INDEX, 'COMMIT; VACUUM', /can only change rows/],
  [INDEX, 'ALTER TABLE t RENAME TO u', /can only change rows/],
  [INDEX, 'INSERT INTO history VALUES (1) RETURNING name', /returns rows/],
  [INDEX, 'INSERT INTO t VALUES (zeroblob(2200000))', /last commit would be too large/],
];

test('an invalid script is rejected before anything is committed', async t => {
  const world = await prepare(t);
  const { store } = world.database('x');
  const { committed } = store;
  for (const [indexes, record, message] of BAD_SCRIPTS)
    assert.match(await outcomeOf(world, new Build(world, indexes, record)), message);
  const inTransaction = world.connect('x');
  await run(world, inTransaction, 'BEGIN');
  assert.match(await outcomeOf(world, new Build(world, INDEX, RECORD, inTransaction)), /inside a transaction/);
  assert.match(await outcomeOf(world, new Build(world, '')), /has no index build/);
  assert.equal(store.committed, committed);
});

test('the record has the time limit of a statement, and the index has none', async t => {
  const world = await prepare(t, { maxStatementMs: 1000 });
  world.threads.clockReadMs = () => (activityOf(world)[0]?.phase === 'building' ? 50 : 0);
  const endless =
    'INSERT INTO history WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n WHERE i < 0';
  assert.match(await outcomeOf(world, new Build(world, INDEX, endless)), /maxStatementMs/);
  assert.equal(await outcomeOf(world, new Build(world)), 'done');
});

test('a build succeeds if its keys are too large for a merge of short runs', async t => {
  // The build's thread gets a heap of 32 MiB.
  const world = await prepare(t, { sqlite: { ...defaultEngineOptions.sqlite, heapBytes: 128 * MIB } });
  world.engine.indexBuilds!.stepLimits = STEP_LIMITS;
  const index = "CREATE INDEX i ON t (printf('%.600000c', 'x') || v) WHERE rowid <= 36;";
  assert.equal(await outcomeOf(world, new Build(world, index)), 'done');
  await assertState(world, true);
});

test('the leader itself rejects auto_vacuum and a large WITHOUT ROWID table', async t => {
  const world = await prepare(t);
  await exec(
    world,
    'CREATE TABLE w (k PRIMARY KEY, v) WITHOUT ROWID; WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 50001) INSERT INTO w SELECT i, i FROM n',
  );
  assert.match(await outcomeOf(world, new Build(world, 'CREATE INDEX i ON w (v)')), /WITHOUT ROWID/);
  await exec(world, 'PRAGMA auto_vacuum = FULL; VACUUM');
  assert.match(await outcomeOf(world, new Build(world)), /auto_vacuum/);
});
