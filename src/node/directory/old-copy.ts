/** Keeps an only voter from leading on an old copy of its directory (design rules, "Old copies of an only voter"). */

import { isSrvName, type Host } from '../../base/host/index.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { fetchReport, type NodeReport } from '../../client/cluster/index.ts';
import { voters, type Configuration, type LogIndex, type RaftPeer } from '../../core/raft/index.ts';
import type { IdFile } from '../../core/replica/id-file.ts';
import { CLUSTER_KEY, markOldCopy, readRecovery, witnessLocationOf } from '../../core/replica/index.ts';
import type { NodeOptions } from '../options.ts';

/** A member whose machine is off delays the start by this long. */
const REPORT_TIMEOUT_MS = 1000;

interface StoredHistory {
  readonly self: RaftPeer;
  readonly idFile: IdFile;
  readonly configuration: Configuration;
  readonly lastIndex: LogIndex;
}

/**
 * Rejects with DqliteError CONFIGURATION if this node is the only voter, and another member has commits that its log is missing.
 * It then bars the directory, because a service manager would otherwise restart the node until that member is down for a moment.
 */
export async function checkNotOldCopy(options: NodeOptions, host: Host, history: StoredHistory): Promise<void> {
  const { self, idFile, configuration, lastIndex } = history;
  const allVoters = voters(configuration);
  if (allVoters.length !== 1 || allVoters[0]!.id !== self.id) return;
  // With a witness, the node starts, and `StalenessCheck` keeps it from leading.
  if (witnessLocationOf(idFile) !== undefined || options.witness !== undefined) return;
  // The join list has the members that were added after the copy was made.
  const known = new Set([...configuration.servers.map(({ address }) => address), ...(options.join ?? [])]);
  const others = [...known].filter(address => !isSrvName(address) && !isSameAddress(address, self.address));
  const reports = await Promise.all(others.map(address => tryFetchReport(host, address)));
  const newer = reports.find(
    report => report && isComparable(report, history) && report.metrics.commitIndex > lastIndex,
  );
  if (newer === undefined) return;
  const evidence = `its log ends at entry ${lastIndex}, but ${newer.address} has committed entry ${newer.metrics.commitIndex}`;
  throw await markOldCopy(idFile, self, evidence);
}

async function tryFetchReport(host: Host, address: string): Promise<NodeReport | undefined> {
  try {
    return await fetchReport(host, address, REPORT_TIMEOUT_MS);
  } catch (error) {
    if (error instanceof DqliteError) return undefined;
    throw error;
  }
}

/** Ignores the commits that this directory's `recover` has given up, and a cluster that has excluded this node, which it learns later. */
function isComparable({ cluster, recovery }: NodeReport, { self, idFile }: StoredHistory): boolean {
  if (cluster === undefined || cluster !== idFile.note(CLUSTER_KEY)) return false;
  const [theirs, ours] = [recovery?.version ?? 0, readRecovery(idFile)?.version ?? 0];
  return theirs === ours || (theirs > ours && !recovery!.excluded.includes(String(self.id)));
}
