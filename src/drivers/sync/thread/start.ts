/**
 * Waits for a leader at startup. After a full shutdown, an election needs a majority of the nodes, and their machines
 * may start at different times. The application therefore waits, and prints which nodes it is waiting for.
 */

import { sleep, type ThreadHost } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { hasTrait } from '../../../base/lib/retryable.ts';
import type { Client } from '../../../client/index.ts';

export const STARTUP_TIMEOUT_MS = 60_000;
/** The database of clients that run no statements. It is never created. */
export const PLACEHOLDER_DATABASE = 'dqlite-node-sync';
const REPORT_WAIT_AFTER_MS = 3000;
const REPORT_SILENCE_AFTER_MS = 2 * REPORT_WAIT_AFTER_MS;
const POLL_MS = 50;

export interface StartupContext {
  readonly clock: ThreadHost['clock'];
  /** Returns a client whose calls wait up to `waitMs` for a leader. */
  connect(waitMs: number): Promise<Client>;
  /** The node that bootstraps the cluster on its first start. */
  readonly bootstrapNode: string | undefined;
  /** The addresses of all nodes, for use in progress messages. */
  readonly servers: readonly string[];
  /** Prints why startup is waiting. */
  report(text: string): void;
}

/** Resolves when there is a leader. Bootstraps the cluster if necessary. Rejects with DqliteError. */
export async function waitForLeader({ clock, connect, bootstrapNode, servers, report }: StartupContext): Promise<void> {
  let endMs = clock.monotonicMs() + STARTUP_TIMEOUT_MS;
  let reported = '';
  const reportOnce = (text: string): void => {
    if (text !== reported) report(text);
    reported = text;
  };
  const reportWaiting = (reason: string): void =>
    reportOnce(`dqlite-node is waiting up to ${STARTUP_TIMEOUT_MS / 1000} s for the other nodes: ${reason}`);
  for (;;) {
    const leftMs = Math.ceil(endMs - clock.monotonicMs());
    let client: Client | undefined;
    // Use a timer to report silent nodes, because a hung node still accepts connections and causes no error.
    const silenceTimer = clock.setTimer(REPORT_SILENCE_AFTER_MS, () =>
      reportWaiting(`some of ${servers.join(', ')} are not responding`),
    );
    const onWait = ({ sqliteName }: DqliteError): void => {
      if (sqliteName !== 'SQLITE_BUSY') return;
      silenceTimer.cancel();
      endMs = clock.monotonicMs() + STARTUP_TIMEOUT_MS;
      reportOnce('dqlite-node is waiting while a node restores the cluster from the archive');
    };
    try {
      client = await connect(Math.max(1, Math.min(leftMs, REPORT_WAIT_AFTER_MS)));
      if (bootstrapNode !== undefined) await client.cluster.bootstrap({ timeoutMs: Math.max(1, leftMs), onWait });
      await client.cluster.leader();
      return;
    } catch (error) {
      const isTransient = error instanceof DqliteError && (error.code === 'SQLITE' || hasTrait(error, 'outage'));
      if (!isTransient || clock.monotonicMs() >= endMs) throw error;
      // Add the address of the bootstrap node, because its errors do not include it.
      const source = error.code === 'SQLITE' && bootstrapNode !== undefined ? `${bootstrapNode}: ` : '';
      reportWaiting(`${source}${error.message}`);
    } finally {
      silenceTimer.cancel();
      await client?.close();
    }
    await sleep(clock, POLL_MS, true);
  }
}
