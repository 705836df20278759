/**
 * Replication of whole databases: snapshots, deletions, and how followers apply them (design rules, "Content of a batch" and
 * "Snapshots").
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NODE_IDENTITY } from '../../../src/core/engine/index.ts';
import type { DatabaseCatalog } from '../../../src/core/engine/database/catalog.ts';
import { SnapshotRestorer } from '../../../src/core/engine/database/snapshot.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE, PagePool, type WriteSet } from '../../../src/core/pages/index.ts';
import { copySnapshot, EngineWorld } from '../../support/engine/engine-world.ts';

const names = ({ engine }: EngineWorld): string[] => [...engine.databases.keys()].sort();

function pagesOf(world: EngineWorld, name: string): Uint8Array {
  const image = world.engine.pinImage(name, NODE_IDENTITY)!;
  const pages = Buffer.concat([...image.pages()]);
  image.release();
  return pages;
}

test('installing a snapshot deletes the databases that it does not contain', async () => {
  const [leader, follower] = [await EngineWorld.create(), await EngineWorld.following()];
  for (const name of ['gone', 'kept', 'emptied']) {
    const client = leader.connect(name);
    leader.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)');
    if (name !== 'emptied') client.close();
  }
  follower.follow(leader);
  assert.deepEqual(names(follower), ['emptied', 'gone', 'kept']);
  for (const name of ['gone', 'emptied']) {
    const client = leader.connect(name);
    assert.equal(leader.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT').kind, 'result');
    client.close();
  }
  const client = leader.connect('new');
  leader.exec(client, 'CREATE TABLE u (a)');
  // The follower has received none of these changes when it gets the snapshot.
  const installer = follower.engine.beginInstall();
  copySnapshot(leader, installer);
  follower.engine.snapshotInstalled(installer);
  assert.deepEqual(names(follower), ['kept', 'new']);
  for (const name of ['kept', 'new']) assert.deepEqual(pagesOf(follower, name), pagesOf(leader, name), name);

  // It can become the next leader.
  follower.lead();
  const heir = follower.connect('gone');
  assert.deepEqual(follower.query(heir, 'SELECT count(*) FROM sqlite_schema'), [[0]]);
  assert.deepEqual(follower.query(follower.connect('emptied'), 'SELECT count(*) FROM sqlite_schema'), [[0]]);
  assert.equal(follower.exec(heir, 'CREATE TABLE other (a)').kind, 'result');
  assert.deepEqual(follower.query(heir, 'PRAGMA integrity_check'), [['ok']]);
  for (const world of [leader, follower]) world.close();
});

test('followers drop a deleted database and can create it again', async () => {
  const [leader, follower] = [await EngineWorld.create(), await EngineWorld.following()];
  const client = leader.connect('x');
  leader.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  follower.follow(leader);
  leader.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  follower.follow(leader);
  assert.deepEqual(names(follower), []);
  // The leader still has the database, because a client uses it. The follower applies the next entries to an empty one, with
  // the same result.
  leader.exec(client, 'CREATE TABLE u (a PRIMARY KEY); INSERT INTO u VALUES (randomblob(9000))');
  follower.follow(leader);
  assert.deepEqual(pagesOf(follower, 'x'), pagesOf(leader, 'x'));
  for (const world of [leader, follower]) world.close();
});

test("a database is not deleted while a member's version cannot replicate deletions, however late that is detected", async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a)');
  const refusal = /cannot shrink databases/;
  world.engine.mayShrink = false;
  for (const sql of ['BEGIN IMMEDIATE', 'PRAGMA delete_database', 'COMMIT']) {
    const answer = world.exec(client, sql);
    if (sql.startsWith('PRAGMA')) assert.ok(answer.kind === 'failure' && refusal.test(answer.message), sql);
    else assert.equal(answer.kind, 'result', sql);
  }
  world.engine.mayShrink = true;
  world.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database');
  world.engine.mayShrink = false;
  const answer = world.exec(client, 'COMMIT');
  assert.ok(answer.kind === 'failure' && refusal.test(answer.message));
  world.exec(client, 'ROLLBACK');
  assert.deepEqual(world.query(client, 'SELECT count(*) FROM t'), [[0]]);
  world.close();
});

test('a snapshot over 1 GiB includes the lock-byte page, although that page is never written', () => {
  let replaced: WriteSet | undefined;
  const database = { replace: (set: WriteSet) => void (replaced = set) };
  const databases = { dropDormant() {}, open: () => database } as unknown as DatabaseCatalog;
  const restorer = new SnapshotRestorer(new PagePool(), databases, Infinity);
  const page = new Uint8Array(PAGE_SIZE);
  restorer.beginDatabase(new Uint8Array([0x78]), LOCK_BYTE_PAGE + 1);
  for (const number of [1, LOCK_BYTE_PAGE - 1, LOCK_BYTE_PAGE, LOCK_BYTE_PAGE + 1]) restorer.page(number, page);
  restorer.endDatabase(LOCK_BYTE_PAGE + 1);
  assert.deepEqual([...replaced!.images.keys()], [1, LOCK_BYTE_PAGE - 1, LOCK_BYTE_PAGE + 1]);
  assert.equal(replaced!.size, LOCK_BYTE_PAGE + 1);
});
