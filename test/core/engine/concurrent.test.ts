/**
 * Compares optimistic transactions with a serial run, for a few seeds. Set CONCURRENT_SECONDS (`npm run stress`) or SEEDS for
 * more.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SQLITE_IOERR_LEADERSHIP_LOST } from '../../../src/base/lib/sqlite-codes.ts';
import { ConcurrentHistory, type Counts } from '../../support/engine/concurrent-history.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';

const SECONDS = Number(process.env['CONCURRENT_SECONDS'] ?? 0);
const SEEDS = seedCount(10);
/** A new seed costs as much as hundreds of transactions: SQLite's code is compiled twice. */
const TRANSACTIONS = SECONDS > 0 ? 2000 : 100;

test('optimistic transactions produce the same data and results as a serial run', async t => {
  const total: Counts = { committed: 0, conflicts: 0, alone: 0 };
  const endMs = performance.now() + SECONDS * 1000;
  let seed = FIRST_SEED;
  for (; seed < FIRST_SEED + SEEDS || performance.now() < endMs; seed++) {
    const counts = await ConcurrentHistory.play(seed, TRANSACTIONS);
    for (const key of Object.keys(total) as (keyof Counts)[]) total[key] += counts[key];
  }
  t.diagnostic(`SEED ${FIRST_SEED} to ${seed - 1}: ${JSON.stringify(total)}`);
  if (!USES_DEFAULT_SEEDS) return;
  for (const [what, count] of Object.entries(total)) assert.ok(count > 0, what);
});

test('row keys are collected only while a transaction may reserve rowids, and count toward the memory limit', async t => {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const client = world.connect('x');
  world.exec(
    client,
    'CREATE TABLE t AS WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 4000) SELECT n FROM s',
  );
  const bytesOfUpdate = () => {
    world.exec(client, 'BEGIN CONCURRENT');
    world.exec(client, 'UPDATE t SET n = n + 1');
    const bytes = world.engine.optimisticBytes;
    assert.equal(world.exec(client, 'COMMIT').kind, 'result');
    assert.equal(world.engine.optimisticBytes, 0);
    return bytes;
  };
  assert.ok(bytesOfUpdate() < 100_000);
  world.database('x').recentWrites.transactionBegan({});
  assert.ok(bytesOfUpdate() > 400_000);
});

for (const rest of ['', 'COMMIT', 'INSERT INTO t SELECT n + 1 FROM t']) {
  test(`a script's write is not acknowledged before its commit when followed by: BEGIN CONCURRENT; ${rest}`, async t => {
    const world = await EngineWorld.create();
    t.after(() => world.close());
    const client = world.connect('x');
    world.exec(client, 'CREATE TABLE t (n)');
    client.exec(`INSERT INTO t VALUES (1); BEGIN CONCURRENT; ${rest}`);
    world.turn();
    world.loseLeadership();
    assert.deepEqual(client.take(), {
      kind: 'failure',
      code: SQLITE_IOERR_LEADERSHIP_LOST,
      message: 'leadership lost',
    });
  });
}

test('an optimistic transaction sees the earlier writes of its script', async t => {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const client = world.connect('x');
  const double = 'BEGIN CONCURRENT; INSERT INTO t SELECT n FROM t; COMMIT';
  assert.equal(world.exec(client, `CREATE TABLE t AS SELECT 1 AS n; ${double}; ${double}`).kind, 'result');
  assert.deepEqual(world.query(client, 'SELECT count(*) FROM t'), [[4]]);
});
