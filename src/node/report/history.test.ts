import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger } from '../../base/host/types.ts';
import { Histogram } from '../../base/lib/histogram.ts';
import { quantile } from './history.ts';
import { EventJournal } from './journal.ts';

test('an estimated quantile lies within the histogram bucket that contains it', () => {
  const histogram = new Histogram();
  assert.equal(quantile(histogram.counts, 0.99), 0);
  for (let i = 0; i < 98; i++) histogram.add(2);
  histogram.add(300);
  histogram.add(60_000);
  const median = quantile(histogram.counts, 0.5);
  assert.ok(median > 1 && median <= 2.5, String(median));
  assert.equal(quantile(histogram.counts, 0.99), 500);
  assert.equal(quantile(histogram.counts, 1), 10_000);
});

test('the log message history keeps the latest messages, each with a unique sequence number', () => {
  const clock = { wallMs: () => 1000 } as ConstructorParameters<typeof EventJournal>[1];
  const journal = new EventJournal(silentLogger, clock);
  journal.debug({}, 'not kept');
  journal.info({ id: 2n ** 63n }, 'first');
  journal.error({ error: new Error('no space'), text: 'x'.repeat(9) }, 'second');
  journal.warn({ text: 'x'.repeat(2000) }, 'long');
  const events = JSON.parse(journal.eventsAfter(0)) as { at: number }[];
  assert.deepEqual(events, [
    { at: 1000, level: 'info', message: 'first', fields: { id: '9223372036854775808' } },
    { at: 1001, level: 'error', message: 'second', fields: { error: 'no space', text: 'xxxxxxxxx' } },
    { at: 1002, level: 'warn', message: 'long', fields: {} },
  ]);
  for (let i = 0; i < 500; i++) journal.info({}, 'more');
  assert.equal((JSON.parse(journal.eventsAfter(0)) as object[]).length, 200);
  assert.equal(journal.eventsAfter(1502), '[]');
});
