/** Derives a cluster's status from the responses of its servers. */

import type { ArchiveReport, NodeReport, StorageMetrics } from '../../protocol/report.ts';
import type { ClientHost } from '../host.ts';
import { assessHealth } from './health.ts';
import type { ClusterStatus, MemberStatus, PermissionsStatus, ServerStatus, WitnessStatus } from './status-report.ts';
import { surveyCluster, reportOf, type SurveyReply } from './survey.ts';
import { writeAvailability } from './write-availability.ts';

/** Queries the servers of a cluster. `localReport` is the caller's report, if it is a node. Does not reject if servers are down. */
export async function clusterStatus(
  host: ClientHost,
  servers: readonly string[],
  localReport?: NodeReport,
): Promise<ClusterStatus> {
  return deriveStatus(await surveyCluster(host, servers, localReport));
}

/** Derives the cluster's status from the replies of a survey. */
export function deriveStatus(
  replies: readonly SurveyReply[],
  { isRestartCheck = false }: { readonly isRestartCheck?: boolean } = {},
): ClusterStatus {
  const ranked = replies.toSorted(compareBestInformedFirst);
  const source = ranked.find(({ members = [] }) => members.length > 0);
  const leaderReply = source?.isLeader === true ? source : undefined;
  const members = (source?.members ?? []).map(member => memberStatus(member, replies, leaderReply));
  const others = replies.flatMap(reply => nonMemberStatus(reply, source));
  const witness = witnessStatusOf(members, replies, leaderReply);
  const availability = writeAvailability(members, leaderReply !== undefined, witness);
  const rights = permissionsStatus(members, replies);
  const archive = archiveStatus(replies, leaderReply);
  const applications = leaderReply?.report?.applications;
  const hasAnyMember = source !== undefined;
  return {
    ...assessHealth({
      replies,
      leaderReply,
      members,
      others,
      hasAnyMember,
      isRestartCheck,
      writes: availability.writes,
      rights,
      archive,
      witness,
      applications,
    }),
    ...availability,
    cluster: ranked.find(({ report }) => report?.cluster !== undefined)?.report?.cluster,
    term: ranked.find(({ report }) => report !== undefined)?.report?.metrics.term,
    leader: leaderReply && { address: leaderReply.leader!, forMs: leadershipDurationMs(leaderReply, replies) },
    roles: leaderReply?.report?.roles,
    rights,
    archive,
    ...(witness && { witness }),
    ...(applications && { applications }),
    members,
    others,
  };
}

/** Merges the members' archive reports: the latest verification from any member, and the other fields from the writer. */
function archiveStatus(
  replies: readonly SurveyReply[],
  leaderReply: SurveyReply | undefined,
): ArchiveReport | undefined {
  const known = replies
    .flatMap(({ report }) => report?.archive ?? [])
    .toSorted((a, b) => (b.entry ?? 0) - (a.entry ?? 0));
  const writing = leaderReply?.report?.archive ?? known.find(({ isDeputy }) => isDeputy === true) ?? known[0];
  // Pick the latest verification by log index, not by time, so that a wrong clock cannot hide another member's failure.
  const [proof] = known
    .flatMap(archive => archive.proof ?? [])
    .toSorted(
      (a, b) =>
        b.entry - a.entry || Number(b.defect !== undefined) - Number(a.defect !== undefined) || (a.at < b.at ? 1 : -1),
    );
  const { restoredFrom } = known.find(archive => archive.restoredFrom !== undefined) ?? {};
  return writing && { ...writing, proof, ...(restoredFrom && { restoredFrom }) };
}

/** Returns why a client's certificate has full access at this member, whatever its grants. */
export const openToMembersObstacle = ({ address, encryption }: MemberStatus): string | undefined =>
  encryption?.isOpenToMembers === true
    ? `${address} accepts any trusted certificate as a member's: set --tls-member-ca`
    : undefined;

function permissionsStatus(members: readonly MemberStatus[], replies: readonly SurveyReply[]): PermissionsStatus {
  const reports = members.map(member => reportOf(replies, member));
  const isEnforced = reports.some(report => report?.rights?.isOn === true);
  const hasLimitedClients = !isEnforced && reports.some(report => report?.rights?.hasLimitedClients === true);
  const obstacles = members.flatMap((member, position) => {
    const { address, hasAnswered, encryption } = member;
    if (!hasAnswered) return [];
    if (reports[position]?.rights === undefined) {
      return [`${address} does not enforce them, because it runs C dqlite`];
    }
    const { isOn, plainTextUntil } = encryption!;
    if (!isOn) return [`${address} does not use encryption, so it accepts any connection as a member`];
    const open = openToMembersObstacle(member);
    if (open !== undefined) return [open];
    return plainTextUntil === undefined ? [] : [`${address} accepts unencrypted connections until ${plainTextUntil}`];
  });
  return { isOn: isEnforced, ...(hasLimitedClients && { hasLimitedClients }), obstacles };
}

/** Sorts the best-informed servers first: leaders, then other members. Ties are broken by term, then by log length. */
function compareBestInformedFirst(a: SurveyReply, b: SurveyReply): number {
  const rank = ({ isLeader, report }: SurveyReply): readonly number[] => [
    isLeader === true ? 1 : 0,
    report?.waits === undefined ? 1 : 0,
    report?.metrics.term ?? 0,
    report?.metrics.lastIndex ?? 0,
  ];
  const [ranksOfA, ranksOfB] = [rank(a), rank(b)];
  const position = ranksOfA.findIndex((value, i) => value !== ranksOfB[i]);
  return position === -1 ? 0 : ranksOfB[position]! - ranksOfA[position]!;
}

