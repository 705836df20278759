/** Warm-up leaves no state behind in the engine. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultEngineOptions, warmUp } from '../../../src/core/engine/index.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';

test('the warm-up leaves no databases or connections behind', async () => {
  const world = await EngineWorld.following({}, warmUp);
  const { engine } = world;
  assert.deepEqual([engine.isLeading, engine.databases.size, engine.pool.slabs.usedImages], [false, 0, 0]);
  assert.equal(engine.sqlite.connections.size, 0);
  world.lead();
  const client = world.connect('x.db');
  assert.deepEqual(world.query(client, 'SELECT count(*) FROM sqlite_schema'), [[0]]);
  world.exec(client, 'CREATE TABLE t (a)');
  assert.equal(world.log.length, 1);
  world.close();
});

test('the engine starts even if there is not enough memory for the warm-up', async () => {
  const { sqlite } = defaultEngineOptions;
  const world = await EngineWorld.following({ sqlite: { ...sqlite, heapBytes: 1 } }, warmUp);
  assert.equal(world.engine.databases.size, 0);
});
