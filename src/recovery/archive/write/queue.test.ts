import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { Clock } from '../../../base/host/types.ts';
import { ArchiveBacklog } from './queue.ts';

const MIB = 1024 ** 2;

/** The log has entries of 1 MiB, from 1 to `lastIndex`. */
async function queueOf(lastIndex: number, freeMib: number): Promise<ArchiveBacklog> {
  const log = { firstIndex: 1, lastIndex, bytesAfter: (index: number) => Math.max(0, lastIndex - index) * MIB };
  const clock = { monotonicMs: () => 0 } as Clock;
  const queue = new ArchiveBacklog({ node: { log }, clock, freeBytes: async () => freeMib * MIB });
  queue.measureFreeSpace();
  await setImmediate();
  return queue;
}

test('the archive backlog holds up to 1 GiB of entries, even if the last archived entry is unknown', async () => {
  const queue = await queueOf(1100, 500);
  assert.equal(queue.firstIndexToKeep(1000), 1001);
  assert.equal(queue.firstIndexToKeep(76), 77);
  assert.equal(queue.firstIndexToKeep(0), 77);
  assert.deepEqual(queue.outageFindings, []);
});

test('the backlog leaves 256 MiB of disk space free and reports its reduced limit', async () => {
  const queue = await queueOf(500, 200);
  assert.equal(queue.firstIndexToKeep(0), 57);
  assert.match(queue.outageFindings[0]!.message, /^only 444 MiB/);
});

test('a small archive backlog is kept even on a full disk', async () => {
  assert.equal((await queueOf(100, 0)).firstIndexToKeep(20), 21);
});
