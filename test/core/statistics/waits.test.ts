/** Where the time of a statement is counted, with a clock and a log that the test controls. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MEMBER_IDENTITY, reportStatistics } from '../../../src/core/engine/index.ts';
import type { StatementStatistics } from '../../../src/base/lib/statement-statistics.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';

async function totalsOf({ engine }: EngineWorld, sql: string): Promise<StatementStatistics | undefined> {
  return (await reportStatistics(engine, MEMBER_IDENTITY, {}, '')).statements.find(statement => statement.sql === sql);
}

async function timesOf(world: EngineWorld, sql: string): Promise<number[]> {
  const { calls, errors, executionMs, lockWaitMs, commitWaitMs } = (await totalsOf(world, sql))!;
  return [calls, errors, executionMs, lockWaitMs, commitWaitMs];
}

test('lock wait, commit wait and execution time are measured separately', async () => {
  const world = await EngineWorld.create();
  const [holder, writer] = [world.connect('x'), world.connect('x')];
  world.exec(holder, 'CREATE TABLE t (a); BEGIN IMMEDIATE');
  writer.exec('INSERT INTO t VALUES (1)');
  world.clock.pass(300);
  holder.exec('ROLLBACK');
  world.turn();
  world.clock.pass(40);
  world.settle();
  assert.deepEqual(await timesOf(world, 'INSERT INTO t VALUES (?)'), [1, 0, 0, 300, 40]);

  writer.exec('DELETE FROM t');
  world.clock.pass(7);
  world.settle();
  assert.deepEqual(await timesOf(world, 'DELETE FROM t'), [1, 0, 0, 0, 7], 'in a write group');

  holder.exec('BEGIN IMMEDIATE');
  writer.exec('UPDATE t SET a = 2');
  world.clock.pass(6000);
  assert.deepEqual(await timesOf(world, 'UPDATE t SET a = ?'), [1, 1, 0, 5000, 0], 'a lock timeout');
  world.close();
});

test('pipelined reads wait for leadership confirmation and fail if it fails', async () => {
  const world = await EngineWorld.create();
  const reader = world.connect('x');
  world.lease = false;
  for (const leads of [true, false]) {
    reader.send(requests.querySql('SELECT 1'), requests.querySql('SELECT 2'));
    world.clock.pass(10);
    world.confirm(leads);
  }
  assert.deepEqual(await timesOf(world, 'SELECT ?'), [4, 2, 0, 0, 40]);
  world.close();
});

test('a read that fails before it runs does not count the idle time before it as a wait', async () => {
  const world = await EngineWorld.create();
  const reader = world.connect('x');
  world.lease = false;
  for (const values of [[1], [1, 2], [1]]) {
    world.clock.pass(500);
    reader.send(requests.querySql('SELECT ?', ...values));
    world.clock.pass(10);
    world.confirm(true);
  }
  assert.deepEqual(await timesOf(world, 'SELECT ?'), [3, 1, 0, 0, 30]);
  world.close();
});

test('a read that is canceled on a runner counts as an error, with the time that it has run', async () => {
  const world = await EngineWorld.withRunners();
  const reader = world.connect('x');
  reader.query('SELECT 1');
  world.clock.nowMs += 800;
  reader.close();
  assert.deepEqual(await timesOf(world, 'SELECT ?').then(times => times.slice(0, 3)), [1, 1, 800]);
  world.close();
});

test('a recreated database does not inherit the statistics of the deleted one', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a)');
  assert.ok((await totalsOf(world, 'CREATE TABLE t (a)')) !== undefined);
  world.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  assert.equal(await totalsOf(world, 'CREATE TABLE t (a)'), undefined);
  world.close();
});
