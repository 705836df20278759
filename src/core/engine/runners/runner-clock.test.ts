import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ThreadHost } from '../../../base/host/types.ts';
import { CONTROL_SLOT } from './read-messages.ts';
import { RunnerClock } from './runner-clock.ts';

test('the idle time before a job is not subtracted from its CPU time', () => {
  let nowMs = 0;
  let cpuMs = 0;
  const host = { clock: { monotonicMs: () => nowMs }, computedMs: () => cpuMs };
  const clock = new RunnerClock(host as ThreadHost, new BigInt64Array(16));
  clock.begin(1);
  nowMs += 80;
  const startMs = clock.begin(2);
  nowMs += 30;
  cpuMs += 30;
  assert.equal(clock.monotonicMs() - startMs, 30);
});

test('a short job is not charged for waiting for a core', () => {
  let [nowMs, cpuMs] = [0, 0];
  const host = { clock: { monotonicMs: () => nowMs }, computedMs: () => cpuMs };
  const clock = new RunnerClock(host as ThreadHost, new BigInt64Array(16));
  const startMs = clock.begin(1);
  nowMs += 50;
  cpuMs += 5;
  assert.equal(clock.cpuTimeSince(startMs), 5);
});

test('a stop request affects only its job, however many jobs have run', () => {
  const host = { clock: { monotonicMs: () => 0 }, computedMs: () => 0 };
  const control = new BigInt64Array(CONTROL_SLOT.size);
  const clock = new RunnerClock(host as ThreadHost, control);
  const jobs = [1, 2 ** 31, 2 ** 32, 2 ** 32 + 1];
  const isStopped = (job: number): boolean => {
    clock.begin(job);
    return clock.monotonicMs() === Infinity;
  };
  for (const job of jobs) {
    control[CONTROL_SLOT.stoppedJob] = BigInt(job);
    assert.deepEqual(jobs.filter(isStopped), [job]);
  }
});
