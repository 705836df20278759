/** Decides whether a cluster is healthy, for `status`, the metrics, the alerts and the console (design rules, "Health"). */

import { formatBytes } from '../../base/lib/bytes-text.ts';
import { MIN_FREE_BYTES } from '../../base/lib/disk-limits.ts';
import type { Finding } from '../../base/lib/finding.ts';
import type { ApplicationStatus } from '../../protocol/lease/index.ts';
import { REPLACE_AFTER_MS, type ArchiveReport, type NodeReport } from '../../protocol/report.ts';
import { nextRoleChange } from './roles.ts';
import type { ClusterFinding, ClusterStatus, MemberStatus, ServerStatus } from './status-report.ts';
import { reportOf, type SurveyReply } from './survey.ts';
import { countVoters } from './write-availability.ts';

/** The other voters may need this long to notice that a member has started. */
const REDIAL_MS = 5000;
/** A member accepts a snapshot only if this multiple of its size is free. */
const SNAPSHOT_SPACE_RATIO = 1.05;

/** The restrictions that a C dqlite leader does not enforce. */
const LEADER_RESTRICTIONS = [
  { kind: 'freeze-not-enforced', flag: 'hasFrozen', failure: 'accepts writes to frozen databases' },
  { kind: 'quota-not-enforced', flag: 'hasQuotas', failure: 'ignores quotas' },
] as const;

interface HealthInputs extends Pick<
  ClusterStatus,
  'members' | 'writes' | 'rights' | 'archive' | 'witness' | 'applications'
> {
  readonly others: readonly ServerStatus[];
  readonly replies: readonly SurveyReply[];
  /** The leader's reply, if there is a leader. */
  readonly leaderReply: SurveyReply | undefined;
  /** Whether any responding server belongs to a cluster. */
  readonly hasAnyMember: boolean;
  /** Whether to add the warnings that matter only before a restart. */
  readonly isRestartCheck: boolean;
}

type Health = Pick<ClusterStatus, 'isHealthy' | 'problems' | 'restartBlockers' | 'warnings' | 'findings'>;

interface HealthIssue extends ClusterFinding {
  /** The sentence in `problems`, if it differs from `message`. It is fixed, because scripts match it in the JSON. */
  readonly problem?: string | undefined;
}

const issuesOf = (kind: string, severity: Finding['severity'], messages: readonly string[]): HealthIssue[] =>
  messages.map(message => ({ kind, severity, message }));

function restartBlocker(kind: string, address: string, message: string, problem?: string): HealthIssue {
  return { kind, severity: 'unsafe-restart', message, address, problem };
}

/** A grant is allowed in any cluster, so its obstacles are only warnings until permissions are on. */
function permissionIssues({ rights }: HealthInputs): HealthIssue[] {
  if (!rights.isOn && rights.hasLimitedClients !== true) return [];
  const messages = [...new Set(rights.obstacles)].map(
    obstacle => `client permissions do not protect the databases: ${obstacle}`,
  );
  return issuesOf('permissions-ineffective', rights.isOn ? 'problem' : 'warning', messages);
}

