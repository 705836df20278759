/** Derives a cluster's status from the responses of its servers. */

import type { ArchiveReport, NodeReport, StorageMetrics } from '../../protocol/report.ts';
import type { ClientHost } from '../host.ts';
import { healthOf } from './health.ts';
import type { ClusterStatus, MemberStatus, PermissionsStatus, ServerStatus, WitnessStatus } from './status-report.ts';
import { survey, reportOf, type Answer } from './survey.ts';

const PROTECTED_WRITES = { canWrite: true, mayFail: 1, words: 'one more node may fail' };

/**
 * Queries the servers of a cluster. `own` is the caller's report, if it is a node. Does not reject if servers are down.
 */
export async function clusterStatus(
  host: ClientHost,
  servers: readonly string[],
  own?: NodeReport,
): Promise<ClusterStatus> {
  return statusOf(await survey(host, servers, own));
}

/** Exported for its tests. */
export function statusOf(answers: readonly Answer[]): ClusterStatus {
  const informed = answers.toSorted(byKnowledge);
  const source = informed.find(({ members = [] }) => members.length > 0);
  const leading = source?.isLeader === true ? source : undefined;
  const members = (source?.members ?? []).map(member => memberStatus(member, answers, leading));
  const others = answers.flatMap(answer => otherStatus(answer, source));
  const voters = members.filter(({ role }) => role === 'voter');
  const up = voters.filter(({ state }) => state !== 'gone' && state !== 'behind').length;
  const witness = witnessStatusOf(members, answers, leading);
  const writes =
    witness?.state === 'protected' && up === 2
      ? PROTECTED_WRITES
      : writesOf(
          leading !== undefined,
          up,
          voters.length,
          voters.some(({ state }) => state === 'behind'),
        );
  const rights = rightsOf(members, answers);
  const archive = archiveOf(answers, leading);
  const applications = leading?.report?.applications;
  const isAnyMember = source !== undefined;
  return {
    ...healthOf({
      answers,
      leading,
      members,
      others,
      isAnyMember,
      writes: writes.words,
      rights,
      archive,
      witness,
      applications,
    }),
    canWrite: writes.canWrite,
    mayFail: writes.mayFail,
    writes: writes.words,
    cluster: informed.find(({ report }) => report?.cluster !== undefined)?.report?.cluster,
    term: informed.find(({ report }) => report !== undefined)?.report?.metrics.term,
    leader: leading && { address: leading.leader!, forMs: ledForMs(leading, answers) },
    roles: leading?.report?.roles,
    rights,
    archive,
    ...(witness && { witness }),
    ...(applications && { applications }),
    members,
    others,
  };
}

/** Followers verify the archive, so the verification result may come from a different member than the other fields. */
function archiveOf(answers: readonly Answer[], leading: Answer | undefined): ArchiveReport | undefined {
  const known = answers
    .flatMap(({ report }) => report?.archive ?? [])
    .toSorted((a, b) => (b.entry ?? 0) - (a.entry ?? 0));
  const writing = leading?.report?.archive ?? known.find(({ isDeputy }) => isDeputy === true) ?? known[0];
  // Order by log index, because a wrong clock must not hide another member's defect.
  const [proof] = known
    .flatMap(archive => archive.proof ?? [])
    .toSorted(
      (a, b) =>
        b.entry - a.entry || Number(b.defect !== undefined) - Number(a.defect !== undefined) || (a.at < b.at ? 1 : -1),
    );
  const { restoredFrom } = known.find(archive => archive.restoredFrom !== undefined) ?? {};
  // The archiving node asks the members only once in each maintenance cycle.
  const isBack = answers.some(
    ({ report }) => report && writing?.mergeWaitsFor === `${report.address} is not responding`,
  );
  return (
    writing && { ...writing, proof, ...(isBack && { mergeWaitsFor: undefined }), ...(restoredFrom && { restoredFrom }) }
  );
}

function rightsOf(members: readonly MemberStatus[], answers: readonly Answer[]): PermissionsStatus {
  const reports = members.map(member => reportOf(answers, member));
  const obstacles = members.flatMap(({ address, hasAnswered, encryption }, position) => {
    if (!hasAnswered) return [];
    if (reports[position]?.rights === undefined) {
      return [`${address} does not enforce them, because it runs C dqlite or an older version`];
    }
    const { isOn, isOpenToMembers, plainTextUntil } = encryption!;
    if (!isOn) return [`${address} does not use encryption, so it accepts any connection as a member`];
    if (isOpenToMembers === true)
      return [`${address} accepts any trusted certificate as a member's: set --tls-member-ca`];
    return plainTextUntil === undefined ? [] : [`${address} accepts unencrypted connections until ${plainTextUntil}`];
  });
  return { isOn: reports.some(report => report?.rights?.isOn === true), obstacles };
}

