/** The `resume` option of change feeds, live queries and notifications. */

import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { throwUsageError } from '../options.ts';
import { waitAtMost } from '../host.ts';

/** An attempt normally waits for `acquireTimeoutMs`. The pause limits the rate if that is short. */
const RETRY_PAUSE_MS = 250;

/** Returns whether the option is set. Throws DqliteError USAGE if it is not a boolean. */
export function parseResume(call: string, resume: unknown = false): boolean {
  if (typeof resume === 'boolean') return resume;
  throwUsageError(`${call}: "resume" must be true or false`, 'pass resume: true to wait for the end of an outage');
}

const OUTAGE_CODES: readonly string[] = ['CONNECTION', 'NOT_LEADER', 'LEADERSHIP_LOST', 'NO_LEADER', 'TIMEOUT'];

const isOutage = (error: unknown): boolean =>
  error instanceof DqliteError && OUTAGE_CODES.includes(error.code) && error.clusterChanged !== true;

/** Runs `work`, and with `resume` retries it during an outage. Once `signal` is aborted, rejects with the last error. */
export async function retryOutages<T>(
  { clock, resume, signal }: { readonly clock: Clock; readonly resume: boolean; readonly signal: AbortSignal },
  work: () => Promise<T> | T,
): Promise<T> {
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (!resume || !isOutage(error)) throw error;
      await pause(clock, signal);
      if (signal.aborted) throw error;
    }
  }
}

async function pause(clock: Clock, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return;
  let wake!: () => void;
  const aborted = new Promise<void>(resolve => (wake = resolve));
  signal.addEventListener('abort', wake);
  await waitAtMost(clock, RETRY_PAUSE_MS, aborted);
  signal.removeEventListener('abort', wake);
}