export function assessHealth(inputs: HealthInputs): Health {
  const { replies, leaderReply, members, others, hasAnyMember, archive, applications = [] } = inputs;
  const issues = [
    ...(leaderReply === undefined
      ? noLeaderIssues(inputs)
      : [
          ...members.flatMap(member => replicationIssues(member, replies)),
          ...issuesOf('role-change-pending', 'unsafe-restart', pendingRoleChange(members, leaderReply)),
        ]),
    ...witnessIssues(inputs),
    ...issuesOf('restart-stops-writes', 'warning', inputs.isRestartCheck ? fixedPairWarnings(inputs) : []),
    ...members.flatMap(member => memberIssues(member, inputs)),
    ...permissionIssues(inputs),
    ...cLeaderIssues(inputs),
    ...archiveIssues(archive),
    ...members.flatMap(member => successorIssues(member, inputs)),
    ...members.flatMap(member => timingIssues(member, inputs)),
    ...members.flatMap(member => snapshotSpaceIssues(member, inputs)),
    ...issuesOf('archive-no-writer', 'problem', missingArchiverProblems(inputs)),
    ...issuesOf('archive-not-shared', 'warning', archiveMismatchWarnings(replies)),
    ...issuesOf('application-not-running', 'problem', unreportedApplicationProblems(inputs)),
    ...applications.flatMap(applicationIssues),
    ...issuesOf('application-mismatch', 'problem', applications.flatMap(fileMismatchProblems)),
    ...issuesOf('application-mismatch', 'problem', applications.flatMap(databaseMismatchProblems)),
    ...issuesOf('application-mismatch', 'problem', applications.flatMap(unverifiedStandbyProblems)),
    ...issuesOf('application-mismatch', 'warning', applications.flatMap(versionMismatchWarnings)),
    ...others.map(({ address, reason }) => {
      const subject = hasAnyMember ? `${address} is not a member` : address;
      return restartBlocker('not-a-member', address, `${subject}: ${reason}`);
    }),
  ];
  const sentences = (...severities: Finding['severity'][]): string[] =>
    issues.filter(({ severity }) => severities.includes(severity)).map(({ message, problem }) => problem ?? message);
  const problems = sentences('unsafe-restart', 'problem');
  return {
    isHealthy: problems.length === 0,
    problems,
    restartBlockers: sentences('unsafe-restart'),
    warnings: sentences('warning'),
    findings: issues.map(({ problem: _problem, ...finding }) => finding),
  };
}

/** Returns the problems that a member reports about itself, or a warning for C dqlite, which runs no self-checks. */
function memberIssues({ id, address, state, hasAnswered }: MemberStatus, inputs: HealthInputs): HealthIssue[] {
  const report = reportOf(inputs.replies, { id });
  const { pageDamage, findings } = report ?? {};
  const issues: HealthIssue[] = [];
  // Check the member's own report, because the leader's report may predate a restart in which the member lost its log.
  if (state === 'upToDate' && report?.metrics.lastIndex === 0)
    issues.push(restartBlocker('member-behind', address, `${address} is behind: its log is empty`));
  if (pageDamage !== undefined)
    issues.push(restartBlocker('page-file-damaged', address, `${address} has a damaged page file: ${pageDamage}`));
  for (const { kind, severity, message, peer } of findings ?? []) {
    if (peer === undefined || shouldBeReachable(peer, inputs))
      issues.push({ kind, severity, message: `${address}: ${message}`, address });
  }
  if (hasAnswered && report === undefined) {
    const message = `${address} runs C dqlite, which does not check that it could restart`;
    issues.push({ kind: 'member-unchecked', severity: 'warning', message, address });
  }
  return issues;
}

/** Whether a failure to reach this member points to the network, and not to the member's own downtime. */
function shouldBeReachable(address: string, { members, replies }: HealthInputs): boolean {
  const member = members.find(candidate => candidate.address === address);
  if (member?.role !== 'voter' || !member.hasAnswered || member.state === 'gone') return false;
  return (reportOf(replies, member)?.uptimeMs ?? Infinity) > REDIAL_MS;
}

/** Reports what works on the leader, but would not work if this member took over. */
function successorIssues(member: MemberStatus, { replies, leaderReply, archive }: HealthInputs): HealthIssue[] {
  const { address, role } = member;
  const report = reportOf(replies, member);
  if (report === undefined || role === 'spare') return [];
  const issues: HealthIssue[] = [];
  if (report.archive?.problem !== undefined && archive?.problem === undefined) {
    const message = `${address}: this node could not use the archive as leader: ${report.archive.problem}`;
    issues.push({ kind: 'archive-unusable', severity: 'problem', message, address });
  }
  const leaderLimits = leaderReply?.report?.limits;
  for (const [name, limit] of Object.entries(report.limits ?? {})) {
    if (leaderLimits === undefined || limit >= (leaderLimits[name] ?? Infinity)) continue;
    const message = `${address}: its ${name} of ${limit} is lower than the leader's, so statements may fail after a failover: use the same limits on all nodes`;
    issues.push({ kind: 'limit-lower', severity: 'warning', message, address });
  }
  return issues;
}

