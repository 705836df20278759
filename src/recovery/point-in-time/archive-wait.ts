/** Waits until the archive of a running cluster has a restore point. */

import type { RestoreTarget } from '../archive/index.ts';
import type { ArchiveReport } from '../../client/cluster/index.ts';
import { sleep, type Clock } from '../../base/host/index.ts';

/** Entries are normally archived within a second. After this long, the archive is reported as lagging. */
export const ARCHIVE_WAIT_MS = 5000;
/** The longer timeout for a lagging archive that is making progress, as it does after a VACUUM or an import. */
const CATCH_UP_TIMEOUT_MS = 30_000;
const POLL_MS = 200;

interface Status {
  readonly archive?: Pick<ArchiveReport, 'entry' | 'lagMs'> | undefined;
}

/** Returns the status once the restore point has been archived, or after a timeout. */
export async function whenArchived<S extends Status>(
  clock: Clock,
  target: RestoreTarget,
  poll: () => Promise<S>,
  onTimeout?: (entry: number | undefined) => void,
): Promise<S> {
  const isReached = (entry: number, lagMs: number): boolean =>
    target === undefined || (typeof target === 'number' ? entry >= target : clock.wallMs() - lagMs >= target.getTime());
  const startMs = clock.monotonicMs();
  let [progressMs, previous] = [startMs, Infinity];
  for (;;) {
    const status = await poll();
    if (status.archive === undefined) return status;
    // A new archive has no entry yet.
    const { entry, lagMs } = status.archive;
    if (entry !== undefined && isReached(entry, lagMs)) return status;
    const nowMs = clock.monotonicMs();
    if (entry !== undefined && entry > previous) progressMs = nowMs;
    previous = entry ?? previous;
    // Require lag as well as progress: an up-to-date archive advances too, and the requested entry may not exist.
    const isCatchingUp = lagMs >= nowMs - startMs && nowMs - progressMs < ARCHIVE_WAIT_MS;
    if (nowMs - startMs >= (isCatchingUp ? CATCH_UP_TIMEOUT_MS : ARCHIVE_WAIT_MS)) {
      onTimeout?.(entry);
      return status;
    }
    await sleep(clock, POLL_MS, true);
  }
}
