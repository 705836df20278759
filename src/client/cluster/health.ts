/** Decides whether a cluster is healthy, for `status`, the metrics, the alerts and the console (design rules, "Health"). */

import type { Finding } from '../../base/lib/finding.ts';
import type { ApplicationStatus } from '../../protocol/lease/index.ts';
import type { ArchiveReport } from '../../protocol/report.ts';
import { nextRoleChange } from './roles.ts';
import type { ClusterStatus, MemberStatus } from './status-report.ts';
import { reportOf, type SurveyReply } from './survey.ts';

interface HealthInputs extends Pick<
  ClusterStatus,
  'members' | 'others' | 'writes' | 'rights' | 'archive' | 'witness' | 'applications'
> {
  readonly replies: readonly SurveyReply[];
  /** The leader's reply, if there is a leader. */
  readonly leaderReply: SurveyReply | undefined;
  /** Whether any responding server belongs to a cluster. */
  readonly hasAnyMember: boolean;
}

type Health = Pick<ClusterStatus, 'isHealthy' | 'problems' | 'restartBlockers' | 'warnings'>;
type HealthIssue = Omit<Finding, 'kind'>;

const withSeverity = (severity: Finding['severity'], messages: readonly string[]): HealthIssue[] =>
  messages.map(message => ({ severity, message }));

export function assessHealth(inputs: HealthInputs): Health {
  const { replies, leaderReply, members, others, hasAnyMember, writes, rights, archive, applications = [] } = inputs;
  const issues = [
    ...withSeverity(
      'unsafe-restart',
      leaderReply === undefined
        ? noLeaderProblems(replies, members, writes)
        : [...members.flatMap(memberProblems), ...pendingRoleChange(members, leaderReply)],
    ),
    ...withSeverity('unsafe-restart', witnessProblems(inputs)),
    ...members.flatMap(member => memberIssues(member, replies)),
    ...withSeverity(
      'problem',
      rights.isOn
        ? rights.obstacles.map(obstacle => `client permissions do not protect the databases: ${obstacle}`)
        : [],
    ),
    ...withSeverity('problem', [...archiveProblems(archive), ...missingArchiverProblems(inputs)]),
    ...withSeverity('warning', archiveMismatchWarnings(replies)),
    ...withSeverity('problem', unreportedApplicationProblems(inputs)),
    ...applications.flatMap(applicationIssues),
    ...withSeverity('problem', applications.flatMap(fileMismatchProblems)),
    ...withSeverity('problem', applications.flatMap(databaseMismatchProblems)),
    ...withSeverity('problem', applications.flatMap(unverifiedStandbyProblems)),
    ...withSeverity('warning', applications.flatMap(versionMismatchWarnings)),
    ...withSeverity(
      'unsafe-restart',
      others.map(({ address, reason }) => `${address}${hasAnyMember ? ' is not a member' : ''}: ${reason}`),
    ),
  ];
  const messages = (...severities: Finding['severity'][]): string[] =>
    issues.filter(({ severity }) => severities.includes(severity)).map(({ message }) => message);
  const problems = messages('unsafe-restart', 'problem');
  return {
    isHealthy: problems.length === 0,
    problems,
    restartBlockers: messages('unsafe-restart'),
    warnings: messages('warning'),
  };
}

/** Returns the problems that a member reports about itself, or a warning if its version runs no self-checks. */
function memberIssues(
  { id, address, state, hasAnswered }: MemberStatus,
  replies: readonly SurveyReply[],
): HealthIssue[] {
  const report = reportOf(replies, { id });
  const { pageDamage, findings } = report ?? {};
  const software = report === undefined ? 'C dqlite or an early version' : `version ${report.version}`;
  // Check the member's own report, because the leader's report may predate a restart in which the member lost its log.
  const isEmpty = state === 'upToDate' && report?.metrics.lastIndex === 0;
  return [
    ...withSeverity('unsafe-restart', isEmpty ? [`${address} is behind: its log is empty`] : []),
    ...withSeverity(
      'unsafe-restart',
      pageDamage === undefined ? [] : [`${address} has a damaged page file: ${pageDamage}`],
    ),
    ...(findings ?? []).map(({ severity, message }) => ({ severity, message: `${address}: ${message}` })),
    ...withSeverity(
      'warning',
      hasAnswered && findings === undefined
        ? [`${address} runs ${software}, which does not check that it could restart`]
        : [],
    ),
  ];
}

/** Returns the problems of a cluster without a leader, including each member's response. */
function noLeaderProblems(replies: readonly SurveyReply[], members: readonly MemberStatus[], writes: string): string[] {
  if (members.length === 0) {
    const isWaiting = replies.some(({ report }) => report?.waits !== undefined);
    if (replies.some(({ report }) => report?.supervises !== undefined))
      return ['no responding server belongs to a cluster: start "dqlite-node run" on all machines in --join'];
    const next = isWaiting
      ? ': run "dqlite-node bootstrap" to create one, or "dqlite-node restore" if its disks were lost'
      : '';
    return [`no responding server belongs to a cluster${next}`];
  }
  return [`no server leads; writes are ${writes}`, ...members.map(({ address, answer }) => `${address}: ${answer}`)];
}

function memberProblems(member: MemberStatus): string[] {
  const { address, role, state, lag, answer, hasAnswered, isFollowing, version } = member;
  if (state === 'gone') return [`${address} is gone: ${hasAnswered ? 'the leader gets no response from it' : answer}`];
  if (state === 'behind') return [`${address} is behind${lag === undefined ? '' : ` by ${lag.entries} entries`}`];
  // The leader may still report a member as up to date after it has crashed.
  if (!hasAnswered) return [`${address} is not responding: ${answer}`];
  // A C dqlite node reports the leader's address only if the node is a voter.
  const namesLeader = role === 'voter' || (role === 'standby' && version !== undefined);
  if (!isFollowing && namesLeader) return [`${address} is not following the leader: it ${answer}`];
  return [];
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
function witnessProblems({ witness }: HealthInputs): string[] {
  if (witness?.state === 'noFailover') return [`no failover: ${witness.reason!}`];
  return witness?.state === 'oneCopy' ? [`one copy: ${witness.reason!}`] : [];
}

function archiveProblems(archive: ArchiveReport | undefined): string[] {
  const { problem, upkeepProblem, proof } = archive ?? {};
  return [
    ...(problem === undefined ? [] : [`the archive cannot be written: ${problem}`]),
    ...(upkeepProblem === undefined ? [] : [`archive maintenance is failing: ${upkeepProblem}`]),
    ...(proof?.defect === undefined ? [] : [`the databases cannot be restored: ${proof.defect}`]),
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
    return withSeverity('problem', [`the application "${name}" cannot be started: ${obstacle}`]);
  const concerns = machines.flatMap(({ address, concerns: all = [] }) =>
    all.flatMap(({ severity, message }) =>
      withSeverity(severity === 'warning' ? severity : 'problem', [
        `the application "${name}" on ${address}: ${message}`,
      ]),
    ),
  );
  const isExplained = concerns.some(({ severity }) => severity !== 'warning');
  if (isExplained || machines.some(({ state }) => state === 'running')) return concerns;
  const failures = machines.flatMap(({ address, failure }) =>
    failure === undefined ? [] : `; on ${address} it ${failure}`,
  );
  return [...concerns, ...withSeverity('problem', [`the application "${name}" is not running${failures.join('')}`])];
}
