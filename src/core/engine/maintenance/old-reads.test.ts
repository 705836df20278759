import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger } from '../../../base/host/index.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import type { MaintenanceEngine } from './interfaces.ts';
import { OldReadLimiter } from './old-reads.ts';

test('reports long-running reads that pin disk space, and cancels the oldest only when the disk is nearly full', () => {
  const canceled: number[] = [];
  let freePages = 1000;
  const engine = {
    clock: { monotonicMs: () => 60_000 },
    options: { maxOldVersionBytes: 10 * PAGE_SIZE },
    streams: [2000, 1000, 59_000].map(ms => ({ readStartMs: ms, cancelRead: () => canceled.push(ms) })),
    connections: { holders: [] },
    databases: new Map([['a', { store: { retainedImages: 0, hasOldBases: true } }]]),
    pool: {
      databasePages: 20,
      file: { slots: { count: 120, freeCount: 0 }, file: { freeBytes: () => freePages * PAGE_SIZE } },
    },
  };
  const reads = new OldReadLimiter(engine as unknown as MaintenanceEngine, silentLogger);
  reads.tick();
  assert.deepEqual([reads.heldSpace, canceled], [{ bytes: 100 * PAGE_SIZE, reads: 2, oldestMs: 59_000 }, []]);
  freePages = 24;
  reads.tick();
  reads.tick();
  assert.deepEqual(canceled, [1000]);
});
