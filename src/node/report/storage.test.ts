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
