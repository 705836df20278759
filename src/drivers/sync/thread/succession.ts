/**
 * A secondary process is a client of the process that runs the node. If the primary process exits, a secondary process
 * must start the node, or its calls might never find a leader.
 */

import { delayOf } from '../../../base/lib/backoff.ts';
import { hostOfClient, nodeHost, type ThreadHost } from '../../../base/host/index.ts';
import { LeaderAccess } from '../../../client/internal.ts';
import type { ThreadNodeOptions } from '../cluster/options.ts';

/** A call that takes longer than the first delay may be waiting for a leader. */
const BACKOFF = { firstMs: 30, maxMs: 500 };

/**
 * Calls `takePlace` while no server responds, until it resolves with true. `takePlace` must not reject. Returns a
 * function that stops the attempts.
 */
export function succeedTo(
  { address, join = [], secret, secretFile, tls }: ThreadNodeOptions,
  clock: ThreadHost['clock'],
  takePlace: () => Promise<boolean>,
): () => void {
  let isOver = false;
  let attempt = 0;
  const isLedNow = async (): Promise<boolean> => {
    try {
      const host = hostOfClient(nodeHost(), { secret, secretFile, tls });
      await new LeaderAccess(host, [address, ...join]).cluster.leader();
      return true;
    } catch {
      return false;
    }
  };
  const look = async (): Promise<void> => {
    const isLed = await isLedNow();
    if (isOver || (!isLed && (await takePlace()))) return;
    timer = clock.setTimer(delayOf(BACKOFF, ++attempt), look);
  };
  let timer = clock.setTimer(BACKOFF.firstMs, look);
  return () => {
    isOver = true;
    timer.cancel();
  };
}
