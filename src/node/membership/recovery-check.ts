/** Keeps a node with data from before a recovery out of the recovered cluster (design rules, "Excluded members"). */

import { isSameAddress } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { NodeReport, Recovery } from '../../protocol/report.ts';

/** What a node knows about the history of its data. */
export interface NodeHistory {
  /** The id and address under which the node received its data. */
  readonly id: bigint;
  readonly address: string;
  readonly cluster: string | undefined;
  readonly recovery: Recovery | undefined;
  readonly hasData: boolean;
  readonly isOnlyVoter: boolean;
}

/** Returns whether the report shows that a later recovery has removed the node. */
export function showsExclusion(
  { id, address, cluster, recovery, hasData }: Omit<NodeHistory, 'isOnlyVoter'>,
  report: NodeReport | undefined,
): boolean {
  if (!hasData || report?.recovery === undefined || report.cluster !== cluster) return false;
  const isLater = report.recovery.version > (recovery?.version ?? 0);
  const isMember = report.members.some(member => member.id === id && isSameAddress(member.address, address));
  return isLater && report.recovery.excluded.includes(String(id)) && !isMember;
}

/** Throws DqliteError CONFIGURATION if the node must not add itself to the cluster of this leader, because their logs may have diverged. */
export function checkSameHistory(
  { recovery, hasData, isOnlyVoter }: NodeHistory,
  leader: NodeReport | undefined,
): void {
  const hasMissedRecovery = hasData && (leader?.recovery?.version ?? 0) > (recovery?.version ?? 0);
  // No leader can have removed an only voter. This also covers a recovery that left no record.
  if (!hasMissedRecovery && !isOnlyVoter) return;
  throw new DqliteError(
    'CONFIGURATION',
    'the log of this node may have diverged from that of the leader, as after "recover"',
    {
      hint: 'to join that leader, move the data directory aside, and start this node with an empty one',
    },
  );
}
