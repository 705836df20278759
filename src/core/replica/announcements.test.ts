import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CommitAnnouncer } from './announcements.ts';
import type { RaftLoop } from './raft-loop.ts';

/** Commits one entry after each pause, and returns how long the leader waits before it announces each commit. */
function waitsAfter(pausesMs: readonly number[], hasNextEntry = false): number[] {
  const raft = { commitIndex: 0, log: { lastIndex: 0 }, hasUnannouncedCommit: false };
  const waitsMs: number[] = [];
  const due: (() => void)[] = [];
  let nowMs = 0;
  const setTimer = (ms: number, callback: () => void): void => {
    waitsMs.push(ms);
    due.push(callback);
  };
  const clock = { monotonicMs: () => nowMs, setTimer, defer: (callback: () => void) => setTimer(0, callback) };
  const guardedStep = (): boolean => (raft.hasUnannouncedCommit = false);
  const announcements = new CommitAnnouncer({ raft, clock, guardedStep, isStopped: false } as unknown as RaftLoop);
  announcements.afterStep();
  for (const pauseMs of pausesMs) {
    nowMs += pauseMs;
    raft.log.lastIndex = raft.commitIndex + (hasNextEntry ? 2 : 1);
    announcements.afterStep();
    nowMs += 1;
    raft.commitIndex++;
    raft.hasUnannouncedCommit = true;
    announcements.afterStep();
    due.shift()!();
  }
  return waitsMs;
}

test('the leader announces a commit to followers immediately, unless writes arrive in quick succession', () => {
  assert.deepEqual(waitsAfter([100, 0.8, 0.2, 0.2, 5]), [0, 0, 1, 1, 0]);
});

test('the leader delays a commit announcement while later entries are uncommitted', () => {
  assert.deepEqual(waitsAfter([100, 100], true), [1, 1]);
});
