import assert from 'node:assert/strict';
import { test } from 'node:test';
import { retryWhileBusy } from './busy-files.ts';
import { realClock } from './real-clock.ts';
import { errorCodeOf } from './system-text.ts';
import type { Clock } from './types.ts';

const clock: Clock = { ...realClock, setTimer: (_delayMs, callback) => realClock.setTimer(0, callback, true) };

/** Returns the number of attempts, and the code of the final error. */
async function outcome(platform: NodeJS.Platform, codes: readonly string[]): Promise<[number, string | void]> {
  let attempts = 0;
  const change = async (): Promise<void> => {
    const code = codes[attempts++];
    if (code !== undefined) throw Object.assign(new Error(code), { code });
  };
  const code = await retryWhileBusy(change, { platform, clock }).catch(errorCodeOf);
  return [attempts, code];
}

test('a file operation is retried only on Windows, only if the file is busy, and a limited number of times', async () => {
  assert.deepEqual(await outcome('win32', ['EPERM', 'EBUSY', 'EACCES']), [4, undefined]);
  assert.deepEqual(await outcome('win32', ['EBUSY', 'ENOENT']), [2, 'ENOENT']);
  assert.deepEqual(await outcome('win32', Array<string>(100).fill('EPERM')), [10, 'EPERM']);
  assert.deepEqual(await outcome('linux', ['EPERM']), [1, 'EPERM']);
});
