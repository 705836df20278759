/**
 * Decides which roles the members of a cluster should have (docs/operations/running-a-cluster.md, "Roles"). These functions
 * only compute the next change. The leader and joining nodes then request it.
 *
 * 1. A cluster has one voter or at least three, because with two, writes would stop as soon as either fails. The second
 *    member is therefore a standby until a third joins. With a witness, `core/replica/witness/second-voter.ts` promotes it.
 * 2. When a voter is offline, its replacement is promoted before it is demoted.
 * 3. Responsive members keep their roles, so a cluster with two or five voters keeps them all. The exception is four or
 *    six voters: one is demoted, because it adds no fault tolerance. Explicitly configured counts always apply.
 */

import type { ServerRole } from '../index.ts';

/** The minimum number of voters that tolerates one failure. */
export const MIN_VOTERS = 3;
const DEFAULT_STANDBYS = 3;

/** The target number of members in each role. An unset target means at least three: surplus members keep their role. */
export interface RoleTargets {
  readonly voters?: number | undefined;
  readonly standbys?: number | undefined;
}

export interface RoleMember {
  readonly id: bigint;
  readonly role: ServerRole;
  /** Whether the member is responding, so that it can be given a role. */
  readonly isUp: boolean;
  /** Whether the member has been silent for so long that another one must take over its role. */
  readonly isOffline: boolean;
  /** Whether the member has been silent for so long that it must be removed. */
  readonly shouldRemove?: boolean | undefined;
  /** Voters are spread over as many failure domains as possible. */
  readonly failureDomain: bigint;
  /** Breaks ties: the member with the lowest weight gets the role. */
  readonly weight: bigint;
}

export interface RoleChange {
  readonly id: bigint;
  /** The new role; undefined if the member must be removed. */
  readonly role: ServerRole | undefined;
  readonly reason: string;
}

/** Returns the next role change, if any. `members` must be in the order in which they were added. `leader` is never demoted. */
export function nextRoleChange(
  members: readonly RoleMember[],
  leader: bigint | undefined,
  targets: RoleTargets = {},
): RoleChange | undefined {
  return (
    demoteOfflineVoter(members) ??
    promoteMissingVoter(members, targets) ??
    demoteSurplusVoter(members, leader, targets) ??
    promoteInUncoveredDomain(members, leader) ??
    standbyChange(members, targets) ??
    removeLostMember(members)
  );
}

/** Returns the next change that a joining member requests: its own promotion, or that of a member which must become a voter first. */
export function roleChangeForJoiner(self: bigint, members: readonly RoleMember[]): RoleChange | undefined {
  const others = members.filter(({ id, role }) => id === self || role !== 'spare');
  return promoteMissingVoter(members, {}) ?? standbyChange(others, {});
}

/** Returns the higher role that the pending changes give to a member, if any. */
export function pendingPromotion(
  self: bigint,
  members: readonly RoleMember[],
  leader: bigint,
  targets: RoleTargets,
): ServerRole | undefined {
  const change = nextRoleChange(members, leader, targets);
  if (change?.role === undefined) return undefined;
  const { id, role } = change;
  if (id === self) {
    const isSpare = membersWithRole(members, 'spare').some(member => member.id === self);
    return isSpare || role === 'voter' ? role : undefined;
  }
  const changed = members.map(member => (member.id === id ? { ...member, role } : member));
  return pendingPromotion(self, changed, leader, targets);
}

/** Returns the standby that should replace a stopping voter, or undefined if none is available or needed. */
export function successorOf(self: bigint, members: readonly RoleMember[]): bigint | undefined {
  const voters = membersWithRole(members, 'voter');
  if (voters.length < MIN_VOTERS || !voters.some(({ id }) => id === self)) return undefined;
  const others = voters.filter(({ id }) => id !== self);
  return candidatesFor('voter', membersWithRole(members, 'standby'), others)[0]?.id;
}

/** Whether the number of voters is even and at least four, as between the two changes that replace a voter. */
export function hasSurplusVoter(members: readonly Pick<RoleMember, 'role'>[]): boolean {
  const { length } = members.filter(({ role }) => role === 'voter');
  return length > MIN_VOTERS && length % 2 === 0;
}

/** Demotes an offline voter if the number of voters is even, because its vote then only raises the quorum. */
function demoteOfflineVoter(members: readonly RoleMember[]): RoleChange | undefined {
  const voters = membersWithRole(members, 'voter');
  const offline = voters.find(({ isOffline }) => isOffline);
  if (offline === undefined || voters.length % 2 === 1) return undefined;
  // Make it a spare: a silent standby would keep databases from shrinking (design rules, "Shrinking databases").
  return { id: offline.id, role: 'spare', reason: 'it is offline, and there are enough other voters' };
}

