import assert from 'node:assert/strict';
import { test } from 'node:test';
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
