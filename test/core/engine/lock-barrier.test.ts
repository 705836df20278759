/** Reads that start after a transaction has been told that it holds the write lock (design rules, "Lock barrier"). */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SqlError, type Session } from '../../../src/core/engine/index.ts';
import { PERMISSION_LEVEL } from '../../../src/core/engine/text/permission-levels.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SQLITE_FULL, SQLITE_IOERR_NOT_LEADER } from '../../../src/base/lib/sqlite-codes.ts';
import type { WireRequest } from '../../../src/protocol/wire/index.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const NAME = 'x';
const READ = 'SELECT n FROM t WHERE id = 1';

interface Scene {
  readonly world: EngineWorld;
  readonly holder: EngineClient;
  readonly reader: EngineClient;
}

/** The holder has acquired the lock on top of the uncommitted `write`. The reader has already run `setup`. */
async function afterUncommitted(t: TestContext, write: string, setup = ''): Promise<Scene> {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const [previous, holder, reader] = [world.connect(NAME), world.connect(NAME), world.connect(NAME)];
  world.exec(previous, 'CREATE TABLE t (id INTEGER PRIMARY KEY, n); INSERT INTO t VALUES (1, 0), (2, 0)');
  world.exec(reader, setup);
  previous.exec(write);
  holder.exec('BEGIN IMMEDIATE');
  world.turn();
  return { world, holder, reader };
}

function rowsOf(client: EngineClient): unknown {
  const answer = client.take();
  return answer.kind === 'rows' ? answer.rows : answer;
}

const INCREMENT = 'UPDATE t SET n = n + 1 WHERE id = 1';

for (const [what, write, setup, read] of [
  ['a shared connection', INCREMENT, '', READ],
  ['a connection with settings', INCREMENT, 'PRAGMA foreign_keys = OFF', READ],
  ['a query that uses the counters', INCREMENT, '', 'SELECT n + changes() FROM t WHERE id = 1'],
  ['an optimistic transaction', INCREMENT, 'BEGIN CONCURRENT', READ],
  ['a deferred transaction', INCREMENT, 'BEGIN', READ],
  ['a query that fails on the committed version', INCREMENT, '', `SELECT json(iif(n, n, '{')) + 0 FROM t LIMIT 1`],
  ['a pragma', 'PRAGMA user_version = 1', '', 'PRAGMA user_version'],
  ['a query of the schema', 'CREATE TABLE u (x)', '', "SELECT count(*) FROM sqlite_schema WHERE name = 'u'"],
] as const) {
  test(`${what} sees the write of the previous lock holder`, async t => {
    const { world, holder, reader } = await afterUncommitted(t, write, setup);
    assert.equal(holder.take().kind, 'result');
    reader.query(read);
    world.turn();
    assert.deepEqual(reader.answers, []);
    world.settle();
    assert.deepEqual(rowsOf(reader), [[1]]);
  });
}

test('BEGIN CONCURRENT of a read-only client sees the write of the previous lock holder', async t => {
  const { world, reader } = await afterUncommitted(t, INCREMENT);
  const session = [...world.database(NAME).sessions].at(-1) as Session;
  session.client.level = PERMISSION_LEVEL.read;
  reader.exec('BEGIN CONCURRENT');
  reader.take();
  reader.query(READ);
  world.settle();
  assert.deepEqual(rowsOf(reader), [[1]]);
});

const name = encodeUtf8(NAME);
const REQUESTS: readonly WireRequest[] = [
  { kind: 'readIndex', id: 1n },
  { kind: 'databases' },
  { kind: 'log', cluster: '', index: 0, term: 0, name },
];

for (const request of REQUESTS) {
  test(`the request ${request.kind} waits for the write of the previous lock holder`, async t => {
    const { world, reader } = await afterUncommitted(t, INCREMENT);
    reader.send(request);
    world.turn();
    assert.deepEqual(reader.answers, []);
    world.settle();
    reader.take();
  });
}

test('a fork waits for the write of the previous lock holder of its source', async t => {
  const { world, holder } = await afterUncommitted(t, INCREMENT);
  // This write is not even proposed, because the first one is still being stored.
  holder.exec(`${INCREMENT}; COMMIT`);
  const next = world.connect(NAME);
  next.exec('BEGIN IMMEDIATE');
  world.turn();
  assert.equal(next.take().kind, 'result');
  world.client().send({ kind: 'fork', name: encodeUtf8('copy'), source: name });
  world.turn();
  world.settle();
  assert.deepEqual(world.query(world.connect('copy'), READ), [[2]]);
});

test('a read does not wait for an uncommitted write to other rows in the same page', async t => {
  const { reader } = await afterUncommitted(t, INCREMENT);
  reader.query('SELECT n FROM t WHERE id = ?', 2);
  assert.deepEqual(rowsOf(reader), [[0]]);
});

test("a read waits for the previous lock holder's write even if a later write has restored the old value", async t => {
  const { world, holder, reader } = await afterUncommitted(t, INCREMENT);
  holder.exec('UPDATE t SET n = 0; COMMIT');
  reader.query(READ);
  assert.deepEqual(reader.answers, []);
  world.commit();
  assert.deepEqual(rowsOf(reader), [[1]]);
});

test('a read does not wait for writes of transactions that take the write lock after it arrives', async t => {
  const { world, holder, reader } = await afterUncommitted(t, INCREMENT);
  reader.query(READ);
  holder.exec(`${INCREMENT}; COMMIT`);
  world.connect(NAME).exec('BEGIN IMMEDIATE');
  world.commit();
  assert.deepEqual(rowsOf(reader), [[1]]);
});

test('a read that waits for an uncommitted write returns the committed rows if that write fails', async t => {
  const { world, reader } = await afterUncommitted(t, INCREMENT);
  reader.query(READ);
  world.engine.writeFailed(() => new SqlError(SQLITE_FULL, 'database or disk is full'));
  assert.deepEqual(rowsOf(reader), [[0]]);
  assert.equal(world.engine.lockBarriers.size, 0);
});

test('a read that waits for an uncommitted write is rejected if leadership is lost', async t => {
  const { world, reader } = await afterUncommitted(t, INCREMENT);
  reader.query(READ);
  world.loseLeadership();
  const answer = reader.take();
  assert.equal(answer.kind === 'failure' && answer.code, SQLITE_IOERR_NOT_LEADER);
});

test('a transaction waits for a preceding large write to commit, so that reads are not blocked', async t => {
  const large = `${INCREMENT}; INSERT INTO t VALUES (3, zeroblob(5e6))`;
  const { world, holder, reader } = await afterUncommitted(t, `BEGIN; ${large}; COMMIT`);
  assert.deepEqual(holder.answers, []);
  reader.query(READ);
  assert.deepEqual(rowsOf(reader), [[0]]);
  world.settle();
  assert.equal(holder.take().kind, 'result');
});
