import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock } from '../../base/host/types.ts';
import { AwaitedEntries } from './awaited-entries.ts';

/** Whether entry 20 counts as lost on a node that has applied entry 10, the newest that it knows of. */
async function isLost(answer: number | 'unsupported' | undefined): Promise<boolean> {
  const awaited = new AwaitedEntries({
    clock: { monotonicMs: () => 60_000 } as Clock,
    electionTimeoutMs: 1000,
    appliedIndex: () => 10,
    leaderCommit: () => 10,
    fetchCommitIndex: async () => answer,
  });
  assert.equal(awaited.isLost(20, 0), false);
  await Promise.resolve();
  assert.equal(awaited.isLost(20, 60_000), false, 'the answer is not newer than this wait');
  return awaited.isLost(20, 0);
}

test('an awaited entry counts as lost only if the leader confirms a lower commit index, which this node has applied', async () => {
  assert.deepEqual(await Promise.all([10, 15, 20, undefined].map(isLost)), [true, false, false, false]);
  await assert.rejects(isLost('unsupported'), /cannot confirm/);
});
