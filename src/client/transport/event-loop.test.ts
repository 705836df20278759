import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { EventLoopMonitor } from './event-loop.ts';

const NO_LEADER = new DqliteError('NO_LEADER', 'no leader found', { hint: 'check the servers', committed: false });

/** Returns the error of a wait during which the event loop turns after each of these intervals. */
function errorAfter(intervalsMs: readonly number[], lastBlockMs = 0): DqliteError {
  let nowMs = 0;
  let tick = (): void => {};
  const setTimer = (_ms: number, callback: () => void): void => void (tick = callback);
  const watch = new EventLoopMonitor({ monotonicMs: () => nowMs, setTimer } as unknown as Clock).watch();
  for (const ms of intervalsMs) {
    nowMs += ms;
    tick();
  }
  nowMs += lastBlockMs;
  return watch.explain(NO_LEADER);
}

const responsive = (seconds: number): number[] => Array.from({ length: 4 * seconds }, () => 250);

test('an error names the event loop if it was blocked for most of the wait', () => {
  for (const error of [errorAfter([], 10_500), errorAfter([3250, 3250, ...responsive(3)])]) {
    assert.match(error.message, /event loop .* blocked for \d+ ms.*no leader found/);
    assert.match(error.hint!, /worker thread/);
    assert.deepEqual([error.code, error.committed], ['NO_LEADER', false]);
  }
});

test('an error is unchanged after a short block, or under steady load', () => {
  for (const intervalsMs of [responsive(10), [3000, ...responsive(7)], Array.from({ length: 11 }, () => 900)])
    assert.equal(errorAfter(intervalsMs), NO_LEADER);
});
