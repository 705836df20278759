/**
 * Aborts calls to a leader that has stopped responding, for example because the network drops all packets. The
 * application is blocked until the call returns. A slow call can be legitimate, so it is aborted only if the leader is
 * unresponsive.
 */

import type { Client } from '../../../client/index.ts';
import { abandon, memberOf, probe, type Reserved } from '../../../client/internal.ts';
import type { ThreadHost } from '../../../base/host/index.ts';

const PAUSE_MS = 1000;
/** The timeout for the leader check. A healthy leader responds immediately, even if its other threads are busy. */
const ANSWER_MS = 3000;

/** Calls `work`. After `patienceMs`, closes the connection as soon as its server stops responding as the leader. */
export async function unlessSilent<T>(
  client: Client,
  clock: ThreadHost['clock'],
  connection: Reserved,
  patienceMs: number,
  work: () => Promise<T>,
): Promise<T> {
  let isOver = false;
  const look = async (): Promise<void> => {
    const leader = await client.cluster.leader({ timeoutMs: ANSWER_MS }).catch(() => undefined);
    if (isOver) return;
    if (leader === undefined) abandon(connection, 'the leader stopped responding');
    else if (leader.address !== memberOf(connection))
      abandon(connection, `the server did not respond, and ${leader.address} is now the leader`);
    else {
      probe(connection);
      timer = clock.setTimer(PAUSE_MS, look);
    }
  };
  let timer = clock.setTimer(patienceMs, look);
  try {
    return await work();
  } finally {
    isOver = true;
    timer.cancel();
  }
}
