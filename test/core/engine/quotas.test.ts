/** Quotas have the same effect on every execution path of SQL. `node/cluster/quotas.test.ts` covers the other paths. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SQLITE_ERROR, SQLITE_FULL } from '../../../src/base/lib/sqlite-codes.ts';
import { describeDatabases, MEMBER_IDENTITY } from '../../../src/core/engine/index.ts';
import { Quotas } from '../../../src/core/engine/settings/quotas.ts';
import { copySnapshot, EngineWorld, type Outcome } from '../../support/engine/engine-world.ts';
import { codeOf, run, settled } from '../../support/engine/pending-writes.ts';

const insert = (bytes: number): string => `INSERT INTO t VALUES (zeroblob(${bytes}))`;
const NUMBERS = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)';

async function setQuota(world: EngineWorld, bytes: unknown, pattern: unknown = 'x*'): Promise<number | undefined> {
  const client = world.client();
  client.send({ kind: 'rights', change: JSON.stringify({ kind: 'setQuota', pattern, bytes }) });
  await settled(world, () => client.answers.length > 0);
  return codeOf(client.take());
}

/** Runs statements on one connection until one fails. Returns the last outcome. */
async function runAll(world: EngineWorld, ...statements: string[]): Promise<Outcome> {
  const client = world.connect('x');
  let outcome: Outcome | undefined;
  for (const sql of statements) if (outcome?.kind !== 'failure') outcome = await run(world, client, sql);
  client.close();
  return outcome!;
}

async function prepare(t: TestContext, creating = EngineWorld.create()): Promise<EngineWorld> {
  const world = await creating;
  t.after(() => world.close());
  assert.equal(await setQuota(world, 400_000), undefined);
  assertDone(await runAll(world, 'CREATE TABLE t (v); CREATE TABLE counter AS SELECT 2 AS n'));
  return world;
}

const assertDone = (outcome: Outcome): void => assert.equal(outcome.kind === 'failure' && outcome.message, false);

function assertFull(outcome: Outcome, quota = '400kB'): void {
  assert.ok(outcome.kind === 'failure');
  assert.deepEqual(
    [outcome.code, outcome.message.split(':')[0]],
    [SQLITE_FULL, `the database "x" would exceed its quota of ${quota}`],
  );
}

const usedBytes = ({ engine }: EngineWorld): number =>
  describeDatabases(engine, MEMBER_IDENTITY).find(({ name }) => name === 'x')!.quota!.usedBytes;

type Write = (world: EngineWorld, sql: string) => Promise<Outcome>;

const inTransaction: Write = (world, sql) => runAll(world, 'BEGIN IMMEDIATE', sql, 'COMMIT');

const PATHS: Readonly<Record<string, [write: Write, hasRunners?: boolean]>> = {
  autocommit: [runAll],
  transaction: [inTransaction],
  savepoint: [(world, sql) => runAll(world, 'SAVEPOINT a', sql, 'RELEASE a')],
  'write runner': [runAll, true],
  'moved transaction': [inTransaction, true],
  optimistic: [(world, sql) => runAll(world, 'BEGIN CONCURRENT', sql, 'COMMIT')],
  'optimistic with a replay': [
    async (world, sql) => {
      const client = world.connect('x');
      await run(world, client, 'BEGIN CONCURRENT');
      const outcome = await run(world, client, sql);
      if (outcome.kind === 'failure') return outcome;
      // A write to a full-text table takes the lock at once.
      if (!sql.includes('FROM f')) assertDone(await runAll(world, 'UPDATE counter SET n = n + 1'));
      return run(world, client, 'COMMIT');
    },
  ],
};

for (const [path, [write, hasRunners]] of Object.entries(PATHS)) {
  test(`a quota rejects growth and allows deletes: ${path}`, async t => {
    const world = await prepare(t, hasRunners ? EngineWorld.withWriters() : undefined);
    assertDone(await write(world, insert(300_000)));
    assertFull(await write(world, insert(200_000)));
    // This statement would never reach its commit.
    assertFull(await write(world, `INSERT INTO t ${NUMBERS} SELECT zeroblob(50000) FROM n`));
    assert.deepEqual(world.query(world.connect('x'), 'SELECT length(v) FROM t'), [[300_000]]);
    assertDone(await run(world, world.connect('other'), `CREATE TABLE t (v); ${insert(500_000)}`));
    assertDone(await write(world, 'DELETE FROM t'));
    assertDone(await write(world, insert(200_000)));

    const fullText = `CREATE TABLE words AS ${NUMBERS} SELECT hex(i * 7919) AS w FROM n LIMIT 2000;
      CREATE VIRTUAL TABLE f USING fts5(w, content=words); INSERT INTO f(f) VALUES ('rebuild')`;
    assertDone(await runAll(world, fullText));
    await setQuota(world, 10_000);
    const before = usedBytes(world);
    assertDone(
      await write(world, '/* old */ WITH last AS (SELECT 1000) DELETE FROM f WHERE rowid < (SELECT * FROM last)'),
    );
    assert.ok(usedBytes(world) > before, 'the delete markers need space');
    assertDone(await write(world, 'DELETE FROM t'));
    assertFull(await write(world, insert(10_000)), '10kB');
    assertDone(await runAll(world, 'UPDATE counter SET n = 3', 'DROP TABLE f', 'VACUUM'));
  });
}

