/** Statements that take time in proportion to the data have no time limit on a runner, but can be canceled. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { EngineOptions } from '../../../src/core/engine/index.ts';
import { SQLITE_INTERRUPT } from '../../../src/base/lib/sqlite-codes.ts';
import { EngineWorld, type EngineClient, type Outcome } from '../../support/engine/engine-world.ts';

const ROWS = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20000) SELECT i FROM n';
const REBUILD =
  'BEGIN; CREATE TABLE u (i); INSERT INTO u SELECT * FROM t; DROP TABLE t; ALTER TABLE u RENAME TO t; COMMIT';
/** The default limit is a minute. */
const LOOK_MS = 30_000;

async function worldWithRows(options?: Partial<EngineOptions>): Promise<[EngineWorld, EngineClient]> {
  const world = await EngineWorld.withWriters(options);
  const client = world.connect('x');
  assert.equal((await run(world, client, `CREATE TABLE t AS ${ROWS}`)).kind, 'result');
  return [world, client];
}

async function pass(world: EngineWorld, ms: number, isDone: () => boolean = () => false): Promise<void> {
  for (let passed = 0; passed < ms && !isDone(); passed += LOOK_MS) {
    world.clock.pass(LOOK_MS);
    world.settle();
    await setImmediate();
  }
}

async function run(world: EngineWorld, client: EngineClient, sql: string): Promise<Outcome> {
  client.exec(sql);
  await pass(world, 10_000 * LOOK_MS, () => client.answers.length > 0);
  return client.take();
}

/** Makes runners slow once they have compiled their statement. */
function slowDown({ threads }: EngineWorld): void {
  let looks = 0;
  threads.clockReadMs = () => (++looks > 12 ? LOOK_MS : 0);
}

const codeOf = (outcome: Outcome): number | string => (outcome.kind === 'failure' ? outcome.code : outcome.kind);

test('maintenance statements may exceed the default time limit, and other writes may not', async () => {
  const [world, client] = await worldWithRows();
  for (const sql of ['CREATE INDEX by_i ON t (i)', 'REINDEX', 'VACUUM', REBUILD]) {
    slowDown(world);
    const startMs = world.clock.nowMs;
    assert.equal(codeOf(await run(world, client, sql)), 'result', sql);
    assert.ok(world.clock.nowMs - startMs > 4 * LOOK_MS, sql);
  }
  slowDown(world);
  assert.equal(codeOf(await run(world, client, 'UPDATE t SET i = i + 1')), SQLITE_INTERRUPT);
  world.close();
});

test('a time limit below the default also applies to maintenance statements', async () => {
  const [world, client] = await worldWithRows({ maxStatementMs: 59_000 });
  slowDown(world);
  assert.equal(codeOf(await run(world, client, 'CREATE INDEX by_i ON t (i)')), SQLITE_INTERRUPT);
  world.close();
});

test('a maintenance statement stops when its client disconnects', async () => {
  const [world, client] = await worldWithRows();
  let looks = 0;
  world.threads.clockReadMs = () => {
    if (++looks === 20) client.close();
    return 0;
  };
  client.exec(`CREATE TABLE u AS ${ROWS.replace('20000', '1000000')}`);
  await pass(world, LOOK_MS);
  assert.ok(looks >= 20 && looks < 30, `the runner has read its clock ${looks} times`);
  assert.deepEqual(world.query(world.connect('x'), 'SELECT name FROM sqlite_schema'), [['t']]);
  world.close();
});

test('an unresponsive maintenance statement is terminated only when it is canceled', async () => {
  const [world, client] = await worldWithRows();
  // Idle runners stop by themselves.
  await pass(world, 10 * LOOK_MS);
  world.threads.shouldHang = () => true;
  const { stoppedCount } = world.threads;
  client.exec('VACUUM');
  await pass(world, 10 * LOOK_MS);
  assert.deepEqual([world.threads.stoppedCount, client.answers], [stoppedCount, []]);
  client.close();
  await pass(world, LOOK_MS);
  assert.equal(world.threads.stoppedCount, stoppedCount + 1);
  world.close();
});
