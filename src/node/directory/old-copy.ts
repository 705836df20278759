/** Keeps an only voter from leading on an outdated directory (design rules, "Old copies of an only voter"). */

import { isSrvName, sleep, type Host } from '../../base/host/index.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { fetchReport, type NodeReport } from '../../client/cluster/index.ts';
import { showsExclusion } from '../membership/recovery-check.ts';
import { voters, type Configuration, type LoadedState, type RaftPeer } from '../../core/raft/index.ts';
import type { IdFile } from '../../core/replica/id-file.ts';
import { CLUSTER_KEY, markExcluded, markOldCopy, readRecovery, witnessLocationOf } from '../../core/replica/index.ts';
import type { NodeOptions } from '../options.ts';

/** A standby that is down, or any node whose machine is off, delays the start by this long. */
export const REPORT_TIMEOUT_MS = 1000;
const RECONNECT_MS = 100;

interface StoredHistory extends Pick<LoadedState, 'term' | 'log'> {
  readonly self: RaftPeer;
  readonly idFile: IdFile;
  readonly configuration: Configuration;
}

/**
 * Rejects with DqliteError CONFIGURATION if this node is the only voter, and another node shows that it was excluded or is an old
 * copy. It then bars the directory, because a service manager would otherwise restart the node until the other is down for a moment.
 */
export async function checkNotOldCopy(options: NodeOptions, host: Host, history: StoredHistory): Promise<void> {
  const { self, idFile, configuration } = history;
  const allVoters = voters(configuration);
  if (allVoters.length !== 1 || allVoters[0]!.id !== self.id) return;
  // With a witness, the node starts, and `StalenessCheck` keeps it from leading.
  if (witnessLocationOf(idFile) !== undefined || options.witness !== undefined) return;
  // The join list has the members that were added after the copy was made.
  const known = new Set([...configuration.servers.map(({ address }) => address), ...(options.join ?? [])]);
  const others = [...known].filter(address => !isSrvName(address) && !isSameAddress(address, self.address));
  const standbys = new Set(
    configuration.servers.filter(({ role }) => role === 'standby').map(({ address }) => address),
  );
  const replies = await Promise.all(
    others.map(address => (standbys.has(address) ? waitForReport(host, address) : tryFetchReport(host, address))),
  );
  const reports = replies.filter(report => report !== undefined);
  const [cluster, recovery] = [idFile.note(CLUSTER_KEY), readRecovery(idFile)];
  if (reports.some(report => showsExclusion({ ...self, cluster, recovery, hasData: true }, report)))
    throw await markExcluded(idFile, self);
  const [evidence] = reports.flatMap(report => (isComparable(report, history) && laterData(report, history)) || []);
  if (evidence !== undefined) throw await markOldCopy(idFile, self, evidence);
}

/** Describes what the member has that a current directory of the only voter could not be missing. */
function laterData({ address, lastTerm = 0, metrics }: NodeReport, { log, term }: StoredHistory): string | undefined {
  if (metrics.commitIndex > log.lastIndex)
    return `its log ends at entry ${log.lastIndex}, but ${address} has committed entry ${metrics.commitIndex}`;
  // A restarted member has forgotten its commit index. But no term gets an entry before the only voter has stored that term.
  return lastTerm > term ? `its term is ${term}, but ${address} has an entry of term ${lastTerm}` : undefined;
}

/** Resolves with undefined if the server does not respond in time, or runs C dqlite. */
export async function tryFetchReport(host: Host, address: string): Promise<NodeReport | undefined> {
  try {
    return await fetchReport(host, address, REPORT_TIMEOUT_MS);
  } catch (error) {
    if (error instanceof DqliteError) return undefined;
    throw error;
  }
}

/** Like `tryFetchReport`, but retries a failed connection, because a standby that starts with this node may not listen yet. */
async function waitForReport(host: Host, address: string): Promise<NodeReport | undefined> {
  const { clock } = host;
  const endMs = clock.monotonicMs() + REPORT_TIMEOUT_MS;
  for (let leftMs = REPORT_TIMEOUT_MS; leftMs > 0; leftMs = Math.floor(endMs - clock.monotonicMs())) {
    try {
      return await fetchReport(host, address, leftMs);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (error.code !== 'CONNECTION' || clock.monotonicMs() + RECONNECT_MS >= endMs) break;
    }
    await sleep(clock, RECONNECT_MS, true);
  }
  return undefined;
}

/** Ignores the commits that this directory's `recover` has given up, and a cluster in which a new member has taken this node's id. */
function isComparable({ cluster, recovery }: NodeReport, { self, idFile }: StoredHistory): boolean {
  if (cluster === undefined || cluster !== idFile.note(CLUSTER_KEY)) return false;
  const [theirs, ours] = [recovery?.version ?? 0, readRecovery(idFile)?.version ?? 0];
  return theirs === ours || (theirs > ours && !recovery!.excluded.includes(String(self.id)));
}
