/** Large transactions, which are split into several log entries (design rules, "Large transactions"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SqlError } from '../../../src/core/engine/index.ts';
import { decodeCommand } from '../../../src/core/disk-format/index.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const PAGE = 4096;
/** Transactions of more than four pages are split into parts of one page. */
const SMALL_PARTS = { divideBytes: 4 * PAGE };
/** Changes at least 20 pages. */
const LARGE =
  "INSERT INTO t (b) SELECT randomblob(4000) FROM json_each('[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20]')";
const COUNT = 'SELECT count(*) FROM t';

async function prepared(): Promise<{ world: EngineWorld; client: EngineClient }> {
  const world = await EngineWorld.create(SMALL_PARTS);
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (id INTEGER PRIMARY KEY, b)');
  return { world, client };
}

/** Describes the proposed entries. */
function proposed(world: EngineWorld): string[] {
  return world.proposed.map(({ data }) => {
    const command = decodeCommand(data);
    assert.ok(command.kind === 'frames');
    if (command.part === undefined) return 'whole';
    return command.part.isLast ? 'last' : 'part';
  });
}

/** Commits `count` parts, one after the other. */
function commitParts(world: EngineWorld, count: number): void {
  for (let i = 0; i < count; i++) {
    world.turn();
    assert.deepEqual(proposed(world), ['part']);
    world.commit();
  }
  world.turn();
}

test('a multi-part transaction takes effect with its last part, and other databases can write between its parts', async () => {
  const { world, client } = await prepared();
  const other = world.connect('other');
  client.exec(LARGE);
  commitParts(world, 5);
  other.exec('CREATE TABLE o (a)');
  world.commit();
  world.turn();
  assert.deepEqual(proposed(world), ['whole'], 'the other database has its turn before the next part');
  world.commit();
  assert.equal(other.take().kind, 'result');
  assert.deepEqual(client.answers, []);
  const reader = world.connect('x');
  assert.deepEqual(world.engine.databases.get('x')!.store.committed, 2, 'nothing is visible');
  world.settle();
  assert.equal(client.take().kind, 'result');
  assert.deepEqual(world.query(reader, COUNT), [[20]]);

  const follower = await EngineWorld.following(SMALL_PARTS);
  for (const data of world.log) {
    const before = follower.engine.databases.get('x')?.store.committed;
    follower.apply(data);
    const command = decodeCommand(data);
    if (command.kind === 'frames' && command.part?.isLast === false) {
      assert.equal(follower.database('x').store.committed, before);
    }
  }
  follower.lead();
  assert.deepEqual(follower.query(follower.connect('x'), COUNT), [[20]]);
  assert.deepEqual(follower.query(follower.connect('x'), 'PRAGMA integrity_check'), [['ok']]);
  world.close();
  follower.close();
});

test('after each part of a multi-part transaction, other writers get as much time as that part took to commit', async () => {
  const { world, client } = await prepared();
  const other = world.connect('other');
  client.exec(LARGE);
  commitParts(world, 2);
  other.exec('CREATE TABLE o (a)');
  world.clock.pass(10);
  world.commit();
  world.turn();
  assert.deepEqual(proposed(world), ['whole']);
  world.commit();
  world.clock.pass(9);
  world.turn();
  assert.deepEqual(proposed(world), []);
  assert.equal(other.take().kind, 'result');
  assert.equal(world.exec(other, 'INSERT INTO o VALUES (1)').kind, 'result');
  world.clock.pass(1);
  world.turn();
  assert.deepEqual(proposed(world), ['part']);
  world.settle();
  assert.equal(client.take().kind, 'result');
  world.close();
});

