/** Derives a cluster's status from the responses of its servers. */

import type { ClientHost } from '../client/internal.ts';
import type { ServerRole } from '../client/index.ts';
import type { ApplicationStatus } from '../lease/index.ts';
import type { Finding } from '../lib/finding.ts';
import type { ArchiveReport, EncryptionReport, Following, Lag, NodeReport, StorageMetrics } from './report.ts';
import type { RoleOptions } from './role-keeper.ts';
import { nextRoleChange } from './roles.ts';
import { survey, type Answer } from './survey.ts';

export interface ClusterStatus {
  /** Whether `problems` is empty. */
  readonly isHealthy: boolean;
  /** One sentence for each problem. */
  readonly problems: readonly string[];
  /**
   * The problems that a rolling restart must wait for. Archive and permission problems are omitted, because they do not
   * make a restart less safe.
   */
  readonly restartBlockers: readonly string[];
  /** One sentence for each finding that endangers no data. Warnings do not make the cluster unhealthy. */
  readonly warnings: readonly string[];
  /** Whether there is a leader that a majority of the voters follows. */
  readonly canWrite: boolean;
  /** How many more nodes may fail before writes stop. */
  readonly mayFail: number;
  /** `canWrite` and `mayFail` as a sentence. */
  readonly writes: string;
  /** The cluster id. Undefined if the cluster has none yet, or if only C nodes respond. */
  readonly cluster: string | undefined;
  readonly term: number | undefined;
  /** `forMs` is how long the leader has held leadership, as reported by the leader or else by its followers. */
  readonly leader: { readonly address: string; readonly forMs: number | undefined } | undefined;
  /** The leader's role management settings. Undefined if it does not manage roles or does not report them. */
  readonly roles: RoleOptions | undefined;
  /** The archive status from the leader, or else from the best-informed member. Undefined if there is no archive. */
  readonly archive: ArchiveReport | undefined;
  /** Whether permissions are enforced and effective. */
  readonly rights: RightsStatus;
  /** The applications that `dqlite-node run` supervises. Undefined if there are none, or if there is no leader. */
  readonly applications?: readonly ApplicationStatus[] | undefined;
  readonly members: readonly MemberStatus[];
  /** Servers that were queried but are not members. */
  readonly others: readonly ServerStatus[];
}

export interface RightsStatus {
  /** Whether permissions are enforced. If not, every client has full access. */
  readonly isOn: boolean;
  /**
   * Reasons why permissions would not protect the databases, one sentence each. Unreachable members are not checked.
   */
  readonly obstacles: readonly string[];
}

export interface MemberStatus {
  readonly id: bigint;
  readonly address: string;
  readonly role: ServerRole;
  /**
   * `gone` if the member's address refuses connections or belongs to another node. Otherwise the state that the leader
   * reports (see `Following`). Without such a report, it is `reachable` if the member responded and `gone` if not.
   */
  readonly state: 'leader' | 'reachable' | Following['state'];
  readonly lag: Lag | undefined;
  /** The time since the leader last heard from the member. */
  readonly silentMs: number | undefined;
  /** The member's response, or the reason it did not respond. */
  readonly answer: string;
  readonly hasAnswered: boolean;
  /** Whether the member recognizes the current leader. Spares may not know of any leader. */
  readonly isFollowing: boolean;
  /** The version of dqlite-node; undefined for C dqlite. */
  readonly version: string | undefined;
  readonly encryption: EncryptionReport | undefined;
  /** Undefined for C dqlite and versions before 0.5.0. */
  readonly storage?: StorageMetrics | undefined;
}

export interface ServerStatus {
  readonly address: string;
  /** Why the server is not a member. */
  readonly reason: string;
}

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
  const writes = writesOf(
    leading !== undefined,
    up,
    voters.length,
    voters.some(({ state }) => state === 'behind'),
  );
  const rights = rightsOf(members, answers);
  const archive = archiveOf(answers, leading);
  const ofMembers =
    leading === undefined
      ? withoutLeader(answers, members, writes.words)
      : [...members.flatMap(problemOf), ...dueChange(members, leading)];
  const ofOthers = others.map(
    ({ address, reason }) => `${address}${source === undefined ? '' : ' is not a member'}: ${reason}`,
  );
  const damage = members.flatMap(({ id, address }) => {
    const { pageDamage } = answers.find(({ report }) => report?.id === id)?.report ?? {};
    return pageDamage === undefined ? [] : [`${address} has a damaged page file: ${pageDamage}`];
  });
  const found = (...severities: Finding['severity'][]): string[] =>
    members.flatMap(({ id, address }) => {
      const { findings = [] } = answers.find(({ report }) => report?.id === id)?.report ?? {};
      return findings
        .filter(({ severity }) => severities.includes(severity))
        .map(({ message }) => `${address}: ${message}`);
    });
  const applications = leading?.report?.applications;
  const problems = [
    ...ofMembers,
    ...damage,
    ...found('unsafe-restart', 'problem'),
    ...(rights.isOn
      ? rights.obstacles.map(obstacle => `client permissions do not protect the databases: ${obstacle}`)
      : []),
    ...archiveProblems(archive),
    ...unarchived(members, answers),
    ...(applications ?? []).flatMap(applicationProblems),
    ...ofOthers,
  ];
  return {
    isHealthy: problems.length === 0,
    problems,
    restartBlockers: [...ofMembers, ...damage, ...found('unsafe-restart'), ...ofOthers],
    warnings: found('warning'),
    canWrite: writes.canWrite,
    mayFail: writes.mayFail,
    writes: writes.words,
    cluster: informed.find(({ report }) => report?.cluster !== undefined)?.report?.cluster,
    term: informed.find(({ report }) => report !== undefined)?.report?.metrics.term,
    leader: leading && { address: leading.leader!, forMs: ledForMs(leading, answers) },
    roles: leading?.report?.roles,
    rights,
    archive,
    ...(applications && { applications }),
    members,
    others,
  };
}

