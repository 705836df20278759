import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StepDownPolicy } from './step-down.ts';

/** Whether a leader resigns while its two healthy followers respond, but stay 12 s and `backlogBytes` behind. */
function resigns(backlogBytes: number): boolean {
  let nowMs = 0;
  let hasResigned = false;
  const configuration = { servers: [1n, 2n, 3n].map(id => ({ id, role: 'voter' })) };
  const disk = { state: 'healthy', latencyMs: 1 };
  const follower = {
    disk,
    state: 'pipeline',
    match: 5,
    isVersionKnown: true,
    countsForQuorum: true,
    lastReplyMs: Infinity,
  };
  const progress = new Map([2n, 3n].map(id => [id, follower]));
  const node = {
    clock: { monotonicMs: () => nowMs },
    disk: { isHung: false, hangMs: 3000 },
    admission: {},
    log: { bytesAfter: () => backlogBytes },
    logger: { warn: () => {} },
    raft: {
      progress,
      disk,
      configuration,
      committedConfiguration: configuration,
      commitIndex: 5,
      storedIndex: 9,
      term: 1,
      log: { termAt: () => 1 },
    },
    step: () => (hasResigned = true),
  };
  const policy = new StepDownPolicy(node as never, { lagMs: () => 12_000 } as never, 3000);
  for (; nowMs < 10_000; nowMs += 500) policy.tick();
  return hasResigned;
}

test('a leader resigns over slow links only if its backlog does not explain the delay', () => {
  assert.equal(resigns(10_000), true);
  assert.equal(resigns(550_000), true);
  assert.equal(resigns(2_400_000), false);
});