/** Returns the timing settings that a node reports, by description. */
function timingSettings({ timing, roles }: Partial<NodeReport> = {}): Record<string, string | undefined> {
  const seconds = (ms: number | undefined): string => (ms === undefined ? 'off' : `${Math.round(ms) / 1000} s`);
  return {
    'the election timeout (--latency-ms)': timing && seconds(timing.electionTimeoutMs),
    '--leases': timing && (timing.leases ? 'on' : 'off'),
    '--replace-after-seconds': roles && seconds(roles.replaceAfterMs ?? REPLACE_AFTER_MS),
    '--remove-after-seconds': roles && seconds(roles.removeAfterMs),
  };
}

function timingIssues({ id, address }: MemberStatus, { replies, leaderReply }: HealthInputs): HealthIssue[] {
  const leaderSettings = timingSettings(leaderReply?.report);
  return Object.entries(timingSettings(reportOf(replies, { id }))).flatMap(([name, value]): HealthIssue[] => {
    const expected = leaderSettings[name];
    if (value === undefined || expected === undefined || value === expected) return [];
    const message = `${address}: ${name} is ${value} here, but ${expected} on the leader: use the same timing options on all nodes`;
    return [{ kind: 'timing-differs', severity: 'warning', message, address }];
  });
}

/** Reports a member that could not catch up after falling behind. It must keep its old data until a snapshot is complete. */
function snapshotSpaceIssues(member: MemberStatus, inputs: HealthInputs): HealthIssue[] {
  const { address } = member;
  const sender = inputs.leaderReply?.report?.metrics;
  const receiver = reportOf(inputs.replies, member)?.metrics;
  if (inputs.members.length < 2 || sender === undefined || receiver === undefined) return [];
  // Forks share pages, so a snapshot can be much smaller than the databases.
  const neededBytes = Math.ceil(SNAPSHOT_SPACE_RATIO * Math.min(sender.databaseBytes, sender.diskBytes || Infinity));
  const freeBytes = receiver.diskFreeBytes + Math.max(0, receiver.pageFileBytes - receiver.databaseBytes);
  if (isOutOfSpace(member, inputs, freeBytes < neededBytes)) {
    const wantedBytes = neededBytes + MIN_FREE_BYTES;
    const disk = receiver.diskFreeBytes + receiver.diskBytes >= wantedBytes ? '' : ' of a larger disk';
    const message =
      `${address}: it cannot catch up, because it needs ${formatBytes(wantedBytes)} free for a snapshot, beside its obsolete data: ` +
      `add that much space, or replace the member by restarting it with --join on an empty directory${disk}`;
    return [{ kind: 'member-out-of-space', severity: 'problem', message, address }];
  }
  // A node that cannot measure its free space reports 0.
  if (!sender.diskBytes || !receiver.diskFreeBytes || freeBytes >= neededBytes) return [];
  const message =
    `${address}: it has ${formatBytes(freeBytes)} free, and a snapshot needs about ${formatBytes(neededBytes)}, ` +
    'so it may not catch up after downtime: free some space, or enlarge the disk';
  return [{ kind: 'snapshot-space-low', severity: 'warning', message, address }];
}

/** Whether a member is stuck for lack of space. Replacing it deletes its data, so a majority of other voters must be up to date. */
function isOutOfSpace(member: MemberStatus, { members, replies }: HealthInputs, isSnapshotTooLarge: boolean): boolean {
  const has = (wanted: string): boolean =>
    reportOf(replies, member)?.findings?.some(({ kind, severity }) => kind === wanted && severity !== 'warning') ===
    true;
  const isLagging = member.state === 'gone' || member.state === 'behind';
  const isStuck = (isLagging && has('disk-full')) || (isSnapshotTooLarge && has('snapshot-not-stored'));
  const others = members.map(other =>
    other === member || !other.hasAnswered ? { ...other, state: 'gone' as const } : other,
  );
  return isStuck && countVoters(others).surplus >= 0;
}

