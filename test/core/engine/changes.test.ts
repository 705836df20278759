/** A database's listeners are notified of each change, and can still read the pages that it replaced. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ReplicatedDatabase } from '../../../src/core/engine/index.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';

/** Mirrors a database from its changes alone, and checks each change against the current copy. */
class Copy {
  readonly #pages = new Map<number, string>();
  published = 0;
  committed = 0;

  constructor({ store, changes }: ReplicatedDatabase) {
    const read = (page: number, version: number): string => Buffer.from(store.page(page, version)).toString('base64');
    for (let page = 1; page <= store.sizeAt(store.committed); page++)
      this.#pages.set(page, read(page, store.committed));
    changes.listen({
      published: () => this.published++,
      committed: ({ before, batch }) => {
        this.committed++;
        assert.equal(store.committed, batch.version);
        for (const page of batch.pages) {
          if (page <= store.sizeAt(before)) assert.equal(read(page, before), this.#pages.get(page), `page ${page}`);
          this.#pages.set(page, read(page, batch.version));
        }
      },
    });
  }
}

test('a change listener on the leader receives each change together with the previous pages', async () => {
  const world = await EngineWorld.withWriters();
  const client = world.connect('first');
  const copy = new Copy(world.database('first'));
  const counts = (): readonly number[] => [copy.published, copy.committed];
  world.exec(client, 'BEGIN; INSERT INTO t VALUES (1); COMMIT');
  assert.deepEqual(counts(), [1, 1], 'a transaction of a client');
  client.exec('INSERT INTO t SELECT randomblob(9000) FROM t');
  await world.until(() => client.answers.length > 0);
  client.take();
  assert.deepEqual(counts(), [2, 2], 'a write on another thread');
  Object.assign(world.engine.options, { maxFastWriteMs: 20 });
  world.exec(client, 'UPDATE t SET x = 2');
  assert.deepEqual(counts(), [3, 3], 'a write in a group');
  world.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  assert.deepEqual(counts(), [4, 4], 'a deletion');
  client.close();
  world.close();
});

test('a change listener on a follower receives each change', async () => {
  const leader = await EngineWorld.create();
  const follower = await EngineWorld.following();
  const client = leader.connect('first');
  leader.exec(client, 'CREATE TABLE t (x)');
  follower.follow(leader);
  const copy = new Copy(follower.database('first'));
  for (let i = 0; i < 20; i++) leader.exec(client, 'INSERT INTO t VALUES (randomblob(1000))');
  leader.exec(client, 'DELETE FROM t');
  follower.follow(leader);
  assert.equal(copy.committed, 21);
  client.close();
  leader.close();
  follower.close();
});
