/**
 * Windows refuses to rename, replace or remove a file while another program has it open. Virus scanners, indexers and
 * backup tools open each new file for a moment, so these operations are retried there.
 */

import { realClock } from './real-clock.ts';
import { errorCodeOf } from './system-text.ts';
import { sleep } from './timers.ts';
import type { Clock } from './types.ts';

const BUSY_CODES: ReadonlySet<string> = new Set(['EPERM', 'EACCES', 'EBUSY']);
/** Retry delays, about 5 s in total. Retries are limited because the same error codes also report a missing permission. */
const RETRY_DELAYS_MS = [10, 20, 50, 100, 200, 400, 800, 1600, 1600];

/** Returns how long to wait before the next attempt, or throws the error. */
function retryDelayOrThrow(error: unknown, attempt: number, platform: NodeJS.Platform): number {
  const delayMs = RETRY_DELAYS_MS[attempt];
  if (platform !== 'win32' || !BUSY_CODES.has(errorCodeOf(error)) || delayMs === undefined) throw error;
  return delayMs;
}

/** Runs `change`, a single node:fs call, and retries it on Windows while another program has the file open. */
export async function retryWhileBusy(
  change: () => Promise<void>,
  { platform = process.platform, clock = realClock }: { platform?: NodeJS.Platform; clock?: Clock } = {},
): Promise<void> {
  for (let attempt = 0; ; attempt++) {
    try {
      return await change();
    } catch (error) {
      await sleep(clock, retryDelayOrThrow(error, attempt, platform), true);
    }
  }
}

/** Like `retryWhileBusy`, but blocks the thread. */
export function retryWhileBusySync(change: () => void): void {
  for (let attempt = 0; ; attempt++) {
    try {
      return change();
    } catch (error) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, retryDelayOrThrow(error, attempt, process.platform));
    }
  }
}
