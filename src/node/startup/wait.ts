/**
 * What `run`, `embed` and the drop-in drivers wait for before the application starts. Machines may start at different times, so
 * the waits are long, and report what is missing.
 */

import { sleep, type Clock } from '../../base/host/index.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import type { Cluster } from '../../client/index.ts';
import type { JoinState } from '../../protocol/report.ts';

/** How long one attempt waits for a leader or for the other nodes. The reason is reported after that. */
const ATTEMPT_MS = 3000;
const REPORT_SILENCE_AFTER_MS = 2 * ATTEMPT_MS;
const POLL_MS = 50;
/** How long a start waits for the other members. Their machines may be deployed or rebooted one after the other. */
export const MEMBER_WAIT_MS = 600_000;

export interface StartupWait {
  readonly clock: Clock;
  /** How long to wait without progress. It can be Infinity. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** Receives a text that starts with "waiting". */
  report(text: string, hint?: string): void;
}

export interface ClusterWait extends StartupWait {
  /** The join list. Its first node bootstraps the cluster. */
  readonly servers: readonly string[];
  /** Opens an access to the cluster whose calls wait up to `waitMs` for a leader. */
  connect(waitMs: number): Promise<{ readonly cluster: Cluster; close?(): Promise<void> }>;
  /** False for a node with data, so that its start depends neither on DNS nor on the archive. */
  mayBootstrap(): boolean;
  /** Decides when the wait is over. By default, that is when the cluster has a leader. */
  readonly isReady?: () => boolean;
}

/**
 * Bootstraps the cluster if none exists, and waits until it is ready. Resolves with true if this call has bootstrapped it.
 * Rejects with DqliteError.
 */
export async function waitForCluster(wait: ClusterWait): Promise<boolean> {
  const { clock, timeoutMs, signal, servers, isReady } = wait;
  const reportOnce = withoutRepetitions(wait);
  const limit = timeoutMs === Infinity ? '' : ` up to ${timeoutMs / 1000} s`;
  const awaited = servers.length > 1 ? 'the other nodes' : 'the cluster';
  const reportWaiting = (reason: string, hint?: string): void =>
    reportOnce(`waiting${limit} for ${awaited}: ${reason}`, hint);
  let endMs = clock.monotonicMs() + timeoutMs;
  let hasBootstrapped = false;
  for (; isReady?.() !== true; await sleep(clock, POLL_MS, true)) {
    if (signal?.aborted) throw abortError(signal);
    const leftMs = Math.max(1, Math.ceil(endMs - clock.monotonicMs()));
    // Use a timer to report silent nodes, because a hung node still accepts connections and causes no error.
    const silenceTimer = clock.setTimer(REPORT_SILENCE_AFTER_MS, () =>
      reportWaiting(`some of ${servers.join(', ')} are not responding`),
    );
    const onWait = ({ sqliteName }: DqliteError): void => {
      if (sqliteName !== 'SQLITE_BUSY') return;
      silenceTimer.cancel();
      endMs = clock.monotonicMs() + timeoutMs;
      reportOnce('waiting while a node restores the cluster from the archive');
    };
    let access: Awaited<ReturnType<ClusterWait['connect']>> | undefined;
    let isBootstrapping = false;
    try {
      access = await wait.connect(Math.min(leftMs, ATTEMPT_MS));
      isBootstrapping = wait.mayBootstrap();
      const options = { signal, timeoutMs: leftMs === Infinity ? 0 : leftMs, onWait };
      if (isBootstrapping && (await access.cluster.bootstrap(options))) hasBootstrapped = true;
      isBootstrapping = false;
      if (isReady !== undefined) continue;
      await access.cluster.leader({ signal });
      break;
    } catch (error) {
      if (signal?.aborted || !isWorthWaiting(error, isBootstrapping) || clock.monotonicMs() >= endMs) throw error;
      // The errors of the bootstrapping node do not include its address.
      const source = isBootstrapping && error.code === 'SQLITE' ? `${servers[0]}: ` : '';
      reportWaiting(`${source}${error.message}`, error.hint);
    } finally {
      silenceTimer.cancel();
      await access?.close?.();
    }
  }
  return hasBootstrapped;
}

/** A bootstrap fails for good only if the archive forbids it. Otherwise an operator can still start a node, or run `bootstrap`. */
function isWorthWaiting(error: unknown, isBootstrapping: boolean): error is DqliteError {
  if (!(error instanceof DqliteError)) return false;
  return isBootstrapping ? error.code !== 'CONFIGURATION' : error.code === 'SQLITE' || hasTrait(error, 'outage');
}

/**
 * Waits until a joining node has its role and its data. Otherwise a rollout would replace the next machine while this one
 * cannot vote yet. `stateOf` returns undefined once it has joined. Rejects with DqliteError TIMEOUT if the join stalls.
 */
export async function waitUntilJoined(
  stateOf: () => JoinState | undefined | Promise<JoinState | undefined>,
  wait: StartupWait,
): Promise<void> {
  const { clock, timeoutMs, signal } = wait;
  const reportOnce = withoutRepetitions(wait);
  const startMs = clock.monotonicMs();
  let last = { progress: -1, ms: startMs };
  for (let state = await stateOf(); state !== undefined; state = await stateOf()) {
    if (signal?.aborted) throw abortError(signal);
    const nowMs = clock.monotonicMs();
    const reason = state.obstacle ?? 'it does not have the data yet';
    if (state.progress !== last.progress) last = { progress: state.progress, ms: nowMs };
    if (nowMs - last.ms >= timeoutMs) {
      throw new DqliteError(
        'TIMEOUT',
        `this node has made no progress in joining for ${timeoutMs / 1000} s: ${reason}`,
        {
          hint: 'run "dqlite-node status", and check that the leader can reach this node',
        },
      );
    }
    if (nowMs - startMs >= ATTEMPT_MS) reportOnce(`waiting until this node has joined the cluster: ${reason}`);
    await sleep(clock, POLL_MS, true);
  }
}

function withoutRepetitions({ report }: StartupWait): StartupWait['report'] {
  const reported = new Set<string>();
  return (text, hint) => {
    if (!reported.has(text)) report(text, hint);
    reported.add(text);
  };
}
