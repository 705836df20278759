/** The `resume` option of change feeds, live queries and notifications. */

import { sleepUnlessAborted } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import { throwUsageError } from '../options.ts';

/** An attempt normally waits for `acquireTimeoutMs`. The pause limits the rate if that is short. */
const RETRY_PAUSE_MS = 250;

/** Returns whether the option is set. Throws DqliteError USAGE if it is not a boolean. */
export function parseResume(call: string, resume: unknown = false): boolean {
  if (typeof resume === 'boolean') return resume;
  throwUsageError(`${call}: "resume" must be true or false`, 'pass resume: true to wait for the end of an outage');
}

/** Runs `work`, and with `resume` retries it during an outage. Once `signal` is aborted, rejects with the last error. */
export async function retryOutages<T>(
  { clock, resume, signal }: { readonly clock: Clock; readonly resume: boolean; readonly signal: AbortSignal },
  work: () => Promise<T> | T,
): Promise<T> {
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (!resume || !maySucceedLater(error)) throw error;
      await sleepUnlessAborted(clock, RETRY_PAUSE_MS, signal);
      if (signal.aborted) throw error;
    }
  }
}
