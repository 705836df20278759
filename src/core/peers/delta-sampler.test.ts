import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DeltaSampler } from './delta-sampler.ts';

const MIB = 1024 * 1024;

/** Sends messages of 1 MiB whose deltas are this fraction of their size. Returns how many were sent as deltas. */
function deltasAmong(sampler: DeltaSampler, messages: number, share: number): number {
  let count = 0;
  for (let i = 0; i < messages; i++) {
    if (!sampler.shouldEncode(MIB)) continue;
    sampler.recordSent(MIB, share * MIB);
    count++;
  }
  return count;
}

test('the sampler keeps page deltas enabled while they save enough bytes', () => {
  assert.equal(deltasAmong(new DeltaSampler(), 500, 0.7), 500);
});

test('the sampler pauses page deltas that save too little, and resumes them when the workload changes', () => {
  const sampler = new DeltaSampler();
  assert.equal(deltasAmong(sampler, 264, 0.9), 8);
  assert.equal(deltasAmong(sampler, 100, 0.1), 100);
});
