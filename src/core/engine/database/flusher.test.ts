import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultEngineOptions } from '../options.ts';
import { Flusher } from './flusher.ts';

const FLUSH_PAGES = 16_000;

/** Flushes while `pagesPerTurn` pages commit in each turn of the event loop. They rewrite the same pages, so memory does not grow. */
async function flushBeside(
  pagesPerTurn: number,
  databases = 1,
  fetcher?: object,
): Promise<{ largestStep: number; pauses: number; committed: number }> {
  const seen = { largestStep: 0, pauses: 0, committed: 0 };
  const turn = (next: () => void): void => {
    seen.committed += pagesPerTurn;
    flusher.flushIfNeeded(pagesPerTurn);
    queueMicrotask(next);
  };
  const setTimer = (_ms: number, next: () => void): void => {
    seen.pauses++;
    turn(next);
  };
  const clock = { monotonicMs: () => 0, defer: turn, setTimer };
  const pool = { slabs: { usedImages: 0 }, databasePages: 0 };
  const flusher = new Flusher({ clock, pool, fetcher, options: defaultEngineOptions } as never);
  flusher.sync = () => new Promise(turn);
  flusher.flushIfNeeded(pagesPerTurn);
  const flush = {
    remainingPages: 0,
    step(count: number): void {
      flush.remainingPages -= count;
      seen.largestStep = Math.max(seen.largestStep, count);
    },
  };
  for (let i = 0; i < databases; i++) {
    flush.remainingPages = FLUSH_PAGES / databases;
    await flusher.flush({ flush: (write: (steps: unknown) => unknown) => write(flush) } as never);
  }
  return seen;
}

test('an idle node flushes without pauses', async () => {
  assert.equal((await flushBeside(0)).pauses, 0);
});

test('beside transactions, a flush takes small steps and pauses between them', async () => {
  const { largestStep, pauses } = await flushBeside(8);
  assert.ok(largestStep <= 40 && pauses > 300, `${pauses} pauses, and up to ${largestStep} pages at once`);
});

test('a flush leaves a slow disk time for statements that wait for pages', async () => {
  const pausesIf = async (hasDelayedStatement: boolean): Promise<number> =>
    (await flushBeside(0, 1, { hasDelayedStatement, isDiskSlow: () => false })).pauses;
  assert.ok((await pausesIf(true)) > 300);
  assert.equal(await pausesIf(false), 0);
});

test('at any write rate and number of databases, a flush ends before the log has grown by a quarter of its size', async () => {
  for (const pagesPerTurn of [1, 8, 60, 1000]) {
    const committed = Math.max(
      (await flushBeside(pagesPerTurn)).committed,
      (await flushBeside(pagesPerTurn, 2000)).committed,
    );
    assert.ok(committed <= FLUSH_PAGES / 4 + 2 * pagesPerTurn, `${committed} pages at ${pagesPerTurn} per turn`);
  }
});