/** Reports restrictions that the followers store, but that a C dqlite leader neither enforces nor reports. */
function cLeaderIssues({ members, replies, leaderReply }: HealthInputs): HealthIssue[] {
  if (leaderReply === undefined || leaderReply.report !== undefined) return [];
  const address = leaderReply.leader!;
  // A spare does not receive the log, so its copy can be out of date.
  const reports = members.filter(({ role }) => role !== 'spare').map(member => reportOf(replies, member));
  return LEADER_RESTRICTIONS.flatMap(({ kind, flag, failure }): HealthIssue[] => {
    const isSet = reports.some(report => report?.rights?.[flag] === true);
    if (!isSet) return [];
    const message = `the leader ${address} ${failure}, because it runs C dqlite: upgrade or remove it`;
    return [{ kind, severity: 'problem', message, address }];
  });
}

/** Returns the problems of a cluster without a leader, including each member's response. */
function noLeaderIssues({ replies, members, writes }: HealthInputs): HealthIssue[] {
  if (members.length === 0) return issuesOf('no-cluster', 'unsafe-restart', [noClusterProblem(replies)]);
  const hasQuorum = countVoters(members).surplus >= 0;
  const isNamed = ({ address }: SurveyReply): boolean => replies.some(({ leader }) => leader === address);
  const silent = replies.find(reply => reply.error !== undefined && reply.isRefused !== true && isNamed(reply));
  const message =
    silent !== undefined && hasQuorum
      ? `the leader that the members name, ${silent.address}, does not respond; writes may be stopped`
      : `there is no leader; writes are ${hasQuorum ? 'stopped' : writes}`;
  return [
    { kind: 'no-leader', severity: 'unsafe-restart', message },
    ...members.map(member => answerIssue('member-response', `${member.address}:`, member, replies)),
  ];
}

function noClusterProblem(replies: readonly SurveyReply[]): string {
  const problem = 'no responding server belongs to a cluster';
  if (replies.some(({ report }) => report?.supervises !== undefined))
    return `${problem}: start "dqlite-node run" on all machines in --join`;
  if (replies.some(({ report }) => report?.waits !== undefined))
    return `${problem}: run "dqlite-node bootstrap" to create one, or "dqlite-node restore" if its disks were lost`;
  return problem;
}

/** Returns a problem that ends with the response of a member other than the leader. */
function answerIssue(kind: string, start: string, member: MemberStatus, replies: readonly SurveyReply[]): HealthIssue {
  const { address, answer, hasAnswered } = member;
  const claim = replies.find(({ isLeader, leader }) => isLeader === true && leader === address);
  const term = claim?.report === undefined ? '' : ` in term ${claim.report.metrics.term}`;
  const text = hasAnswered && claim !== undefined ? `claims to be the leader${term}` : answer;
  return restartBlocker(kind, address, `${start} ${text}`);
}

function replicationIssues(member: MemberStatus, replies: readonly SurveyReply[]): HealthIssue[] {
  const { address, role, state, lag, answer, hasAnswered, isFollowing, version } = member;
  if (state === 'gone') {
    const reason = hasAnswered ? 'the leader gets no response from it' : answer;
    // A follower does not respond to entries that it cannot store.
    const isFull = reportOf(replies, member)?.findings?.some(({ kind }) => kind === 'disk-full') === true;
    const message = isFull
      ? `${address} is running, but its disk is full and ${reason}`
      : `${address} is down: ${reason}`;
    return [restartBlocker('member-down', address, message, `${address} is gone: ${reason}`)];
  }
  if (state === 'behind') {
    const distance = lag === undefined ? '' : ` by ${lag.entries} entries`;
    return [restartBlocker('member-behind', address, `${address} is behind${distance}`)];
  }
  // The leader may still report a member as up to date after it has crashed.
  if (!hasAnswered) return [answerIssue('member-not-responding', `${address} is not responding:`, member, replies)];
  // A C dqlite node reports the leader's address only if the node is a voter.
  const namesLeader = role === 'voter' || (role === 'standby' && version !== undefined);
  if (isFollowing || !namesLeader) return [];
  return [answerIssue('member-not-following', `${address} is not following the leader: it`, member, replies)];
}