/** Sorts the best-informed servers first: leaders, then other members. Ties are broken by term, then by log length. */
function byKnowledge(a: Answer, b: Answer): number {
  const rank = ({ isLeader, report }: Answer): readonly number[] => [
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
  answers: readonly Answer[],
  leading: Answer | undefined,
): MemberStatus {
  const self = answers.find(({ report }) => report?.id === id && report.address === address);
  const dialled = answers.find(answer => answer.address === address);
  const isLeader = leading?.leader === address;
  const answer = self ?? (isLeader ? leading : dialled);
  const stranger = answer?.report !== undefined && answer !== self ? answer.report : undefined;
  const hasAnswered = answer !== undefined && answer.error === undefined && stranger === undefined;
  const following = leading?.report?.members.find(member => member.id === id)?.following;
  const reached = hasAnswered ? 'reachable' : 'gone';
  // The leader takes a few seconds to notice that a member has stopped.
  const seen = answer?.isRefused === true || stranger !== undefined ? 'gone' : following?.state;
  return {
    id,
    address,
    role,
    state: isLeader ? 'leader' : (seen ?? reached),
    lag: following?.lag,
    silentMs: following?.silentMs,
    answer: stranger === undefined ? answerText(answer) : `node ${stranger.id} responds at this address`,
    hasAnswered,
    isFollowing: hasAnswered && leading !== undefined && answer.leader === leading.leader,
    version: self?.report?.version,
    encryption: self?.report?.encryption,
    storage: storageOf(self?.report?.metrics),
  };
}

function storageOf(metrics: StorageMetrics | undefined): StorageMetrics | undefined {
  if (metrics?.pageFileBytes === undefined) return undefined;
  const { cacheHits, cacheMisses, pageFileBytes, diskBytes, diskFreeBytes } = metrics;
  return { cacheHits, cacheMisses, pageFileBytes, diskBytes, diskFreeBytes };
}

function answerText(answer: Answer | undefined): string {
  if (answer === undefined) return 'it was not queried';
  if (answer.error !== undefined) return answer.error;
  const { report, leader, isLeader } = answer;
  const term = report === undefined ? '' : ` in term ${report.metrics.term}`;
  if (isLeader === true) return `leads${term}`;
  return leader === undefined ? `reports no leader${term}` : `follows ${leader}${term}`;
}

/** Returns why the server is not a member, or nothing if it is. One server may have responded at two addresses. */
function otherStatus(answer: Answer, source: Answer | undefined): ServerStatus[] {
  const { address, isNamed = false, error, report, members = [] } = answer;
  const known = source?.members ?? [];
  const other = (reason: string): ServerStatus[] => [{ address, reason }];
  if (report !== undefined) {
    if (known.some(({ id, address: own }) => id === report.id && own === report.address)) return [];
    if (report.waits !== undefined) return other(report.waits);
    if (isNamed) return [];
    const isKin = report.cluster === source?.report?.cluster;
    return other(
      isKin ? 'it was removed from the cluster' : `it belongs to cluster ${report.cluster ?? 'without identity'}`,
    );
  }
  if (isNamed || known.some(member => member.address === address)) return [];
  if (error !== undefined) return other(error);
  return members.length > 0 ? [] : other('it does not belong to a cluster');
}

function writesOf(
  isLed: boolean,
  up: number,
  voters: number,
  isAnyBehind: boolean,
): { canWrite: boolean; mayFail: number; words: string } {
  const needed = Math.floor(voters / 2) + 1;
  const canWrite = isLed && up >= needed;
  const mayFail = canWrite ? up - needed : 0;
  const count = `${up} of ${voters} voters ${up === 1 ? 'is' : 'are'} ${isAnyBehind ? 'up to date' : 'up'}, and ${needed} ${needed === 1 ? 'is' : 'are'} needed`;
  if (!canWrite) return { canWrite, mayFail, words: up < needed ? `stopped: ${count}` : 'stopped: no server leads' };
  if (mayFail > 1) return { canWrite, mayFail, words: `${mayFail} more nodes may fail` };
  if (mayFail === 1) return { canWrite, mayFail, words: 'one more node may fail' };
  return { canWrite, mayFail, words: `no further node may fail: ${voters === 1 ? 'there is one voter' : count}` };
}

/** Returns how long the leader has held leadership, according to its own report or those of its followers. */
function ledForMs({ report, leader }: Answer, answers: readonly Answer[]): number | undefined {
  if (report !== undefined) return report.leader?.forMs;
  const known = answers.flatMap(answer =>
    answer.report?.leader?.address === leader ? answer.report!.leader!.forMs : [],
  );
  return known.length === 0 ? undefined : Math.max(...known);
}

/** Derives whether the cluster would survive the loss of a machine. Returns undefined if it has no witness. */
function witnessStatusOf(
  members: readonly MemberStatus[],
  answers: readonly Answer[],
  leading: Answer | undefined,
): WitnessStatus | undefined {
  const known = members.flatMap(member => reportOf(answers, member)?.witness ?? []);
  // Only a leader changes the setting, so the others can be out of date.
  const witness = leading?.report === undefined ? known[0] : leading.report.witness;
  if (witness === undefined) return undefined;
  const { location } = witness;
  const voters = members.filter(({ role }) => role === 'voter');
  if (voters.length > 2) return { location, state: 'majority' };
  if (leading === undefined) return { location, state: 'waiting' };
  if (voters.length < 2) {
    return { location, state: 'oneCopy', reason: oneCopyReason(voters[0]!, members, witness.problem) };
  }
  // Each voter must be able to take over, and only that voter knows whether it can.
  const reasons = voters.flatMap(voter => {
    const { address, hasAnswered, state } = voter;
    const own = reportOf(answers, voter)?.witness;
    if (!hasAnswered || state === 'gone') return `${address} is not responding`;
    if (own?.location !== location) return `${address} does not use this witness`;
    return own.protection === 'protected' ? [] : `${address}: ${own.problem ?? 'it is not ready to take over yet'}`;
  });
  return reasons.length === 0
    ? { location, state: 'protected' }
    : { location, state: 'noFailover', reason: reasons.join('; ') };
}

function oneCopyReason(voter: MemberStatus, members: readonly MemberStatus[], problem: string | undefined): string {
  const others = members.filter(member => member !== voter);
  const back = others.find(({ state, hasAnswered }) => hasAnswered && state !== 'gone');
  const only = `new commits are stored only on ${voter.address}`;
  if (back !== undefined)
    return `${only}, until ${back.address} is a voter${problem === undefined ? '' : `: ${problem}`}`;
  return `${only}, until ${others[0] === undefined ? 'a second node joins' : `${others[0].address} is back`}`;
}