function promoteMissingVoter(members: readonly RoleMember[], targets: RoleTargets): RoleChange | undefined {
  const voters = membersWithRole(members, 'voter');
  const present = voters.filter(({ isOffline }) => !isOffline);
  const targetCount = targets.voters ?? Math.max(MIN_VOTERS, roundDownToOdd(voters.length));
  if (present.length >= targetCount) return undefined;
  const candidates = candidatesFor('voter', members, present);
  const isOffline = present.length < voters.length;
  const isUseful =
    isOffline || roundDownToOdd(Math.min(targetCount, present.length + candidates.length)) > present.length;
  if (candidates[0] === undefined || !isUseful) return undefined;
  return { id: candidates[0].id, role: 'voter', reason: isOffline ? 'a voter is offline' : 'there are too few voters' };
}

function demoteSurplusVoter(
  members: readonly RoleMember[],
  leader: bigint | undefined,
  { voters: maxVoters = Infinity, standbys = DEFAULT_STANDBYS }: RoleTargets,
): RoleChange | undefined {
  const voters = membersWithRole(members, 'voter');
  if (voters.length <= Math.max(roundDownToOdd(Math.min(maxVoters, voters.length)), Math.min(maxVoters, MIN_VOTERS)))
    return undefined;
  const inDomain = (domain: bigint): number => voters.filter(({ failureDomain }) => failureDomain === domain).length;
  const [surplus] = voters
    .filter(({ id }) => id !== leader)
    .toReversed()
    .toSorted(
      (a, b) =>
        Number(a.isUp) - Number(b.isUp) ||
        inDomain(b.failureDomain) - inDomain(a.failureDomain) ||
        Number(b.weight - a.weight),
    );
  if (surplus === undefined) return undefined;
  const isStandby = !surplus.isOffline && membersWithRole(members, 'standby').length < standbys;
  return { id: surplus.id, role: isStandby ? 'standby' : 'spare', reason: 'there are too many voters' };
}

/** Promotes a member of a failure domain that has no voter, if another domain has two. `demoteSurplusVoter` then evens it out. */
function promoteInUncoveredDomain(members: readonly RoleMember[], leader: bigint | undefined): RoleChange | undefined {
  const voters = membersWithRole(members, 'voter');
  const isCrowded = voters.some(
    ({ id, failureDomain }) =>
      id !== leader && voters.some(other => other.id !== id && other.failureDomain === failureDomain),
  );
  // The failure domain of a member that does not respond is unknown.
  if (voters.length < MIN_VOTERS || !isCrowded || voters.some(({ isUp }) => !isUp)) return undefined;
  const [candidate] = candidatesFor('voter', members, voters);
  if (candidate === undefined || voters.some(({ failureDomain }) => failureDomain === candidate.failureDomain)) {
    return undefined;
  }
  return { id: candidate.id, role: 'voter', reason: `failure domain ${candidate.failureDomain} has no voter` };
}

function standbyChange(members: readonly RoleMember[], { standbys }: RoleTargets): RoleChange | undefined {
  const present = membersWithRole(members, 'standby');
  const offline = present.find(({ isOffline }) => isOffline);
  if (offline !== undefined) return { id: offline.id, role: 'spare', reason: 'it is offline' };
  if (present.length < (standbys ?? DEFAULT_STANDBYS)) {
    const [candidate] = candidatesFor('standby', members, present);
    if (candidate === undefined) return undefined;
    return { id: candidate.id, role: 'standby', reason: 'there are too few standbys' };
  }
  if (standbys === undefined || present.length === standbys) return undefined;
  const [surplus] = present.toReversed().toSorted((a, b) => Number(b.weight - a.weight));
  return { id: surplus!.id, role: 'spare', reason: 'there are too many standbys' };
}

/** Returns a change that removes a lost spare. A lost voter or standby must first be demoted to a spare. */
function removeLostMember(members: readonly RoleMember[]): RoleChange | undefined {
  const lost = members.find(({ role, shouldRemove }) => role === 'spare' && shouldRemove === true);
  return lost && { id: lost.id, role: undefined, reason: 'it has been offline for too long' };
}

function roundDownToOdd(count: number): number {
  return count % 2 === 1 ? count : count - 1;
}

function membersWithRole(members: readonly RoleMember[], role: ServerRole): readonly RoleMember[] {
  return members.filter(member => member.role === role);
}

/**
 * Returns the candidates for a role, best first: standbys before spares, because they have the data, then members of
 * failure domains where no member has the role, then members with lower weights.
 */
function candidatesFor(
  role: 'voter' | 'standby',
  members: readonly RoleMember[],
  holders: readonly RoleMember[],
): readonly RoleMember[] {
  const rank = (member: RoleMember): number =>
    (member.role === 'standby' ? 0 : 2) +
    (holders.some(({ failureDomain }) => failureDomain === member.failureDomain) ? 1 : 0);
  return members
    .filter(member => member.isUp && (member.role === 'spare' || (role === 'voter' && member.role === 'standby')))
    .toSorted((a, b) => rank(a) - rank(b) || Number(a.weight - b.weight));
}
