/** Determines whether a cluster accepts writes, and how many more failures it tolerates. */

import { countWithNoun } from '../../base/lib/counted.ts';
import type { ClusterStatus, MemberStatus, WitnessStatus } from './status-report.ts';

interface VoterCount {
  readonly up: number;
  /** How many more voters are up than a majority needs. Negative if there is no majority. */
  readonly surplus: number;
  readonly text: string;
}

export function countVoters(members: readonly MemberStatus[]): VoterCount {
  const voters = members.filter(({ role }) => role === 'voter');
  const up = voters.filter(({ state }) => state !== 'gone' && state !== 'behind').length;
  if (voters.length === 1 && up === 1) return { up, surplus: 0, text: 'there is one voter' };
  const needed = Math.floor(voters.length / 2) + 1;
  const condition = voters.some(({ state }) => state === 'behind') ? 'up to date' : 'up';
  const verb = (count: number): string => (count === 1 ? 'is' : 'are');
  const text = `${up} of ${voters.length} voters ${verb(up)} ${condition}, and ${needed} ${verb(needed)} needed`;
  return { up, surplus: up - needed, text };
}

/** The wording of `writes` is fixed, because scripts match it in the JSON. */
export function writeAvailability(
  members: readonly MemberStatus[],
  hasLeader: boolean,
  witness: WitnessStatus | undefined,
): Pick<ClusterStatus, 'canWrite' | 'mayFail' | 'writes'> {
  const { up, surplus, text } = countVoters(members);
  if (!hasLeader || surplus < 0)
    return { canWrite: false, mayFail: 0, writes: `stopped: ${surplus < 0 ? text : 'no server leads'}` };
  const mayFail = witness?.state === 'protected' && up === 2 ? 1 : surplus;
  if (mayFail === 0) return { canWrite: true, mayFail, writes: `no further node may fail: ${text}` };
  return {
    canWrite: true,
    mayFail,
    writes: mayFail === 1 ? 'one more node may fail' : `${mayFail} more nodes may fail`,
  };
}

/** Describes the availability for the text report. */
export function writesText({ canWrite, mayFail, members, findings }: ClusterStatus): string {
  const { surplus, text } = countVoters(members);
  if (!canWrite) return `stopped: ${surplus < 0 ? text : 'there is no leader'}`;
  const tolerance =
    mayFail === 0
      ? `cannot tolerate a node failure: ${text}`
      : `can tolerate ${countWithNoun(mayFail, 'node failure')}`;
  const isDiskFull = findings.some(({ kind }) => kind === 'disk-full');
  return isDiskFull ? `may fail for lack of disk space; otherwise ${tolerance}` : tolerance;
}
