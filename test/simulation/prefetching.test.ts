/** Background fetches in a cluster of three nodes, as the real client sees them. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { PageFetcher } from '../../src/core/engine/database/page-fetcher.ts';
import { Log, PAGE_FILE } from '../../src/core/log/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import { ClusterWorld } from './cluster-world.ts';

type Read = (id: number) => Promise<void>;

/** The table has one row per page. None of them is cached, because its transaction has spilled. */
async function withColdTable(t: TestContext, work: (world: ClusterWorld, read: Read) => Promise<void>): Promise<void> {
  t.mock.method(PageFetcher.prototype, 'isDiskSlow', () => true);
  const thresholds = { flushBytes: 8 * PAGE_SIZE, spillBytes: 8 * PAGE_SIZE };
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 4, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ thresholds, fileLatencyMs: () => 0.1, latencyMs: () => 0.1 },
    },
    () => {},
  );
  const live = async (): Promise<void> => {
    await world.found();
    const db = await Client.connect(
      { servers: world.addresses, database: 'x.db', acquireTimeoutMs: 60_000 },
      world.clientHost,
    );
    await db.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY, padding);
      WITH s (i) AS (SELECT 1 UNION SELECT i + 1 FROM s LIMIT 100) INSERT INTO t SELECT i, zeroblob(3000) FROM s`);
    const read: Read = async id => assert.equal((await db.query('SELECT id FROM t WHERE id = ?', [id]))[0]!['id'], id);
    for (const id of [1, 2, 3]) await read(id);
    await work(world, read);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

test('the client sends cold reads on separate sessions, so that their fetches overlap', t =>
  withColdTable(t, async (world, read) => {
    world.leader()!.host.files.delay({ ms: 20, kinds: ['read'], file: PAGE_FILE });
    const startMs = world.scheduler.nowMs;
    await Promise.all([read(30), read(60)]);
    const ms = world.scheduler.nowMs - startMs;
    assert.ok(ms >= 20 && ms < 30, `${ms} ms`);
  }));

test('a leader whose fetch hangs serves cached rows, and then hands the read to its successor', t =>
  withColdTable(t, async (world, read) => {
    const leader = world.leader()!;
    leader.host.files.delay({ ms: Infinity, kinds: ['read'], file: PAGE_FILE });
    const cold = read(50);
    await read(1);
    assert.ok(world.leader() === leader);
    await world.answered(cold, 'the cold read');
    assert.ok(world.leader() !== leader);
  }));

test('a snapshot is read slowly, but completely, while transactions queue behind cold reads', t => {
  const { mock } = t.mock.method(Log, 'open');
  return withColdTable(t, async world => {
    const leader = world.leader()!;
    const log = await mock.calls[Number(leader.id) - 1]!.result!;
    const db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
    const loadedIndex = log.lastIndex;
    for (let i = 1; (log.snapshot?.index ?? 0) < loadedIndex; i++) await db.exec(`PRAGMA user_version = ${i}`);
    const readSnapshot = async (): Promise<number> => {
      const startMs = world.scheduler.nowMs;
      const stream = await log.openSnapshot();
      let bytes = 0;
      for await (const chunk of stream.chunks()) bytes += chunk.length;
      await stream.close();
      assert.ok(bytes === stream.size && bytes > 100 * PAGE_SIZE);
      return world.scheduler.nowMs - startMs;
    };
    const idleMs = await readSnapshot();
    leader.host.files.delay({ ms: 1, kinds: ['read'], file: PAGE_FILE });
    const transactions = [20, 30, 40, 50, 60, 70].map(id =>
      db.transaction(tx => tx.query('SELECT id FROM t WHERE id = ?', [id])),
    );
    await Promise.all(transactions);
    const pacedMs = await readSnapshot();
    assert.ok(idleMs < 5 && pacedMs > 25 && pacedMs < 60, `${idleMs} and ${pacedMs} ms`);
  });
});
