/** A frozen database rejects writes on every path, and has all acknowledged writes once the freeze returns. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SQLITE_CANTOPEN, SQLITE_ERROR, SQLITE_READONLY_FROZEN } from '../../../src/base/lib/sqlite-codes.ts';
import { copySnapshot, EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';
import { codeOf, INSERT, PATHS, prepared, run, settled } from '../../support/engine/pending-writes.ts';

function request(world: EngineWorld, kind: string, frozen: string): EngineClient {
  const client = world.client();
  client.send({ kind: 'rights', change: JSON.stringify({ kind, frozen }) });
  return client;
}

/** Resolves with the error code, if any. */
async function change(world: EngineWorld, kind: string, frozen = 'x'): Promise<number | undefined> {
  const client = request(world, kind, frozen);
  await settled(world, () => client.answers.length > 0);
  return codeOf(client.take());
}

const rowsOf = (world: EngineWorld): unknown[] => world.query(world.connect('x'), 'SELECT v FROM t').flat();

for (const [path, begin] of Object.entries(PATHS)) {
  test(`freezing a database stops writes: ${path}`, async () => {
    for (const frozen of ['model', 'x']) {
      const world = await prepared(EngineWorld.create());
      const complete = await begin(world);
      assert.equal(await change(world, 'freeze', frozen), undefined);
      complete();
      world.settle();
      assert.equal(await change(world, 'unfreeze', frozen), undefined);
      assert.equal((await run(world, world.connect('x'), "INSERT INTO t VALUES ('new')")).kind, 'result');
      assert.deepEqual(rowsOf(world), frozen === 'x' ? ['new'] : ['old', 'new']);
      world.close();
    }
  });
}

test('freezing a database returns only after an already executed write has committed', async () => {
  const world = await prepared(EngineWorld.create({ divideBytes: 16_384 }));
  const writer = world.connect('x');
  writer.exec('BEGIN; INSERT INTO t VALUES (randomblob(2000000)); COMMIT');
  const admin = request(world, 'freeze', 'x');
  for (let appends = 0; admin.answers.length === 0 && appends < 10_000; appends++) {
    world.clock.pass(1);
    world.turn();
    world.commit();
  }
  assert.deepEqual([admin.take().kind, writer.take().kind], ['other', 'result']);
  world.close();
});

test('a long write is either canceled or committed by the time the freeze returns', async () => {
  const world = await prepared(EngineWorld.withWriters());
  const writer = world.connect('x');
  writer.exec(INSERT);
  assert.match(world.database('x').lock.describeOwner()!, /has been running/);
  assert.equal(await change(world, 'freeze'), undefined);
  // The runner may finish before the freeze is committed.
  const code = codeOf(writer.take());
  assert.deepEqual([code, rowsOf(world)], code === undefined ? [undefined, ['old']] : [SQLITE_READONLY_FROZEN, []]);
  world.close();
});

test('a deleted frozen database cannot be recreated, even under the next leader', async () => {
  const leader = await prepared(EngineWorld.create());
  assert.equal(await change(leader, 'deleteFrozen'), SQLITE_ERROR);
  assert.equal(await change(leader, 'freeze', 'typo'), SQLITE_CANTOPEN);
  assert.equal(await change(leader, 'freeze', 'dqlite-node-run'), SQLITE_ERROR);
  for (const kind of ['freeze', 'freeze']) assert.equal(await change(leader, kind), undefined);
  for (const sql of [INSERT, 'VACUUM', 'PRAGMA user_version = 1', 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT']) {
    assert.equal(codeOf(await run(leader, leader.connect('x'), sql)), SQLITE_READONLY_FROZEN, sql);
  }
  assert.equal(await change(leader, 'deleteFrozen'), undefined);
  const fromLog = await EngineWorld.following();
  fromLog.follow(leader);
  const fromSnapshot = await EngineWorld.following({}, async engine => copySnapshot(leader, engine.createRestorer()));
  for (const world of [fromLog, fromSnapshot]) world.lead();
  for (const world of [leader, fromLog, fromSnapshot]) {
    assert.equal(codeOf(await run(world, world.connect('x'), 'CREATE TABLE t (v)')), SQLITE_READONLY_FROZEN);
    const client = world.client();
    client.send({ kind: 'fork', name: encodeUtf8('x'), source: encodeUtf8('model') });
    await settled(world, () => client.answers.length > 0);
    assert.equal(codeOf(client.take()), SQLITE_READONLY_FROZEN);
    assert.deepEqual(world.query(world.connect('x'), 'SELECT name FROM sqlite_schema'), []);
    world.close();
  }
});

test('deletes a frozen database that no client has open', async () => {
  const previous = await prepared(EngineWorld.create());
  const leader = await EngineWorld.following();
  leader.follow(previous);
  leader.lead();
  assert.equal(await change(leader, 'freeze'), undefined);
  assert.equal(await change(leader, 'deleteFrozen'), undefined);
  assert.equal(leader.engine.databases.has('x'), false);
  for (const world of [previous, leader]) world.close();
});