for (const [path, [write, hasRunners]] of Object.entries(PATHS)) {
  test(`full disks reject all writes but deletes: ${path}`, async t => {
    const world = await prepare(t, hasRunners ? EngineWorld.withWriters() : undefined);
    assertDone(await write(world, insert(100_000)));
    // The counter's single page must stay writable, to force the replay.
    world.engine.catalog.open('x').store.spaceRejection = ({ pages, grows, mayUseReserve }) =>
      mayUseReserve || pages === 1 ? undefined : `grows: ${grows}`;
    const full = (grows: boolean) => ({ kind: 'failure', code: SQLITE_FULL, message: `grows: ${grows}` });
    assert.deepEqual(await write(world, insert(100_000)), full(true));
    assert.deepEqual(await write(world, 'UPDATE t SET v = randomblob(100000)'), full(false));
    assert.deepEqual(world.query(world.connect('x'), 'SELECT v = zeroblob(100000) FROM t'), [[1]]);
    assertDone(await write(world, 'DELETE FROM t'));
    assertDone(await runAll(world, 'DROP TABLE t', 'VACUUM'));
  });
}

test('a write beyond the quota does not fail the rest of its write group', async t => {
  const world = await prepare(t);
  const clients = [1, 2, 500_000, 3, 5_000_000, 4].map(bytes => {
    const client = world.connect('x');
    return { client, bytes };
  });
  for (const { client, bytes } of clients) client.exec(insert(bytes));
  await settled(world, () => clients.every(({ client }) => client.answers.length > 0));
  for (const { client, bytes } of clients) (bytes > 4 ? assertFull : assertDone)(client.take());
  assert.deepEqual(world.query(world.connect('x'), 'SELECT length(v) FROM t ORDER BY 1').flat(), [1, 2, 3, 4]);
});

test('a lowered quota applies to a transaction that is open on a runner', async t => {
  const world = await prepare(t, EngineWorld.withWriters());
  const client = world.connect('x');
  for (const sql of ['BEGIN IMMEDIATE', insert(300_000)]) assertDone(await run(world, client, sql));
  await setQuota(world, 100_000);
  assertFull(await run(world, client, 'COMMIT'), '100kB');
  assertDone(await run(world, client, 'ROLLBACK'));
  assert.deepEqual(world.query(client, 'SELECT v FROM t'), []);
});

test('a transaction can roll back to a savepoint at which it exceeded the quota', async t => {
  const world = await prepare(t);
  // With a small cache, SQLite writes pages before the commit, so the rollback writes page 1.
  const start = ['PRAGMA cache_size = 10', 'BEGIN', insert(600_000), 'SAVEPOINT a', insert(400_000), 'ROLLBACK TO a'];
  assertFull(await runAll(world, ...start, 'COMMIT'));
  assertDone(await runAll(world, ...start, 'ROLLBACK'));
  assertDone(await runAll(world, ...start, 'DELETE FROM t', insert(5), 'COMMIT'));
  assert.deepEqual(world.query(world.connect('x'), 'SELECT length(v) FROM t'), [[5]]);
});

test('deletes cannot be used to grow a database without limit', async t => {
  const world = await prepare(t);
  assertFull(await runAll(world, 'BEGIN', insert(500_000), 'DELETE FROM counter', 'COMMIT'));
  await runAll(
    world,
    `CREATE VIEW v AS SELECT 1; CREATE TRIGGER g INSTEAD OF DELETE ON v BEGIN ${insert(500_000)}; END`,
  );
  for (let i = 0; i < 3; i++) assertDone(await runAll(world, 'DELETE FROM v'));
  assertFull(await runAll(world, 'DELETE FROM v'));
});

test('a leader that started from a snapshot enforces quotas', async t => {
  const leader = await prepare(t);
  const next = await EngineWorld.following({}, async engine => copySnapshot(leader, engine.createRestorer()));
  t.after(() => next.close());
  next.lead();
  assertFull(await runAll(next, insert(500_000)));
});

test('rejects invalid quotas', async t => {
  const world = await prepare(t);
  for (const bytes of [0, 500, 5000.5, '5000', null]) assert.equal(await setQuota(world, bytes), SQLITE_ERROR);
  for (const pattern of ['', 1, 'a\0', 'dqlite-node-*'])
    assert.equal(await setQuota(world, 5000, pattern), SQLITE_ERROR);
});

test('the most specific quota applies, and none to internal databases', () => {
  const quotas = new Quotas();
  const sizes = { '*': 1, 'a*': 3, '*z': 2, 'ab*': 4, ab: 5 };
  quotas.rules = Object.entries(sizes).map(([pattern, bytes]) => ({ pattern, bytes }));
  const names = ['q', 'az', 'a', 'abz', 'ab', 'dqlite-node-rights'];
  assert.deepEqual(
    names.map(name => quotas.bytesOf(name)),
    [1, 2, 3, 4, 5, undefined],
  );
});
