/** Between long steps on the main thread, the node sends heartbeats and serves other clients. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';

const ENDLESS = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT max(n) AS n FROM s';

for (const [what, sql] of [
  ['temporary tables', `CREATE TEMP TABLE x AS ${ENDLESS}`],
  ['reads on connections with settings', ENDLESS],
] as const) {
  test(`other clients are served between the slow statements of several clients: ${what}`, async () => {
    const world = await EngineWorld.create();
    const writer = world.connect('other');
    world.exec(writer, 'CREATE TABLE t (x)');
    const clients = world.connectMany('x', 4);
    for (const client of clients) world.exec(client, 'PRAGMA cache_size = 100');
    const answered = (): number => clients.filter(({ answers }) => answers.length > 0).length;
    // Let time pass while statements run.
    world.clock.tickMs = 1;
    for (const client of clients) client.query(sql);
    for (let count = 1; count <= clients.length; count++) {
      world.settle();
      assert.equal(answered(), count, 'one long step, then a pause');
      assert.equal(world.exec(writer, 'INSERT INTO t VALUES (1)').kind, 'result');
      assert.equal(answered(), count, 'the pause goes on');
      world.clock.pass(250);
    }
    world.clock.tickMs = 0;
    for (const client of clients) {
      const answer = client.take();
      assert.ok(answer.kind === 'failure');
      assert.match(answer.message, /maxStepMs|too long/);
    }
    world.close();
  });
}

test("another client's whole transaction runs between two slow statements that cannot move", async () => {
  const world = await EngineWorld.create();
  const [writer, ...clients] = world.connectMany('x', 4);
  world.exec(writer!, 'CREATE TABLE t (x)');
  for (const client of clients) world.exec(client, 'CREATE TEMP TABLE own (a)');
  const answered = (): number => clients.filter(({ answers }) => answers.length > 0).length;
  world.clock.tickMs = 1;
  for (const client of clients) client.query(ENDLESS);
  for (const sql of ['BEGIN', 'INSERT INTO t VALUES (1)', 'INSERT INTO t VALUES (2)', 'COMMIT']) writer!.exec(sql);
  for (const slowCount of [1, 2]) {
    world.clock.pass(250);
    world.settle();
    assert.deepEqual([writer!.answers.length, answered()], [4, slowCount]);
  }
  world.close();
});

for (const place of ['shared connections', 'transactions']) {
  test(`other clients are served between statements that take long to plan: ${place}`, async () => {
    const world = await EngineWorld.create();
    const [writer, ...clients] = world.connectMany('x', 4);
    world.exec(writer!, 'CREATE TABLE t (a, b)');
    if (place === 'transactions') for (const client of clients) world.exec(client, 'BEGIN');
    const tables = Array.from({ length: 60 }, (_, i) => i);
    const conditions = tables.slice(1).map(
      i =>
        `(${Array(60)
          .fill(`t${i - 1}.a = t${i}.b`)
          .join(' OR ')})`,
    );
    const sql = `SELECT 1 FROM ${tables.map(i => `t AS t${i}`).join()} WHERE ${conditions.join(' AND ')}`;
    // SQLite reads the clock about fifty times while it plans such a statement.
    world.clock.tickMs = 20;
    for (const client of clients) client.query(sql);
    for (let count = 1; count <= clients.length; count++) {
      world.settle();
      assert.equal(clients.filter(({ answers }) => answers.length > 0).length, count, 'one long step, then a pause');
      world.clock.pass(250);
    }
    world.close();
  });
}

test('slow writes that queue for the same lock are each followed by a pause in which other clients are served', async () => {
  const world = await EngineWorld.create();
  const [owner, other, ...writers] = world.connectMany('x', 5);
  world.exec(owner!, 'CREATE TABLE t (n)');
  // A temporary table keeps a client's writes on the main thread.
  for (const writer of writers) world.exec(writer, 'CREATE TEMP TABLE own (a)');
  world.exec(owner!, 'BEGIN IMMEDIATE');
  for (const writer of writers) writer.exec(`INSERT INTO t ${ENDLESS}`);
  world.settle();
  // Let time pass while statements run.
  world.clock.tickMs = 1;
  owner!.exec('COMMIT');
  for (let count = 1; count <= writers.length; count++) {
    world.settle();
    assert.equal(writers.filter(({ answers }) => answers.length > 0).length, count, 'one long step, then a pause');
    assert.deepEqual(world.query(other!, 'SELECT n FROM t'), []);
    world.clock.pass(250);
  }
  world.clock.tickMs = 0;
  for (const writer of writers) assert.equal(writer.take().kind, 'failure');
  assert.equal(world.exec(other!, 'INSERT INTO t VALUES (1)').kind, 'result', 'the lock is free');
  world.close();
});

test('a statement delayed by the pause after a slow statement can be interrupted, and fails if leadership is lost', async () => {
  const world = await EngineWorld.create();
  const [first, second, third] = world.connectMany('x', 3);
  world.clock.tickMs = 1;
  for (const client of [first!, second!, third!]) client.query(`CREATE TEMP TABLE x AS ${ENDLESS}`);
  world.clock.tickMs = 0;
  assert.equal(first!.take().kind, 'failure');
  second!.send(requests.interrupt);
  assert.deepEqual(second!.take(), { kind: 'other', name: 'empty' });
  world.loseLeadership();
  assert.equal(third!.take().kind, 'failure');
  world.close();
});

test('a statement delayed by the pause after a slow statement keeps the process alive', () => {
  const url = (path: string): string => JSON.stringify(new URL(`../../../src/${path}.js`, import.meta.url));
  const program = `import { LongStepPause } from ${url('core/engine/database/pause')};
    import { nodejsHost } from ${url('base/host/index')};
    const { clock } = nodejsHost();
    const pause = new LongStepPause(clock);
    pause.recordStep(clock.monotonicMs() - 1000);
    pause.whenResumed(() => console.log('resumed'));`;
  assert.equal(
    execFileSync(process.execPath, ['--input-type=module', '-e', program], { encoding: 'utf8' }),
    'resumed\n',
  );
});
