/**
 * How responses wait for both the log commit and the confirmation of leadership (design rules, "When a response may leave",
 * "Leases" and "Order of a commit").
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

/** Returns a world with one table and no lease. */
async function withoutLease(): Promise<[EngineWorld, EngineClient, EngineClient]> {
  const world = await EngineWorld.create();
  const [one, two] = world.connectMany('x', 2) as [EngineClient, EngineClient];
  world.exec(one, 'CREATE TABLE t (a UNIQUE)');
  world.lease = false;
  return [world, one, two];
}

test('a write is acknowledged on commit, because its own log entry confirms leadership', async () => {
  const [world, one, two] = await withoutLease();
  one.exec('INSERT INTO t VALUES (1)');
  two.query('INSERT INTO t VALUES (2) RETURNING a');
  world.turn();
  assert.deepEqual([one.answers, two.answers], [[], []]);
  world.settle();
  assert.equal(one.take().kind, 'result');
  assert.equal(two.take().kind, 'rows');
  world.close();
});

test('a statement that changes nothing is answered only after earlier commits and a leadership confirmation', async () => {
  const texts = [
    'UPDATE t SET a = 1 WHERE 0',
    'INSERT INTO t VALUES (7)',
    'SELECT 1 WHERE 0',
    'BEGIN; SELECT 1 WHERE 0; COMMIT',
    'CREATE TABLE t (a)',
    'BEGIN IMMEDIATE; COMMIT',
  ];
  for (const sql of texts) {
    const [world, one, two] = await withoutLease();
    one.exec('INSERT INTO t VALUES (7)');
    world.turn();
    two.exec(sql);
    world.turn();
    world.confirm(true);
    const isRead = sql.startsWith('SELECT');
    assert.equal(two.answers.length, isRead ? 1 : 0, `${sql}: only reads look at what is committed`);
    world.commit();
    world.turn();
    assert.equal(two.answers.length, isRead ? 1 : 0, `${sql}: the entry was proposed before it ran`);
    // A recompiled statement needs a second confirmation.
    world.confirm(true);
    world.confirm(true);
    assert.equal(two.answers.length, 1, sql);
    world.close();
  }
});

test("a script's last statement needs a separate leadership confirmation if it runs after the script's writes were proposed", async () => {
  for (const sql of ['SELECT 1 WHERE 0', 'UPDATE t SET a = 1 WHERE 0', 'DROP TABLE IF EXISTS absent']) {
    const [world, one] = await withoutLease();
    world.clock.tickMs = 20;
    one.exec(`INSERT INTO t VALUES (1); ${sql}`);
    world.clock.tickMs = 0;
    // The insert is proposed, then the rest runs.
    world.turn();
    assert.equal(world.proposed.length, 1);
    world.commit();
    world.turn();
    assert.deepEqual(one.answers, [], sql);
    world.confirm(true);
    assert.equal(one.take().kind, 'result', sql);
    world.close();
  }
});

test("a deposed leader returns a not-leader error, whatever the statement's result was", async () => {
  const [world, one, two] = await withoutLease();
  one.query('SELECT * FROM t');
  two.exec('INSERT INTO t VALUES (abs(-9223372036854775808))');
  world.turn();
  world.confirm(false);
  for (const client of [one, two]) {
    const answer = client.take();
    assert.ok(answer.kind === 'failure' && answer.code === 10_250, answer.kind);
  }
  world.close();
});

test('a proposed log entry indicates whether all active clients are waiting for its commit', async () => {
  const world = await EngineWorld.create();
  const [one, two, three] = world.connectMany('x', 3) as [EngineClient, EngineClient, EngineClient];
  world.exec(one, 'CREATE TABLE t (a)');
  const proposing = (...work: (() => void)[]): boolean | undefined => {
    world.allClientsWait = undefined;
    for (const client of [one, two, three]) client.answers.length = 0;
    for (const step of work) step();
    world.settle();
    return world.allClientsWait;
  };
  const insert = (client: EngineClient) => (): void => client.exec('INSERT INTO t VALUES (1)');
  assert.equal(proposing(insert(one)), true, 'a lone writer');
  assert.equal(proposing(insert(one), insert(two), insert(three)), true, 'writers only');
  assert.equal(
    proposing(insert(one), () => two.query('SELECT a FROM t')),
    false,
    'somebody reads',
  );
  assert.equal(proposing(insert(one), insert(two)), true, 'nobody reads any more');
  assert.equal(
    proposing(insert(one), () => two.exec('this is not SQL')),
    true,
    'an error may come of what is not committed: it waits too',
  );
  assert.equal(
    proposing(insert(one), () => two.exec('BEGIN')),
    false,
    'somebody began a transaction',
  );
  proposing(
    insert(two),
    () => world.settle(),
    () => two.exec('COMMIT'),
  );
  const exec = (sql: string) => (): void => two.exec(sql);
  const settle = (): void => world.settle();
  const transaction = [exec('BEGIN'), settle, insert(two), settle, exec('COMMIT')];
  assert.equal(proposing(...transaction), true, 'the transaction of the only client');
  world.close();
});

test('SQL strings too long for the statement cache are not confused with each other', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  const comment = `/*${'x'.repeat(100_000)}*/`;
  world.exec(client, 'CREATE TABLE t (a)');
  for (const value of [1, 2, 3]) {
    assert.equal(world.exec(client, `${comment} INSERT INTO t VALUES (${value})`).kind, 'result');
    assert.deepEqual(world.query(client, `${comment} SELECT sum(a), ${value} FROM t`), [
      [(value * (value + 1)) / 2, value],
    ]);
  }
  world.exec(client, 'BEGIN');
  for (const value of [4, 5]) assert.deepEqual(world.query(client, `${comment} SELECT ${value}`), [[value]]);
  world.close();
});
