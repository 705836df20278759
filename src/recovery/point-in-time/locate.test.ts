/** How long a historical query waits for the archive. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RestoreTarget } from '../archive/index.ts';
import { sleep } from '../../base/host/index.ts';
import { Scheduler, SimulatedClock } from '../../base/simulation/index.ts';
import { whenArchived } from './locate.ts';

type Report = (seconds: number) => { entry: number; lagMs: number };

/** Returns the whole seconds that the wait takes. */
async function secondsWaited(at: RestoreTarget | 'now', report: Report): Promise<number> {
  const scheduler = new Scheduler();
  const clock = new SimulatedClock(scheduler);
  const startMs = clock.monotonicMs();
  const seconds = (): number => (clock.monotonicMs() - startMs) / 1000;
  const moment = at === 'now' ? new Date(clock.wallMs()) : at;
  await scheduler.run(whenArchived(clock, moment, () => Promise.resolve({ archive: report(seconds()) })));
  return Math.floor(seconds());
}

/** Archives one old entry per second, and has caught up after `total` seconds. */
const backlog =
  (total: number): Report =>
  seconds => ({ entry: Math.floor(seconds), lagMs: seconds < total ? (seconds + 1) * 1000 : 0 });

test('waits for an archive that is catching up, for at most 30 s', async () => {
  assert.equal(await secondsWaited('now', backlog(12)), 12);
  assert.equal(await secondsWaited(12, backlog(20)), 12);
  assert.equal(await secondsWaited('now', backlog(100)), 30);
});

test('stops waiting for the archive after 5 s without progress', async () => {
  const stuckAt =
    (last: number): Report =>
    seconds => ({ ...backlog(100)(seconds), entry: Math.min(last, Math.floor(seconds)) });
  assert.equal(await secondsWaited('now', stuckAt(0)), 5);
  assert.equal(await secondsWaited('now', stuckAt(7)), 12);
});

test('the wait for the archive ends after 5 s if a busy cluster has not yet written the requested entry', async () => {
  assert.equal(await secondsWaited(1000, seconds => ({ entry: Math.floor(seconds), lagMs: 700 })), 5);
});

test('a slow status response does not end the wait before a recent commit is archived', async () => {
  const scheduler = new Scheduler();
  const clock = new SimulatedClock(scheduler);
  // Entry 2 was committed 5 ms before the request, and is archived a second later.
  const startMs = clock.monotonicMs();
  const poll = async (): Promise<{ archive: ReturnType<Report> }> => {
    const elapsedMs = clock.monotonicMs() - startMs;
    await sleep(clock, 20);
    return { archive: elapsedMs < 1000 ? { entry: 1, lagMs: elapsedMs + 5 } : { entry: 2, lagMs: 0 } };
  };
  const { archive } = await scheduler.run(whenArchived(clock, new Date(clock.wallMs()), poll));
  assert.equal(archive.entry, 2);
});
