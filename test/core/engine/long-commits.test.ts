/** A long write delays only other writes: reads continue, and the node reports the writes that fail. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { MAX_SEALED_BYTES } from '../../../src/core/engine/options.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const NAME = 'x';
const WRITE = 'UPDATE t SET n = n + 1';
const READ = 'SELECT n FROM t';
const MIB = 2 ** 20;

const grow = (mebibytes: number): string =>
  `WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT ${mebibytes}) INSERT INTO large SELECT zeroblob(${MIB}) FROM c`;

async function start(t: TestContext, busyTimeoutMs = 5000): Promise<{ world: EngineWorld; operator: EngineClient }> {
  const world = await EngineWorld.create({ transactionIdleTimeoutMs: 0, busyTimeoutMs });
  t.after(() => world.close());
  const operator = world.connect(NAME);
  world.exec(operator, 'CREATE TABLE t (n); INSERT INTO t VALUES (0); CREATE TABLE large (x)');
  return { world, operator };
}

/** Returns a function that checks that each kind of read gets its response without a commit. */
function readersOf(world: EngineWorld): () => void {
  const [shared, dedicated] = [world.connect(NAME), world.connect(NAME)];
  world.exec(dedicated, 'PRAGMA recursive_triggers = ON');
  return () => {
    dedicated.exec('PRAGMA foreign_keys = ON');
    assert.equal(dedicated.take().kind, 'result');
    shared.query('SELECT 1; SELECT 2');
    assert.equal(shared.take().kind, 'failure');
    for (const reader of [shared, dedicated]) {
      reader.query(READ);
      assert.deepEqual(reader.take(), { kind: 'rows', columns: ['n'], rows: [[0]] });
      reader.send(requests.prepare(READ));
      assert.equal(reader.take().kind, 'other');
      // A failed read must not wait either, because other reads may be pipelined behind it.
      reader.query('SELECT misspelled FROM t');
      assert.equal(reader.take().kind, 'failure');
      reader.query(READ, 1);
      assert.equal(reader.answers.splice(0).length, 1);
    }
  };
}

const WAITERS: Record<string, (client: EngineClient) => void> = {
  'a statement': client => client.exec(WRITE),
  'a transaction': client => client.exec('BEGIN IMMEDIATE'),
  'a script': client => client.exec(`BEGIN IMMEDIATE; ${WRITE}`),
  'a deferred transaction': client => client.send(requests.execSql('BEGIN'), requests.querySql(`${WRITE} RETURNING n`)),
  'an optimistic transaction': client => client.exec('BEGIN CONCURRENT; CREATE TABLE u (x)'),
};

for (const mebibytes of [5, 9, MAX_SEALED_BYTES / MIB + 1]) {
  for (const [what, wait] of Object.entries(WAITERS)) {
    test(`reads continue during a commit of ${mebibytes} MiB, while ${what} waits, leaves and returns`, async t => {
      const { world, operator } = await start(t);
      const checkReads = readersOf(world);
      world.exec(operator, `BEGIN; ${WRITE}; ${grow(mebibytes)}`);
      let waiter = world.connect(NAME);
      wait(waiter);
      operator.exec('COMMIT');
      while (operator.answers.length === 0) {
        world.turn();
        checkReads();
        waiter.send(requests.interrupt);
        checkReads();
        waiter.close();
        wait((waiter = world.connect(NAME)));
        checkReads();
        world.commit();
      }
      assert.equal(operator.take().kind, 'result');
    });
  }
}

test('a large write in a group is not replicated with the writes before it', async t => {
  const { world, operator } = await start(t);
  const writer = world.connect(NAME);
  writer.exec(WRITE);
  operator.exec(grow(9));
  world.turn();
  world.commit();
  assert.deepEqual([writer.answers.length, operator.answers.length], [1, 0]);
});

for (const setup of ['', 'PRAGMA recursive_triggers = ON']) {
  test(`a read at the lock barrier does not wait for the holder's large commit ${setup}`, async t => {
    const { world, operator } = await start(t);
    const [writer, reader] = [world.connect(NAME), world.connect(NAME)];
    world.exec(reader, setup);
    writer.exec(WRITE);
    operator.exec('BEGIN IMMEDIATE');
    operator.take();
    operator.exec(`${grow(5)}; COMMIT`);
    reader.query(READ);
    world.turn();
    world.commit();
    assert.deepEqual(reader.take(), { kind: 'rows', columns: ['n'], rows: [[1]] });
    assert.deepEqual(operator.answers, []);
  });
}

function failWrite(world: EngineWorld): void {
  const writer = world.connect(NAME);
  writer.exec(WRITE);
  world.clock.pass(world.engine.options.busyTimeoutMs + 1000);
}

const findingsOf = (world: EngineWorld): string[] => world.engine.blockedWriteFindings.map(({ message }) => message);

test('a holder is reported while writes keep failing, until it releases the lock', async t => {
  const { world, operator } = await start(t);
  world.exec(operator, 'BEGIN IMMEDIATE');
  world.clock.pass(60_000);
  failWrite(world);
  assert.deepEqual(findingsOf(world), []);
  failWrite(world);
  assert.match(
    findingsOf(world).join(),
    /^2 writes to "x" .* in a write transaction for 72 s.*stop the client at a test/,
  );
  world.exec(operator, 'COMMIT');
  assert.deepEqual(findingsOf(world), []);
  world.exec(operator, 'BEGIN IMMEDIATE');
  world.clock.pass(60_000);
  assert.deepEqual(findingsOf(world), []);
});

test('a holder is reported while writes with a long timeout wait for it', async t => {
  const { world, operator } = await start(t, 60_000);
  world.exec(operator, 'BEGIN IMMEDIATE');
  for (const writer of world.connectMany(NAME, 3)) writer.exec(WRITE);
  world.clock.pass(4000);
  assert.deepEqual(findingsOf(world), []);
  world.clock.pass(2000);
  assert.match(findingsOf(world).join(), /^3 writes to "x" /);
});

test('a holder that only waits for a large commit is not blamed', async t => {
  const { world, operator } = await start(t);
  operator.exec(grow(9));
  world.connect(NAME).exec('BEGIN IMMEDIATE');
  failWrite(world);
  failWrite(world);
  assert.match(findingsOf(world).join(), /because a large transaction is being replicated: wait/);
});
