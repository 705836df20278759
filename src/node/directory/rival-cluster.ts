/** Keeps a restored directory from serving beside another cluster with the same data (design rules, "Rivals of a restore"). */

import { sleepUnlessAborted, waitAtMost, type Host } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { NodeReport } from '../../client/cluster/index.ts';
import { resolveServers } from '../../client/host.ts';
import type { RaftLog } from '../../core/raft/index.ts';
import type { IdFile } from '../../core/replica/id-file.ts';
import { CLUSTER_KEY } from '../../core/replica/index.ts';
import { restoredFrom } from '../../recovery/directory/restored-identity.ts';
import type { NodeOptions } from '../options.ts';
import { REPORT_TIMEOUT_MS, tryFetchReport } from './old-copy.ts';

/** How long a node that has begun to listen waits for the listed nodes. `watchForRival` covers those that need longer. */
export const LISTENING_CHECK_MS = 250;
const WATCH_INTERVAL_MS = 1000;

export interface RestoredNode {
  readonly options: NodeOptions;
  readonly host: Host;
  readonly idFile: IdFile;
  readonly log: RaftLog;
}

/**
 * Whether the node has a join list, and is a restored cluster with neither a write nor another member. Its log then has only the
 * barriers of its starts, each in a later term.
 */
function isUnusedRestore({ options, idFile, log }: RestoredNode): boolean {
  const origin = restoredFrom(idFile);
  if (origin === undefined || options.join === undefined || log.lastIndex < origin.entry) return false;
  for (let index = origin.entry + 1; index < log.lastIndex; index++) {
    if ((log.termAt(index + 1) ?? 0) <= (log.termAt(index) ?? Infinity)) return false;
  }
  return true;
}

/** Resolves with the error that must stop this node, or with undefined if no listed node shows a rival within `limitMs`. */
export async function findRival(
  node: RestoredNode,
  limitMs: number = REPORT_TIMEOUT_MS,
): Promise<DqliteError | undefined> {
  if (!isUnusedRestore(node)) return undefined;
  const { options, host, idFile } = node;
  const found = Promise.withResolvers<DqliteError | undefined>();
  const askAddress = async (address: string): Promise<void> => {
    const report = address === options.address ? undefined : await tryFetchReport(host, address);
    const error = report && rivalError(report, idFile);
    if (error !== undefined) found.resolve(error);
  };
  const ask = async (server: string): Promise<unknown> =>
    Promise.all((await resolveServers(host, [server])).map(askAddress));
  void Promise.allSettled(options.join!.map(ask)).then(() => found.resolve(undefined));
  const error = await waitAtMost(host.clock, limitMs, found.promise);
  // A client may have written meanwhile.
  return isUnusedRestore(node) ? error : undefined;
}

/** Repeats `findRival` until the restored cluster is in use, or `signal` aborts. */
export async function watchForRival(node: RestoredNode, signal: AbortSignal): Promise<DqliteError | undefined> {
  while (isUnusedRestore(node)) {
    await sleepUnlessAborted(node.host.clock, WATCH_INTERVAL_MS, signal);
    const error = signal.aborted ? undefined : await findRival(node);
    if (signal.aborted) break;
    if (error !== undefined) return error;
  }
  return undefined;
}

/** An unrelated cluster is no rival, because it may only have been given a former member's address. */
function rivalError(report: NodeReport, idFile: IdFile): DqliteError | undefined {
  const { address, cluster, leader, archive, origin = archive?.restoredFrom?.cluster } = report;
  const source = restoredFrom(idFile)!.cluster;
  if (cluster === undefined || cluster === idFile.note(CLUSTER_KEY)) return undefined;
  if (cluster === source ? leader === undefined : origin !== source) return undefined;
  const rival =
    cluster === source ? `cluster ${source}, which still has a leader` : `another restore of cluster ${source}`;
  return new DqliteError(
    'CONFIGURATION',
    `this restored directory would be a second cluster: ${address} runs ${rival}`,
    {
      hint:
        'restore only one node. To join the running cluster, move this data directory aside, and start the node with an empty one. ' +
        `To replace that cluster, stop all its nodes first. For a test copy, omit ${setting('join')}`,
    },
  );
}
