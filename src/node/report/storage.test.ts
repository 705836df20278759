import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freePort } from '../../../test/support/ports.ts';
import { temporaryDirectory } from '../../../test/support/temporary.ts';
import { Node } from '../index.ts';
import type { NodeParts } from '../directory/open-directory.ts';
import { StorageMonitor } from './storage.ts';

test('disk use includes the growth of the page file since the last measurement', async () => {
  const slots = { count: 10 };
  const files = { usedBytes: async () => 15 * 4096, freeBytes: async () => 1 };
  const engine = { pool: { file: { slots, takeCacheStats: () => ({}) } } };
  const meter = new StorageMonitor({ host: { files }, options: {}, engine } as unknown as NodeParts);
  meter.close();
  await meter.start();
  slots.count = 100;
  const { pageFileBytes, diskBytes } = meter.read();
  assert.deepEqual([pageFileBytes, diskBytes], [100 * 4096, 105 * 4096]);
});

test('dormant databases are reported at their quota only after their free pages were read', async () => {
  const bytes = 100 * 4096;
  const stored = { a: { size: 100, free: 90 }, b: { size: 100, free: 90 }, c: { size: 100, free: 0 } };
  let nowMs = 0;
  const slowRead = ({ free }: { free: number }, _: number, page: Uint8Array) => {
    new DataView(page.buffer).setUint32(36, free);
    nowMs += 1000;
  };
  const engine = {
    isLeading: true,
    clock: { monotonicMs: () => nowMs },
    databases: new Map(),
    permissions: { quotas: { rules: [{ bytes }], bytesOf: () => bytes } },
    catalog: {
      sizes: () => Object.keys(stored).map(key => ({ key, name: Buffer.from(key), bytes })),
      pagesOf: (key: keyof typeof stored) => ({ stored: stored[key] }),
    },
    pool: { file: { slots: { count: 1 }, read: slowRead, takeCacheStats: () => ({}) } },
  };
  const host = { files: { usedBytes: async () => 0, freeBytes: async () => 0 } };
  const monitor = new StorageMonitor({ host, options: {}, engine, raft: { commitIndex: 1 } } as unknown as NodeParts);
  monitor.close();
  for (const expected of [[], [], ['c']]) {
    await monitor.start();
    assert.deepEqual(monitor.databasesAtQuota, expected);
  }
});

test('status warns about databases at their quota until data is deleted or the quota is raised', async t => {
  const start = t.mock.method(StorageMonitor.prototype, 'start');
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory: temporaryDirectory(t), thread: false });
  try {
    const monitor = start.mock.calls[0]!.this as StorageMonitor;
    monitor.close();
    const warnings = async () => {
      await monitor.start();
      const status = await node.status();
      assert.equal(status.isHealthy, true);
      return status.findings.flatMap(({ kind, message }) => (kind === 'quota-reached' ? message : [])).join();
    };
    const clients = await Promise.all(['a', 'b', 'c', 'd', 'e'].map(name => node.connect(name)));
    for (const db of clients) await db.exec('CREATE TABLE t AS SELECT zeroblob(1000000) AS x');
    const { cluster } = clients[0]!;
    await cluster.setQuota('*', 1_100_000);
    assert.equal(await warnings(), '');
    await cluster.setQuota('*', 1_030_000);
    assert.match(await warnings(), /for "a", "b", "c" and 2 more,/);
    await clients[0]!.exec('DELETE FROM t');
    await cluster.setQuota('b', 2_000_000);
    assert.match(await warnings(), /for "c", "d", "e",/);
  } finally {
    await node.close();
  }
});