/** Describes the leader's next role change as a problem. Returns nothing if none is due or it does not manage roles. */
function pendingRoleChange(members: readonly MemberStatus[], { report, leader }: SurveyReply): string[] {
  if (report?.roles === undefined) return [];
  const all = members.map(({ id, role, state }, position) => {
    // Reports do not include failure domains. Give each member a distinct one, so that domains trigger no change.
    return { id, role, isUp: state !== 'gone', isOffline: false, failureDomain: BigInt(position), weight: 0n };
  });
  const change = nextRoleChange(all, members.find(({ address }) => address === leader)?.id, report.roles);
  const member = members.find(({ id }) => id === change?.id);
  if (change?.role === undefined || member === undefined) return [];
  return [`${member.address} is still a ${member.role} and will become a ${change.role}: ${change.reason}`];
}

/** Reports a witness cluster that has only one copy left or cannot fail over. Stopping a node could then stop writes. */
function witnessIssues({ witness }: HealthInputs): HealthIssue[] {
  if (witness?.state === 'noFailover')
    return issuesOf('no-failover', 'unsafe-restart', [`no failover: ${witness.reason!}`]);
  return witness?.state === 'oneCopy' ? issuesOf('one-copy', 'unsafe-restart', [`one copy: ${witness.reason!}`]) : [];
}

/** Reports two voters without a witness of which neither can give up its vote when it stops. */
function fixedPairWarnings({ members, replies, witness }: HealthInputs): string[] {
  const voters = members.filter(({ role }) => role === 'voter');
  const fixed = voters.find(voter => voter.hasAnswered && reportOf(replies, voter)?.roles === undefined);
  if (voters.length !== 2 || witness !== undefined || fixed === undefined) return [];
  const reason = reportOf(replies, fixed) === undefined ? 'runs C dqlite' : 'does not manage roles';
  return [
    `writes stop while either of the two voters restarts, because ${fixed.address} ${reason}: add a third voter, or first make the node a standby with "dqlite-node cluster assign"`,
  ];
}

function archiveIssues(archive: ArchiveReport | undefined): HealthIssue[] {
  const failure = (kind: string, summary: string, reason: string | undefined): HealthIssue[] =>
    reason === undefined ? [] : issuesOf(kind, 'problem', [`${summary}: ${reason}`]);
  return [
    ...failure('archive-not-written', 'the archive cannot be written', archive?.problem),
    ...failure('archive-maintenance-failing', 'archive maintenance is failing', archive?.upkeepProblem),
    ...failure('archive-verification-failed', 'the databases cannot be restored', archive?.proof?.defect),
  ];
}

/** Reports an archive that no node writes. Only the writing node checks the archive, so no other check would notice. */
function missingArchiverProblems({ members, replies, leaderReply }: HealthInputs): string[] {
  const archiving = members.filter(member => reportOf(replies, member)?.archive !== undefined);
  const [first] = archiving;
  if (first === undefined || members.some(({ hasAnswered }) => !hasAnswered)) return [];
  // A spare does not receive the log.
  if (archiving.every(({ role }) => role === 'spare')) {
    return [
      `nothing is being archived, because only spares have an archive configured: make ${first.address} a standby or a voter`,
    ];
  }
  const reports = archiving.map(member => reportOf(replies, member)!);
  const hasWriter =
    leaderReply?.report?.archive !== undefined || reports.some(({ archive }) => archive!.isDeputy === true);
  if (leaderReply === undefined || hasWriter || reports.some(({ findings }) => findings === undefined)) return [];
  return [
    `no node is writing the archive: ${leaderReply.leader} leads without one, and no other member has taken over yet`,
  ];
}

function fileMismatchProblems({ name, machines }: ApplicationStatus): string[] {
  const groups = [...new Set(machines.map(({ files }) => files))].map((files, i) => {
    const addresses = machines.flatMap(machine => (machine.files === files ? machine.address : []));
    return `${files === undefined ? 'none' : `variant ${i + 1}`} on ${addresses.join(', ')}`;
  });
  if (groups.length < 2) return [];
  return [
    `the machines of the application "${name}" have different --replicate-files or exceptions in --local, so a failover can lose files: ${groups.join('; ')}. Restart them with the same flags`,
  ];
}

