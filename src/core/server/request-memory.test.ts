import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RequestMemory } from './request-memory.ts';

const KIB = 1024;

test('under memory pressure, a client that trickles bytes loses its request while an active sender continues', () => {
  const memory = new RequestMemory(1000 * KIB);
  const abandoned: string[] = [];
  const sender = (name: string, size: number): { abandon: () => void } => ({
    abandon: () => {
      abandoned.push(name);
      memory.usedBytes -= size;
    },
  });
  const slow = sender('slow', 500 * KIB);
  const steady = sender('steady', 500 * KIB);
  memory.usedBytes = 1000 * KIB;
  for (let second = 0; second <= 20; second++) {
    memory.recordProgress(slow, 500 * KIB + second, second * 1000);
    memory.recordProgress(steady, 500 * KIB + second * 8 * KIB, second * 1000);
    assert.ok(memory.isWithinLimit(second * 1000));
  }
  assert.deepEqual(abandoned, []);
  memory.usedBytes += KIB;
  assert.ok(memory.isWithinLimit(20_000));
  assert.deepEqual(abandoned, ['slow']);
});
