/**
 * Decides when the leader repairs a member whose databases are damaged (design rules, "Repair"). The leader appends an entry and
 * withholds it from the member, which then needs a snapshot like any lagging member.
 */

import type { RaftState } from './core.ts';
import type { PeerProgress } from './progress.ts';
import { majorityOf } from './quorum.ts';
import type { ServerId } from './types.ts';

type ProgressMap = ReadonlyMap<ServerId, PeerProgress>;

/** Each attempt sends all databases, so the pause doubles after each failure, from 30 s to about an hour. */
const MAX_BACKOFF_DOUBLINGS = 7;

const isInRepair = ({ repairIndex, match }: PeerProgress): boolean => repairIndex > match;

/**
 * Whether the other voters can commit entries while `member` receives none. A voter in the probe state counts only while
 * `member` is receiving its snapshot, because that transfer is too expensive to cancel whenever a voter reconnects.
 */
function hasQuorumWithout(core: RaftState, members: ProgressMap, member: PeerProgress): boolean {
  const { voters } = core.configurations;
  const isAvailable = (other: PeerProgress | undefined): boolean =>
    (other?.state === 'pipeline' || (other?.state === 'probe' && member.state === 'snapshot')) &&
    other !== member &&
    other.countsForQuorum &&
    !isInRepair(other) &&
    core.nowMs - other.lastReplyMs < core.settings.electionTimeoutMs;
  return voters.filter(({ id }) => id === core.id || isAvailable(members.get(id))).length >= majorityOf(voters.length);
}

/** Cancels each repair that blocks commits, has timed out waiting for a snapshot, or has failed. Replication then resumes. */
export function abandonStalledRepairs(core: RaftState, members: ProgressMap): void {
  for (const member of members.values()) {
    if (!isInRepair(member)) continue;
    if (member.state === 'snapshot') {
      // Keep the transfer if the member's next entry is no longer in the log: it would need the snapshot anyway.
      const canResume = member.match + 1 >= core.log.firstIndex && core.log.termAt(member.match) !== undefined;
      if (!canResume || hasQuorumWithout(core, members, member)) continue;
      member.enterProbeState(member.match + 1);
    } else if (member.snapshotIndex >= member.repairIndex) {
      member.failedRepairs++;
    } else if (core.nowMs < member.repairDeadlineMs && !core.isDamaged && hasQuorumWithout(core, members, member)) {
      continue;
    }
    member.repairIndex = 0;
    const pauseMs = core.settings.installSnapshotTimeoutMs * 2 ** Math.min(member.failedRepairs, MAX_BACKOFF_DOUBLINGS);
    member.repairDeadlineMs = core.nowMs + pauseMs;
  }
}

/** Begins a repair if one is due. If it returns true, the caller must append the entry to withhold from the member. */
export function beginRepair(core: RaftState, members: ProgressMap): boolean {
  if (core.isDamaged) return false;
  for (const member of members.values()) {
    const isDue =
      member.isDamaged && member.state === 'pipeline' && !isInRepair(member) && core.nowMs >= member.repairDeadlineMs;
    if (!isDue || !hasQuorumWithout(core, members, member)) continue;
    member.repairIndex = core.log.lastIndex + 1;
    member.repairDeadlineMs = core.nowMs + core.settings.installSnapshotTimeoutMs;
    return true;
  }
  return false;
}
