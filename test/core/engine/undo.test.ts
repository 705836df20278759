/**
 * What clients see when executed transactions are undone because a log write failed or the node lost leadership (design rules,
 * "When a response may leave", "When a leader may execute", "Aborted transactions", "Drain" and "Disk errors"; invariants 1 and
 * 2).
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SqlError } from '../../../src/core/engine/index.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const full = (): SqlError => new SqlError(13, 'database or disk is full');
const FULL = { kind: 'failure', code: 13, message: 'database or disk is full' };

/** Fails the write in flight, and everything after it. */
function failWrite(world: EngineWorld): void {
  world.proposed.length = 0;
  world.canPropose = false;
  world.engine.writeFailed(full);
  world.turn();
}

function recover(world: EngineWorld): void {
  world.canPropose = true;
  world.engine.writeRecovered();
  world.settle();
}

test('a client waiting for the lock during a rollback of uncommitted writes sees none of those writes', async () => {
  const world = await EngineWorld.create();
  const [waiter, owner, other] = world.connectMany('x', 3) as [EngineClient, EngineClient, EngineClient];
  world.exec(waiter, 'CREATE TABLE t (a)');
  other.exec('CREATE TABLE undone (a)');
  world.turn();
  owner.exec('BEGIN IMMEDIATE');
  waiter.exec('BEGIN IMMEDIATE');
  world.turn();
  assert.equal(owner.take().kind, 'result');
  assert.equal(world.database('x').lock.waiting, 1);
  failWrite(world);
  for (const client of [waiter, other]) assert.deepEqual(client.take(), FULL);
  recover(world);
  // Both versions have the same number of schema changes, so a stale schema would send the insert to the wrong table.
  world.exec(other, 'CREATE TABLE kept (a)');
  const answer = world.exec(waiter, 'BEGIN IMMEDIATE; INSERT INTO undone VALUES (1); COMMIT');
  assert.deepEqual(answer, { kind: 'failure', code: 1, message: 'no such table: undone' });
  world.exec(waiter, 'ROLLBACK');
  assert.deepEqual(world.query(other, 'SELECT count(*) FROM kept'), [[0]]);
  world.close();
});

test('a full disk also blocks commits in other databases until space is available', async () => {
  const world = await EngineWorld.create();
  const [one, two] = [world.connect('one'), world.connect('two')];
  for (const client of [one, two]) world.exec(client, 'CREATE TABLE t (a)');
  world.exec(two, 'BEGIN IMMEDIATE; INSERT INTO t VALUES (1)');
  one.exec('INSERT INTO t VALUES (1)');
  world.turn();
  failWrite(world);
  assert.deepEqual(one.take(), FULL);
  for (const sql of ['COMMIT', 'END', 'INSERT INTO t VALUES (2)', 'COMMIT']) {
    two.exec(sql);
    world.turn();
    assert.deepEqual(two.take(), FULL, sql);
  }
  recover(world);
  assert.equal(world.exec(two, 'COMMIT').kind, 'result');
  assert.deepEqual(world.query(two, 'SELECT a FROM t'), [[1]]);
  world.close();
});

test('while the disk is full, a client that acquires the write lock of another database is rejected', async () => {
  const world = await EngineWorld.create();
  const [one, two, waiter] = [world.connect('one'), world.connect('two'), world.connect('two')];
  for (const client of [one, two]) world.exec(client, 'CREATE TABLE t (a)');
  world.exec(two, 'BEGIN IMMEDIATE');
  waiter.exec('INSERT INTO t VALUES (7)');
  one.exec('INSERT INTO t VALUES (1)');
  world.turn();
  failWrite(world);
  two.exec('ROLLBACK');
  world.turn();
  assert.deepEqual(waiter.take(), FULL);
  recover(world);
  two.take();
  assert.deepEqual(world.query(two, 'SELECT a FROM t'), []);
  world.close();
});

test('writes executed while log proposals were blocked are proposed as soon as the block ends', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a)');
  for (const end of ['writeRecovered', 'handoverEnded'] as const) {
    world.canPropose = false;
    client.exec('INSERT INTO t VALUES (1)');
    world.turn();
    assert.deepEqual(client.answers, []);
    world.canPropose = true;
    world.engine[end]();
    world.settle();
    assert.equal(client.take().kind, 'result', end);
  }
  world.close();
});

test('a script that yields between statements fails if its earlier writes are rolled back meanwhile', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a)');
  world.clock.tickMs = 20;
  client.exec('INSERT INTO t VALUES (1); INSERT INTO t VALUES (2); SELECT 1 WHERE 0');
  world.clock.tickMs = 0;
  // Its first statement has run.
  assert.ok(world.database('x').hasUncommitted);
  world.engine.writeFailed(full);
  world.engine.writeRecovered();
  world.settle();
  assert.equal(client.take().kind, 'failure');
  assert.deepEqual(world.query(client, 'SELECT a FROM t'), []);
  world.close();
});

test('a script that may have partly committed does not report that it had no effect', async () => {
  for (const ending of ['waits', 'runs', 'executed'] as const) {
    const world = await EngineWorld.create();
    const [client, other] = world.connectMany('x', 2) as [EngineClient, EngineClient];
    world.exec(client, 'CREATE TABLE t (a)');
    world.clock.tickMs = 20;
    client.exec('INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)');
    world.clock.tickMs = 0;
    if (ending === 'waits') other.exec('BEGIN IMMEDIATE');
    if (ending === 'runs') {
      world.clock.tickMs = 20;
      client.exec('SELECT 1 WHERE 0');
    }
    world.turn();
    // The first insert was proposed. The second was not, even if it ran.
    assert.equal(world.proposed.length, 1, ending);
    world.loseLeadership();
    const [answer] = client.answers;
    assert.ok(answer?.kind === 'failure' && answer.code === 10_506, `${ending}: ${String(answer?.kind)}`);
    world.close();
  }
});

test('a script that is between two statements when leadership ends does not report that it had no effect', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a)');
  world.clock.tickMs = 20;
  client.exec('INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)');
  world.clock.tickMs = 0;
  world.loseLeadership();
  const answer = client.take();
  assert.equal(answer.kind === 'failure' && answer.code, 10_506);
  world.close();
});

test('a handover reports its reason to a transaction that is reading rows', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'BEGIN IMMEDIATE');
  client.query('WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT x FROM n');
  void world.engine.drain(-1, 1000);
  world.settle();
  const answer = client.answers.at(-1);
  assert.ok(answer?.kind === 'failure');
  assert.match(`${answer.code} ${answer.message}`, /^516 .* leadership is being transferred/);
  world.close();
});

test('a timed-out statement reports the timeout, even if its node has lost leadership meanwhile', async () => {
  const endless = 'WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n';
  for (const sql of [endless, `INSERT INTO t ${endless}`, `SELECT 1 WHERE (${endless}) > 0`]) {
    const world = await EngineWorld.create({ maxStepMs: 100 });
    const client = world.connect('x');
    world.exec(client, 'CREATE TABLE t (a)');
    world.lease = false;
    world.clock.tickMs = 20;
    if (sql.startsWith('INSERT')) client.exec(sql);
    else client.query(sql);
    world.clock.tickMs = 0;
    world.turn();
    world.confirm(false);
    // "Not leader" would make the client retry on the next leader.
    const answer = client.take();
    assert.equal(answer.kind === 'failure' ? answer.code : answer.kind, 9, sql);
    world.close();
  }
});
