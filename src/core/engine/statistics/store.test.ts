import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import type { Clock } from '../../../base/host/types.ts';
import { MAX_ENTRIES, MAX_TEXT_BYTES, StatisticsStore } from './store.ts';

function newStore(): { store: StatisticsStore; time: { ms: number } } {
  const time = { ms: 0 };
  const clock = { monotonicMs: () => time.ms, wallMs: () => time.ms } as Clock;
  return { store: new StatisticsStore(clock, key => key === 'app'), time };
}

const textsOf = ({ databases }: StatisticsStore): string[] =>
  [...databases.values()].flatMap(({ entries }) => [...entries.keys()]);

test('the 99th percentile is never too low, and at most 19 % too high', async () => {
  const durations = fc.array(fc.integer({ min: 1, max: 1e9 }), { minLength: 1, maxLength: 400, size: 'max' });
  await fc.assert(
    fc.property(durations, micros => {
      const entry = newStore().store.entry('app', 'SELECT ?');
      for (const each of micros) entry.addCall(each / 1000);
      const exact = micros.toSorted((a, b) => a - b)[Math.ceil((micros.length * 99) / 100) - 1]! / 1000;
      assert.ok(entry.p99Ms >= exact * 0.999_999 && entry.p99Ms <= exact * 1.19, `${entry.p99Ms} for ${exact}`);
    }),
  );
});

test('a full statistics store evicts the cheapest statements and keeps the per-database totals', () => {
  const { store } = newStore();
  store.entry('app', 'slow').addCall(50);
  for (let i = 0; i < 3 * MAX_ENTRIES; i++) store.entry('app', `cheap ${i}`).addCall(0.02);
  const { entries, evictedTotals, evictedCount } = store.databases.get('app')!;
  assert.ok(entries.size <= MAX_ENTRIES && entries.has('slow'));
  assert.equal(entries.size + evictedTotals!.calls, 3 * MAX_ENTRIES + 1);
  assert.equal(evictedCount, evictedTotals!.calls);
});

test('statements that were expensive long ago are evicted in favor of current ones', () => {
  const { store, time } = newStore();
  for (let i = 0; i <= MAX_ENTRIES; i++) store.entry('app', `old ${i}`).addCall(100);
  time.ms += 24 * 60 * 60_000;
  store.entry('app', 'current').addCall(1);
  for (let i = 0; i < MAX_ENTRIES; i++) store.entry('app', `cheap ${i}`).addCall(0.02);
  assert.ok(store.find('app', 'current') !== undefined);
});

test('long SQL strings and names of missing databases use bounded memory', () => {
  const { store } = newStore();
  for (let i = 0; i < 1000; i++) store.entry('app', `${i}`.padEnd(16_000)).addCall(0);
  assert.ok(textsOf(store).join('').length <= MAX_TEXT_BYTES + 16_000);
  for (let i = 0; i < 2 * MAX_ENTRIES; i++) store.entry(`typo ${i}`, 'SELECT ?').addCall(0);
  assert.ok(store.databases.size <= MAX_ENTRIES + 1);
});
