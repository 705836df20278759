/** A new epoch ends the work of the old one on every write path, and no write of the old epoch follows it in the log. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeUtf8, encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import {
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_MISUSE,
  SQLITE_PERM,
  SQLITE_PERM_FENCED,
} from '../../../src/base/lib/sqlite-codes.ts';
import { decodeCommand } from '../../../src/core/disk-format/index.ts';
import { copySnapshot, EngineWorld } from '../../support/engine/engine-world.ts';
import {
  advance,
  advanced,
  clientOf,
  codeOf,
  INSERT,
  open,
  PATHS,
  prepared,
  run,
  settled,
} from '../../support/engine/pending-writes.ts';

const EPOCHS = 'dqlite-node-run';

for (const [path, begin] of Object.entries(PATHS)) {
  test(`a new epoch fences writes of the old epoch: ${path}`, async () => {
    for (const isFenced of [false, true]) {
      const world = await prepared(EngineWorld.create());
      const complete = await begin(world);
      // The epoch of another application has no effect.
      await (isFenced ? advanced(world, 2) : advanced(world, 1, 'other'));
      complete();
      world.settle();
      const { client } = open(world, isFenced ? 'app:2' : 'app:1');
      assert.equal((await run(world, client, "INSERT INTO t VALUES ('new')")).kind, 'result', 'the lock is free');
      assert.deepEqual(world.query(client, 'SELECT v FROM t').flat(), isFenced ? ['new'] : ['old', 'new']);
      world.close();
    }
  });
}

test('a new epoch fences a database fork that is waiting for the write lock', async () => {
  const world = await prepared(EngineWorld.create());
  const [client, owner] = [clientOf(world, 'app:1'), world.connect('copy')];
  await run(world, owner, 'BEGIN IMMEDIATE');
  client.send({ kind: 'fork', name: encodeUtf8('copy'), source: encodeUtf8('model') });
  await advanced(world, 2);
  await run(world, owner, 'ROLLBACK');
  await settled(world, () => client.answers.length > 0);
  assert.equal(codeOf(client.take()), SQLITE_PERM_FENCED);
  world.close();
});

test('a new epoch cancels a long write', async () => {
  const world = await prepared(EngineWorld.withWriters());
  const { client } = open(world, 'app:1');
  client.exec(INSERT);
  assert.match(world.database('x').lock.describeOwner()!, /has been running/);
  await advanced(world, 2);
  assert.equal(codeOf(client.take()), SQLITE_IOERR_NOT_LEADER);
  const next = open(world, 'app:2').client;
  await run(world, next, "INSERT INTO t VALUES ('new')");
  assert.deepEqual(world.query(next, 'SELECT v FROM t'), [['new']]);
  world.close();
});

test('a new epoch enters the log after the already executed writes of all databases, even grouped or multi-part writes', async () => {
  const world = await prepared(EngineWorld.create({ divideBytes: 16_384 }));
  const [grouped, divided] = [open(world, 'app:1').client, open(world, 'app:1', 'model').client];
  divided.exec('BEGIN; INSERT INTO t VALUES (randomblob(200000)); COMMIT');
  grouped.exec(INSERT);
  assert.ok(world.database('x').hasGroup);
  const start = world.log.length;
  const outcome = advance(world, 2);
  assert.equal(open(world, 'app:1').code, SQLITE_IOERR_NOT_LEADER, 'the old epoch is suspended');
  await settled(world, () => [outcome, grouped.answers, divided.answers].every(({ length }) => length > 0));
  assert.deepEqual([grouped.take().kind, divided.take().kind], ['result', 'result']);
  const names = world.log.slice(start).map(data => decodeUtf8((decodeCommand(data) as { name: Uint8Array }).name));
  assert.ok(names.length > 5, names.join());
  assert.equal(names.indexOf(EPOCHS), names.length - 1, names.join());
  world.close();
});

test('the old epoch stays valid if the new one is not committed', async () => {
  const world = await prepared(EngineWorld.create());
  const outcome = advance(world, 2);
  world.turn();
  world.loseLeadership();
  assert.notEqual(outcome[0], undefined);
  world.lead();
  assert.deepEqual([open(world, 'app:1').code, open(world, 'app:2').code], [undefined, SQLITE_PERM_FENCED]);
  world.close();
});

test('the next leader knows the epoch from the log or from a snapshot', async () => {
  const leader = await prepared(EngineWorld.create());
  await advanced(leader, 2);
  const fromLog = await EngineWorld.following();
  fromLog.follow(leader);
  const fromSnapshot = await EngineWorld.following({}, async engine => copySnapshot(leader, engine.createRestorer()));
  for (const world of [fromLog, fromSnapshot]) {
    world.lead();
    const codes = ['app:1', 'app:2', 'app:3', 'unknown:1'].map(epoch => open(world, epoch).code);
    assert.deepEqual(codes, [SQLITE_PERM_FENCED, undefined, SQLITE_PERM_FENCED, SQLITE_PERM_FENCED]);
    world.close();
  }
  leader.close();
});

test('a client can change neither the table of epochs nor the epoch of its connection', async () => {
  const world = await prepared(EngineWorld.create());
  const reader = world.connect(EPOCHS);
  assert.deepEqual(world.query(reader, 'SELECT name, epoch FROM applications'), [['app', 1]]);
  assert.equal(codeOf(world.exec(reader, 'UPDATE applications SET epoch = 7')), SQLITE_PERM);
  const claims = [
    [reader, 'app:1'],
    [clientOf(world, 'app:1'), 'app:2'],
    ...['', 'app', 'app:0', ':1', 'app:-1', "a'b:1"].map(epoch => [world.client(), epoch] as const),
  ] as const;
  for (const [client, epoch] of claims) {
    client.send({ kind: 'epoch', epoch });
    assert.equal(codeOf(client.take()), SQLITE_MISUSE, epoch);
  }
  world.close();
});