function applicationProblems({ name, obstacle, machines }: ApplicationStatus): string[] {
  if (obstacle !== undefined) return [`the application "${name}" cannot be started: ${obstacle}`];
  const concerns = machines.flatMap(({ address, concerns: all = [] }) =>
    all.flatMap(({ severity, message }) =>
      severity === 'warning' ? [] : `the application "${name}" on ${address}: ${message}`,
    ),
  );
  if (concerns.length > 0 || machines.some(({ state }) => state === 'running')) return concerns;
  const failures = machines.flatMap(({ address, failure }) =>
    failure === undefined ? [] : `; on ${address} it ${failure}`,
  );
  return [`the application "${name}" is not running${failures.join('')}`];
}

/** Followers verify the archive, so the verification result may come from a different member than the other fields. */
function archiveOf(answers: readonly Answer[], leading: Answer | undefined): ArchiveReport | undefined {
  const known = answers
    .flatMap(({ report }) => report?.archive ?? [])
    .toSorted((a, b) => (b.entry ?? 0) - (a.entry ?? 0));
  const writing = leading?.report?.archive ?? known.find(({ isDeputy }) => isDeputy === true) ?? known[0];
  const [proof] = known.flatMap(archive => archive.proof ?? []).toSorted((a, b) => (a.at < b.at ? 1 : -1));
  const { restoredFrom } = known.find(archive => archive.restoredFrom !== undefined) ?? {};
  // The archiving node asks the members only once in each maintenance cycle.
  const isBack = answers.some(
    ({ report }) => report && writing?.mergeWaitsFor === `${report.address} is not responding`,
  );
  return (
    writing && { ...writing, proof, ...(isBack && { mergeWaitsFor: undefined }), ...(restoredFrom && { restoredFrom }) }
  );
}

function archiveProblems(archive: ArchiveReport | undefined): string[] {
  const { problem, upkeepProblem, proof } = archive ?? {};
  return [
    ...(problem === undefined ? [] : [`the archive cannot be written: ${problem}`]),
    ...(upkeepProblem === undefined ? [] : [`archive maintenance is failing: ${upkeepProblem}`]),
    ...(proof?.defect === undefined ? [] : [`the databases cannot be restored: ${proof.defect}`]),
  ];
}

/** A spare does not receive the log, so it cannot archive it. */
function unarchived(members: readonly MemberStatus[], answers: readonly Answer[]): string[] {
  const archiving = members.filter(({ id }) => answers.some(({ report }) => report?.id === id && report.archive));
  const [spare] = archiving;
  const isUnknown = members.some(({ hasAnswered }) => !hasAnswered);
  if (spare === undefined || isUnknown || archiving.some(({ role }) => role !== 'spare')) return [];
  return [
    `nothing is being archived, because only spares have an archive configured: make ${spare.address} a standby or a voter`,
  ];
}

function rightsOf(members: readonly MemberStatus[], answers: readonly Answer[]): RightsStatus {
  const reports = members.map(({ id }) => answers.find(({ report }) => report?.id === id)?.report);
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

/** Returns the problems of a cluster without a leader: each member's response. */
function withoutLeader(answers: readonly Answer[], members: readonly MemberStatus[], writes: string): string[] {
  if (members.length === 0) {
    const isWaiting = answers.some(({ report }) => report?.waits !== undefined);
    const next = isWaiting
      ? ': run "dqlite-node bootstrap" to create one, or "dqlite-node restore" if its disks were lost'
      : '';
    return [`no responding server belongs to a cluster${next}`];
  }
  return [`no server leads; writes are ${writes}`, ...members.map(({ address, answer }) => `${address}: ${answer}`)];
}

function problemOf(member: MemberStatus): string[] {
  const { address, role, state, lag, answer, hasAnswered, isFollowing, version } = member;
  if (state === 'gone') return [`${address} is gone: ${hasAnswered ? 'the leader gets no response from it' : answer}`];
  if (state === 'behind') return [`${address} is behind${lag === undefined ? '' : ` by ${lag.entries} entries`}`];
  // The leader's report may predate a crash.
  if (!hasAnswered) return [`${address} is not responding: ${answer}`];
  // C dqlite names the leader only if it is a voter.
  const namesLeader = role === 'voter' || (role === 'standby' && version !== undefined);
  if (!isFollowing && namesLeader) return [`${address} is not following the leader: it ${answer}`];
  return [];
}

/** Returns the leader's next role change, if it manages roles. */
function dueChange(members: readonly MemberStatus[], { report, leader }: Answer): string[] {
  if (report?.roles === undefined) return [];
  const all = members.map(({ id, role, state }, position) => {
    // Reports do not include failure domains. Give each member a distinct one, so that domains trigger no change.
    return { id, role, isUp: state !== 'gone', isAway: false, failureDomain: BigInt(position), weight: 0n };
  });
  const change = nextRoleChange(all, members.find(({ address }) => address === leader)?.id, report.roles);
  const member = members.find(({ id }) => id === change?.id);
  if (change?.role === undefined || member === undefined) return [];
  return [`${member.address} is still a ${member.role} and will become a ${change.role}: ${change.reason}`];
}

/** Returns how long the leader has held leadership, according to its own report or those of its followers. */
function ledForMs({ report, leader }: Answer, answers: readonly Answer[]): number | undefined {
  if (report !== undefined) return report.leader?.forMs;
  const known = answers.flatMap(answer =>
    answer.report?.leader?.address === leader ? answer.report!.leader!.forMs : [],
  );
  return known.length === 0 ? undefined : Math.max(...known);
}
