/**
 * Decides when the leader repairs a member whose databases are damaged (design rules, "Repair"). The leader appends an
 * entry that it withholds from the member, so the member needs a snapshot like any other that is behind.
 */

import type { Core } from './core.ts';
import type { Progress } from './progress.ts';
import { majorityOf } from './quorum.ts';
import type { ServerId } from './types.ts';

type Members = ReadonlyMap<ServerId, Progress>;

const isInRepair = ({ repairIndex, match }: Progress): boolean => repairIndex > match;

/** Whether the other voters can commit entries while this member receives none. */
function canDoWithout(core: Core, members: Members, member: Progress): boolean {
  const { voters } = core.configurations;
  const isAvailable = (other: Progress | undefined): boolean =>
    other?.state === 'pipeline' &&
    other !== member &&
    other.isTrusted &&
    !isInRepair(other) &&
    core.nowMs - other.heardMs < core.settings.electionTimeoutMs;
  return voters.filter(({ id }) => id === core.id || isAvailable(members.get(id))).length >= majorityOf(voters.length);
}

/** Lets members receive entries again if their repair blocks commits, or gets no snapshot. */
export function abandonStalledRepairs(core: Core, members: Members): void {
  for (const member of members.values()) {
    if (!isInRepair(member) || member.state === 'snapshot') continue;
    if (core.nowMs < member.repairMs && !core.isDamaged && canDoWithout(core, members, member)) continue;
    member.repairIndex = 0;
    member.repairMs = core.nowMs + core.settings.installSnapshotTimeoutMs;
  }
}

/** Begins a repair if one is due. If it returns true, the caller must append an entry. */
export function beginRepair(core: Core, members: Members): boolean {
  if (core.isDamaged) return false;
  for (const member of members.values()) {
    const isDue =
      member.isDamaged && member.state === 'pipeline' && !isInRepair(member) && core.nowMs >= member.repairMs;
    if (!isDue || !canDoWithout(core, members, member)) continue;
    member.repairIndex = core.log.lastIndex + 1;
    member.repairMs = core.nowMs + core.settings.installSnapshotTimeoutMs;
    return true;
  }
  return false;
}
