/** Keeps an only voter from leading on an old copy of its directory (design rules, "Old copies of an only voter"). */

import { isSrvName, type Host } from '../../base/host/index.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { fetchReport, type NodeReport } from '../../client/cluster/index.ts';
import { voters, type Configuration, type LogIndex, type RaftPeer } from '../../core/raft/index.ts';
import type { IdFile } from '../../core/replica/id-file.ts';
import { CLUSTER_KEY, readRecovery, witnessLocationOf } from '../../core/replica/index.ts';
import type { NodeOptions } from '../options.ts';

/** A member whose machine is off delays the start by this long. */
const REPORT_TIMEOUT_MS = 1000;

interface StoredHistory {
  readonly self: RaftPeer;
  readonly idFile: IdFile;
  readonly configuration: Configuration;
  readonly lastIndex: LogIndex;
}

/** Rejects with DqliteError CONFIGURATION if this node is the only voter, and another member has commits that its log is missing. */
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
    report => report && hasSameHistory(report, idFile) && report.metrics.commitIndex > lastIndex,
  );
  if (newer !== undefined) throw oldCopyError(options.directory, lastIndex, newer);
}

async function tryFetchReport(host: Host, address: string): Promise<NodeReport | undefined> {
  try {
    return await fetchReport(host, address, REPORT_TIMEOUT_MS);
  } catch (error) {
    if (error instanceof DqliteError) return undefined;
    throw error;
  }
}

/** `recover` forks the log, so indexes are comparable only after the same recovery. */
function hasSameHistory({ cluster, recovery }: NodeReport, idFile: IdFile): boolean {
  const isSameCluster = cluster !== undefined && cluster === idFile.note(CLUSTER_KEY);
  return isSameCluster && recovery?.version === readRecovery(idFile)?.version;
}

function oldCopyError(directory: string, lastIndex: LogIndex, { address, metrics }: NodeReport): DqliteError {
  const evidence = `its log ends at entry ${lastIndex}, but ${address} has committed entry ${metrics.commitIndex}`;
  return new DqliteError('CONFIGURATION', `${directory} is an old copy: ${evidence}`, {
    hint:
      'move the directory aside, and start this node with --join and an empty one. If the other members have no leader, ' +
      'first recover the cluster from one of them: see docs/operations/disaster-recovery.md, "Majority lost"',
  });
}
