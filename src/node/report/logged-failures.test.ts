import assert from 'node:assert/strict';
import { test } from 'node:test';
import { realClock, silentLogger } from '../../base/host/index.ts';
import { LoggedFailures } from './logged-failures.ts';

/** Logs a warning at each of these seconds, and returns the messages of the findings at `endSeconds`. */
function messagesAfter(seconds: readonly number[], endSeconds: number, fields: object = { error: 'EIO' }): string[] {
  let nowMs = 0;
  const logger = new LoggedFailures(silentLogger, { ...realClock, monotonicMs: () => nowMs });
  for (const second of seconds) {
    nowMs = second * 1000;
    logger.warn(fields, 'cleanup failed');
  }
  nowMs = endSeconds * 1000;
  return logger.findings.map(({ message }) => message);
}

test('a failure that is logged again and again is a finding until its next occurrence is overdue', () => {
  assert.deepEqual(messagesAfter([0, 10, 20], 25), ['cleanup failed (3 times, last 5 s ago): EIO']);
  assert.deepEqual(messagesAfter([0, 10, 20], 41), []);
  assert.deepEqual(messagesAfter([0, 10, 20, 100], 100), []);
});

test('a burst, rare failures and warnings without an error are not findings', () => {
  assert.deepEqual(messagesAfter([0, 1, 2, 3], 3), []);
  assert.deepEqual(messagesAfter([0, 4000, 8000], 8000), []);
  assert.deepEqual(messagesAfter([0, 10, 20], 20, {}), []);
});