test('a leader deposed during a multi-entry transaction applies the rest as a follower', async () => {
  // Runs the same transaction twice. The first run completes, to provide the parts that the next leader commits.
  const { world: whole, client: first } = await prepared();
  const { world, client } = await prepared();
  const fixed = LARGE.replace('randomblob(4000)', 'zeroblob(4000)');
  whole.exec(first, fixed);
  client.exec(fixed);
  commitParts(world, 7);
  world.loseLeadership();
  assert.equal(client.take().kind, 'failure');
  assert.equal(world.engine.splitTransactions.size, 1);
  for (const data of whole.log.slice(world.log.length)) world.apply(data);
  assert.equal(world.engine.splitTransactions.size, 0);
  world.lead();
  const reader = world.connect('x');
  assert.deepEqual(world.query(reader, COUNT), [[20]]);
  assert.deepEqual(world.query(reader, 'PRAGMA integrity_check'), [['ok']]);
  world.close();
  whole.close();
});

test('the first entry of a new term aborts an incomplete multi-part transaction', async () => {
  const { world, client } = await prepared();
  world.engine.splitTransactions.enterTerm(1);
  const used = world.engine.pool.slabs.usedImages;
  client.exec(LARGE);
  commitParts(world, 3);
  world.loseLeadership();
  assert.equal(world.engine.pool.slabs.usedImages, used + 3, 'only the committed parts stay');
  world.engine.splitTransactions.enterTerm(1);
  assert.equal(world.engine.splitTransactions.size, 1);
  world.engine.splitTransactions.enterTerm(2);
  assert.equal(world.engine.splitTransactions.size, 0);
  assert.equal(world.engine.pool.slabs.usedImages, used);
  world.lead();
  assert.deepEqual(world.query(world.connect('x'), COUNT), [[0]]);
  world.close();
});

test('if writing a transaction part fails, the next transaction of the same term discards the earlier parts', async () => {
  const { world, client } = await prepared();
  client.exec(LARGE);
  commitParts(world, 3);
  world.proposed.length = 0;
  world.canPropose = false;
  world.engine.writeFailed(() => new SqlError(13, 'database or disk is full'));
  world.turn();
  assert.deepEqual(client.take(), { kind: 'failure', code: 13, message: 'database or disk is full' });
  assert.equal(world.engine.splitTransactions.size, 0);
  world.canPropose = true;
  world.engine.writeRecovered();
  for (const sql of [LARGE, 'DELETE FROM t WHERE id > 15', LARGE]) world.exec(client, sql);
  const follower = await EngineWorld.following(SMALL_PARTS);
  follower.follow(world);
  follower.lead();
  assert.deepEqual(follower.query(follower.connect('x'), COUNT), [[35]]);
  assert.deepEqual(follower.query(follower.connect('x'), 'PRAGMA integrity_check'), [['ok']]);
  world.close();
  follower.close();
});

test('a transaction part whose predecessors are missing is rejected', async () => {
  const { world, client } = await prepared();
  client.exec(LARGE);
  world.settle();
  const follower = await EngineWorld.following(SMALL_PARTS);
  const isPart = (data: Uint8Array): boolean => data[1] === 0xd7;
  const first = world.log.findIndex(isPart);
  for (const data of world.log.slice(0, first + 1)) follower.apply(data);
  assert.throws(
    () => follower.apply(world.log[first + 2]!),
    /a transaction part starts after 2 pages, but 1 were received/,
  );
  world.close();
  follower.close();
});

test('while a member does not support multi-part transactions, a transaction is size-limited and sent whole', async () => {
  const world = await EngineWorld.create({ ...SMALL_PARTS, maxEntryBytes: 30 * PAGE });
  world.engine.acceptsExtensions = false;
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (id INTEGER PRIMARY KEY, b)');
  client.exec(LARGE);
  world.turn();
  assert.deepEqual(proposed(world), ['whole']);
  world.settle();
  client.take();
  const failure = world.exec(client, `BEGIN; ${LARGE}; ${LARGE}; COMMIT`);
  assert.ok(failure.kind === 'failure');
  assert.match(
    failure.message,
    /changes more than 122880 bytes of pages \(maxEntryBytes\), and a member of the cluster/,
  );
  world.exec(client, 'ROLLBACK');
  world.engine.acceptsExtensions = true;
  assert.equal(world.exec(client, `BEGIN; ${LARGE}; ${LARGE}; COMMIT`).kind, 'result');
  world.close();
});
