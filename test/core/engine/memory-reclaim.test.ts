/** The memory that a node frees when clients and statements no longer need it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RaftLog } from '../../../src/core/raft/raft-log.ts';
import { insertRows, PagedWorld } from '../page-file/paged-world.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';

const MIB = 2 ** 20;

test('unused databases keep their SQLite connections only as far as the memory budget allows', async () => {
  const world = await EngineWorld.create({ maxMemoryBytes: 16 * MIB });
  const visit = (name: string): number => {
    const client = world.connect(name);
    world.exec(client, 'CREATE TABLE IF NOT EXISTS t (x)');
    world.exec(client, 'INSERT INTO t VALUES (1)');
    const [[rows]] = world.query(client, 'SELECT count(*) FROM t') as [[number]];
    client.close();
    world.settle();
    return rows;
  };
  const counts = Array.from({ length: 12 }, (_, i) => {
    visit(`tenant-${i}`);
    return world.engine.sqlite.connections.size;
  });
  assert.ok(counts[3]! > counts[2]!, 'recently used databases keep their connections');
  assert.equal(counts[11], counts[3]);
  assert.equal(visit('tenant-0'), 2);
  world.close();
});

test('idle SQLite connections are closed even if clients keep the database open, unless they hold the write lock', async () => {
  const world = await EngineWorld.create({ maxOpenDatabases: 2 });
  const clients = Array.from({ length: 8 }, (_, i) => world.connect(`tenant-${i}`));
  for (const client of clients) world.exec(client, 'CREATE TABLE t (x)');
  const [holder] = clients;
  world.exec(holder!, 'BEGIN IMMEDIATE; INSERT INTO t VALUES (0)');
  for (const round of [1, 2]) {
    for (const client of clients.slice(1)) {
      world.exec(client, 'INSERT INTO t VALUES (1)');
      assert.deepEqual(world.query(client, 'SELECT count(*) FROM t'), [[round]]);
      world.settle();
    }
  }
  const shared = world.engine.sqlite.connections.size - world.engine.connections.holders.size;
  assert.ok(shared <= 4, `${shared} shared connections`);
  world.exec(holder!, 'COMMIT');
  assert.deepEqual(world.query(holder!, 'SELECT x FROM t'), [[0]]);
  world.close();
});

test('among many small databases, a connection takes less than 40 KiB of the heap', async () => {
  const world = await EngineWorld.create();
  const { sqlite } = world.engine;
  const visit = (first: number, count: number): void => {
    for (let i = first; i < first + count; i++) world.exec(world.connect(`tenant-${i}`), 'CREATE TABLE t (x)');
  };
  visit(0, 70);
  const [bytes, connections] = [sqlite.usedBytes, sqlite.connections.size];
  visit(70, 10);
  const each = (sqlite.usedBytes - bytes) / (sqlite.connections.size - connections);
  assert.ok(each < 40 * 1024, `${each} bytes`);
  world.close();
});

test('idle runner threads stop after a minute', async () => {
  const world = await EngineWorld.withWriters();
  world.clock.pass(50_000);
  assert.equal(world.threads.stoppedCount, 0);
  world.clock.pass(20_000);
  assert.deepEqual([world.threads.startedCount, world.threads.stoppedCount], [3, 3]);
  world.close();
});

test('a runner stops immediately after a large, slow write', () =>
  PagedWorld.run(
    1,
    async (world, { host: { threads } }) => {
      await world.exec('x', 'CREATE TABLE t (id INTEGER PRIMARY KEY, text)', insertRows(1, 100));
      threads.clockReadMs = () => 100;
      await world.exec('x', 'DELETE FROM t WHERE id = 1');
      assert.deepEqual([threads.startedCount, threads.stoppedCount], [1, 0]);
      await world.exec('x', 'VACUUM');
      assert.deepEqual([threads.startedCount, threads.stoppedCount], [1, 1]);
      await world.exec('x', 'DELETE FROM t');
    },
    { engine: { maxFastWriteMs: 0 } },
  ));

test('the log entry cache stays within its size limit when large entries follow small entries', t => {
  const logCacheBytes = 256 * 1024;
  const { mock } = t.mock.method(RaftLog.prototype, 'append');
  return PagedWorld.run(
    3,
    async world => {
      const small = Array.from({ length: 40 }, (_, i) => `UPDATE t SET text = ${i} WHERE id = 1`);
      const large = Array.from({ length: 10 }, (_, i) => insertRows(100 * i + 100, 100 * i + 130));
      await world.exec('x', 'CREATE TABLE t (id INTEGER PRIMARY KEY, text)', insertRows(1, 1), ...small, ...large);
      const logs = new Set(mock.calls.map(call => call.this as RaftLog));
      assert.equal(logs.size, 3);
      const fits = (log: RaftLog): boolean => log.dataBytes <= logCacheBytes;
      await world.until(() => [...logs].every(fits), 'the caches are within their limit', 5000);
    },
    { logCacheBytes, snapshotThreshold: 0 },
  );
});
