/** Transactions and the write lock, in cases that depend on SQLite's internal behavior (design rules, "Explicit transactions"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

test('a transaction that has read nothing can write after earlier writers, even if it had to compile statements', async () => {
  const world = await EngineWorld.create();
  const [client, owner] = world.connectMany('x', 2) as [EngineClient, EngineClient];
  world.exec(owner, 'CREATE TABLE t (a)');
  // After this, BEGIN is cached, and the connection has since read the committed version.
  world.exec(client, 'BEGIN');
  world.exec(client, 'ROLLBACK');
  world.exec(owner, 'BEGIN IMMEDIATE');
  client.query('INSERT INTO t VALUES (1)');
  world.exec(owner, 'COMMIT');
  world.settle();
  assert.equal(client.take().kind, 'rows');

  world.exec(owner, 'BEGIN IMMEDIATE; INSERT INTO t VALUES (2)');
  world.exec(client, 'BEGIN');
  client.exec('INSERT INTO t VALUES (3)');
  world.exec(owner, 'COMMIT');
  world.settle();
  assert.deepEqual(client.take(), { kind: 'result', lastInsertId: 3n, changes: 1 });
  world.exec(client, 'COMMIT');
  assert.deepEqual(world.query(client, 'SELECT a FROM t'), [[1], [2], [3]]);
  world.close();
});

test("a deferred transaction's first write can wait for the lock, although the schema has changed since BEGIN", async t => {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const [client, owner] = world.connectMany('x', 2) as [EngineClient, EngineClient];
  world.exec(owner, 'CREATE TABLE t (id INTEGER PRIMARY KEY, parent)');
  world.exec(client, 'BEGIN');
  world.exec(owner, 'CREATE TABLE u (a)');
  world.exec(owner, 'BEGIN IMMEDIATE; INSERT INTO t VALUES (1, NULL)');
  client.exec('INSERT INTO t (parent) VALUES (1)');
  world.exec(owner, 'COMMIT');
  world.settle();
  assert.deepEqual(client.take(), { kind: 'result', lastInsertId: 2n, changes: 1 });
  world.exec(client, 'ROLLBACK');
  assert.deepEqual(world.query(client, 'SELECT id FROM t'), [[1]]);

  world.exec(client, 'BEGIN; SAVEPOINT kept');
  world.exec(owner, 'DROP TABLE u');
  for (const sql of ['DELETE FROM t', 'ROLLBACK TO kept', 'COMMIT'])
    assert.equal(world.exec(client, sql).kind, 'result');
  assert.deepEqual(world.query(client, 'SELECT id FROM t'), [[1]]);
});

test('a lock timeout error names the lock holder, but C dqlite clients get the short message', async () => {
  const world = await EngineWorld.create();
  const owner = world.connect('x');
  world.exec(owner, 'CREATE TABLE t (a); BEGIN IMMEDIATE');
  world.clock.pass(4000);
  world.exec(owner, 'INSERT INTO t VALUES (1)');
  const modern = world.client();
  modern.send(requests.client(EXTENSION_ID, feature.storedValues), requests.open('x'));
  modern.answers.length = 0;
  const plain = world.connect('x');
  for (const client of [modern, plain]) client.exec('DELETE FROM t');
  world.clock.pass(5100);
  const since = 'the client at a test has been in a write transaction for 9 s, and idle for 5 s';
  assert.deepEqual(modern.take(), { kind: 'failure', code: 5, message: `database is locked: ${since}` });
  assert.deepEqual(plain.take(), { kind: 'failure', code: 5, message: 'database is locked' });
  world.close();
});

test('a lock timeout behind many short transactions blames the queue instead of the last lock holder', async () => {
  const world = await EngineWorld.create();
  const holders = world.connectMany('x', 9);
  for (const holder of holders) holder.exec('BEGIN IMMEDIATE');
  const [writer, later] = [world.client(), world.connect('x')];
  writer.send(requests.client(EXTENSION_ID, feature.storedValues), requests.open('x'));
  writer.answers.length = 0;
  writer.exec('CREATE TABLE t (a)');
  for (const holder of holders.slice(0, 8)) {
    world.clock.pass(600);
    holder.exec('ROLLBACK');
    world.settle();
  }
  later.exec('BEGIN IMMEDIATE');
  world.clock.pass(200);
  const cause = 'this write waited 5 s in a queue, while 9 writers ahead of it held the lock in turn (1 more waiting)';
  assert.deepEqual(writer.take(), { kind: 'failure', code: 5, message: `database is locked: ${cause}` });
  world.close();
});

test('a client can set how long its writes wait for the lock', async () => {
  const world = await EngineWorld.create();
  const owner = world.connect('x');
  world.exec(owner, 'CREATE TABLE t (a); BEGIN IMMEDIATE');
  const waiting = (lockTimeoutMs: bigint): EngineClient => {
    const client = world.client();
    const open = { kind: 'open', name: encodeUtf8('x'), flags: lockTimeoutMs, vfs: encodeUtf8('') } as const;
    client.send(requests.client(EXTENSION_ID, feature.lockTimeout), open);
    client.answers.length = 0;
    client.exec('INSERT INTO t VALUES (1)');
    return client;
  };
  const isLocked = { kind: 'failure', code: 5, message: 'database is locked' };
  assert.deepEqual(waiting(0n).take(), isLocked);
  const short = waiting(200n);
  // The server would give up after 5 s.
  const long = waiting(12_000n);
  const longest = waiting(2n ** 64n - 1n);
  world.clock.pass(199);
  assert.equal(short.answers.length, 0);
  world.clock.pass(1);
  assert.deepEqual(short.take(), isLocked);
  world.clock.pass(11_799);
  assert.equal(long.answers.length, 0);
  world.clock.pass(1);
  assert.deepEqual(long.take(), isLocked);
  world.exec(owner, 'COMMIT');
  world.settle();
  assert.equal(longest.take().kind, 'result');
  assert.deepEqual(world.query(owner, 'SELECT a FROM t'), [[1]]);
  world.close();
});