function databaseMismatchProblems({ name, machines }: ApplicationStatus): string[] {
  const groups = [...new Set(machines.flatMap(({ setup }) => setup?.databases ?? []))].map(databases =>
    machines.flatMap(({ address, setup }) => (setup?.databases === databases ? address : [])).join(', '),
  );
  if (groups.length < 2) return [];
  return [
    `the machines of the application "${name}" have different --replicate or exceptions in --local, so a failover can lose data: ${groups.join(' versus ')}`,
  ];
}

/** Reports standbys whose command or paths match no machine that has run the application. They may open unreplicated files. */
function unverifiedStandbyProblems({ name, machines }: ApplicationStatus): string[] {
  const active = machines.find(({ state }) => state === 'running');
  const known = machines.flatMap(({ state, setup }) => (state === 'running' || setup?.isVerified ? (setup ?? []) : []));
  return machines.flatMap(({ address, setup }) => {
    if (setup === undefined || setup.isVerified || setup.databases !== active?.setup?.databases) return [];
    const commands = known.flatMap(({ paths, command }) =>
      setup.paths.flatMap((digest, i) => (digest === paths[i] ? [command[i] === setup.command[i]] : [])),
    );
    if (commands.includes(true)) return [];
    const what = commands.length === 0 ? 'another directory or other replicated paths' : 'another command';
    return `the application "${name}" has ${what} on ${address} than on ${active.address}, so a failover may bypass replication. If that is intended, verify it once: declare any local databases with --local, and run "dqlite-node move ${address}"`;
  });
}

/** Reports supervised applications that the leader does not know, because their supervisors have not reported to it. */
function unreportedApplicationProblems({ members, replies, leaderReply, applications = [] }: HealthInputs): string[] {
  const reports = replies.flatMap(({ report }) => (members.some(({ id }) => id === report?.id) ? report! : []));
  const expected = new Set(leaderReply === undefined ? [] : reports.flatMap(({ supervises }) => supervises ?? []));
  return [...expected]
    .filter(name => !applications.some(application => application.name === name))
    .map(name => `the application "${name}" is not running, or its supervisors have not reported to the leader yet`);
}

function versionMismatchWarnings({ name, machines }: ApplicationStatus): string[] {
  const known = machines.filter(({ version }) => version !== undefined);
  if (new Set(known.map(({ version }) => version)).size < 2) return [];
  const list = known.map(({ address, version }) => `${version!} on ${address}`).join(', ');
  return [
    `the machines have different versions of the application "${name}", so a failover can start old code on a new schema: ${list}`,
  ];
}

/** Reports members with different archive locations. This is only a warning, because two paths can name one shared directory. */
function archiveMismatchWarnings(replies: readonly SurveyReply[]): string[] {
  const archiving = replies.flatMap(({ address, report }) => (report?.archive ? [{ address, ...report.archive }] : []));
  if (new Set(archiving.map(({ place }) => place)).size < 2) return [];
  const list = archiving.map(({ address, place }) => `${place} on ${address}`).join(', ');
  return [`only the leader's archive location is up to date, so give all members the same --archive: ${list}`];
}

function applicationIssues({ name, obstacle, machines }: ApplicationStatus): HealthIssue[] {
  if (obstacle !== undefined)
    return issuesOf('application-cannot-start', 'problem', [
      `the application "${name}" cannot be started: ${obstacle}`,
    ]);
  const concerns = machines.flatMap(({ address, concerns: all = [] }) =>
    all.map(({ severity, message }): HealthIssue => ({
      kind: 'application-concern',
      severity: severity === 'warning' ? severity : 'problem',
      message: `the application "${name}" on ${address}: ${message}`,
      address,
    })),
  );
  const isExplained = concerns.some(({ severity }) => severity !== 'warning');
  if (isExplained || machines.some(({ state }) => state === 'running')) return concerns;
  const failures = machines.flatMap(({ address, failure }) =>
    failure === undefined ? [] : `; on ${address} it ${failure}`,
  );
  return [
    ...concerns,
    ...issuesOf('application-not-running', 'problem', [`the application "${name}" is not running${failures.join('')}`]),
  ];
}