function memberStatus(
  { id, address, role }: Pick<MemberStatus, 'id' | 'address' | 'role'>,
  replies: readonly SurveyReply[],
  leaderReply: SurveyReply | undefined,
): MemberStatus {
  const self = replies.find(({ report }) => report?.id === id && report.address === address);
  const dialed = replies.find(reply => reply.address === address);
  const isLeader = leaderReply?.leader === address;
  const reply = self ?? (isLeader ? leaderReply : dialed);
  const otherNode = reply?.report !== undefined && reply !== self ? reply.report : undefined;
  const hasAnswered = reply !== undefined && reply.error === undefined && otherNode === undefined;
  const following = leaderReply?.report?.members.find(member => member.id === id)?.following;
  const reached = hasAnswered ? 'reachable' : 'gone';
  // Trust this survey over the leader's report, because the leader takes a few seconds to notice a stopped member.
  const seen = reply?.isRefused === true || otherNode !== undefined ? 'gone' : following?.state;
  return {
    id,
    address,
    role,
    state: isLeader ? 'leader' : (seen ?? reached),
    lag: following?.lag,
    silentMs: following?.silentMs,
    answer: otherNode === undefined ? describeReply(reply) : `node ${otherNode.id} responds at this address`,
    hasAnswered,
    isFollowing: hasAnswered && leaderReply !== undefined && reply.leader === leaderReply.leader,
    version: self?.report?.version,
    encryption: self?.report?.encryption,
    storage: pickStorageMetrics(self?.report?.metrics),
  };
}

function pickStorageMetrics(metrics: StorageMetrics | undefined): StorageMetrics | undefined {
  if (metrics?.pageFileBytes === undefined) return undefined;
  const { cacheHits, cacheMisses, pageFileBytes, diskBytes, diskFreeBytes } = metrics;
  return { cacheHits, cacheMisses, pageFileBytes, diskBytes, diskFreeBytes };
}

function describeReply(reply: SurveyReply | undefined): string {
  if (reply === undefined) return 'it was not queried';
  if (reply.error !== undefined) return reply.error;
  const { report, leader, isLeader } = reply;
  const term = report === undefined ? '' : ` in term ${report.metrics.term}`;
  if (isLeader === true) return `leads${term}`;
  return leader === undefined ? `reports no leader${term}` : `follows ${leader}${term}`;
}

/** Returns why the server is not a member, or nothing if it is. A member may also respond at a second address. */
function nonMemberStatus(reply: SurveyReply, source: SurveyReply | undefined): ServerStatus[] {
  const { address, isDiscovered = false, error, report, members = [] } = reply;
  const known = source?.members ?? [];
  const other = (reason: string): ServerStatus[] => [{ address, reason }];
  if (report !== undefined) {
    if (known.some(member => member.id === report.id && member.address === report.address)) return [];
    if (report.waits !== undefined) return other(report.waits);
    if (isDiscovered) return [];
    if (report.cluster === source?.report?.cluster) return other('it was removed from the cluster');
    if (report.cluster !== undefined) return other(`it belongs to cluster ${report.cluster}`);
    return other('it belongs to a cluster that has no ID');
  }
  if (isDiscovered || known.some(member => member.address === address)) return [];
  if (error !== undefined) return other(error);
  return members.length > 0 ? [] : other('it does not belong to a cluster');
}

/** Returns how long the leader has held leadership, according to its own report or those of its followers. */
function leadershipDurationMs({ report, leader }: SurveyReply, replies: readonly SurveyReply[]): number | undefined {
  if (report !== undefined) return report.leader?.forMs;
  const known = replies.flatMap(reply => (reply.report?.leader?.address === leader ? reply.report!.leader!.forMs : []));
  return known.length === 0 ? undefined : Math.max(...known);
}

/** Derives whether the cluster would survive the loss of a machine. Returns undefined if it has no witness. */
function witnessStatusOf(
  members: readonly MemberStatus[],
  replies: readonly SurveyReply[],
  leaderReply: SurveyReply | undefined,
): WitnessStatus | undefined {
  const known = members.flatMap(member => reportOf(replies, member)?.witness ?? []);
  // Prefer the leader's witness setting, because the followers' copies can be out of date.
  const witness = leaderReply?.report === undefined ? known[0] : leaderReply.report.witness;
  if (witness === undefined) return undefined;
  const { location } = witness;
  const voters = members.filter(({ role }) => role === 'voter');
  if (voters.length > 2) return { location, state: 'majority' };
  if (leaderReply === undefined) return { location, state: 'waiting' };
  if (voters.length < 2) {
    return { location, state: 'oneCopy', reason: oneCopyReason(voters[0]!, members, witness.problem) };
  }
  // Ask each voter's own report whether it can take over, because the leader does not know.
  const reasons = voters.flatMap(voter => {
    const { address, hasAnswered, state } = voter;
    const reported = reportOf(replies, voter)?.witness;
    if (!hasAnswered || state === 'gone') return `${address} is not responding`;
    if (reported?.location !== location) return `${address} does not use this witness`;
    return reported.protection === 'protected'
      ? []
      : `${address}: ${reported.problem ?? 'it is not ready to take over yet'}`;
  });
  return reasons.length === 0
    ? { location, state: 'protected' }
    : { location, state: 'noFailover', reason: reasons.join('; ') };
}

function oneCopyReason(voter: MemberStatus, members: readonly MemberStatus[], problem: string | undefined): string {
  const others = members.filter(member => member !== voter);
  const returned = others.find(({ state, hasAnswered }) => hasAnswered && state !== 'gone');
  const only = `new commits are stored only on ${voter.address}`;
  if (returned !== undefined)
    return `${only}, until ${returned.address} is a voter${problem === undefined ? '' : `: ${problem}`}`;
  return `${only}, until ${others[0] === undefined ? 'a second node joins' : `${others[0].address} is back`}`;
}
