/** The status derived from server responses. test/cli/status.txt and test/interop use real clusters. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberReport, NodeReport } from '../../protocol/report.ts';
import { deriveStatus } from './status.ts';
import type { SurveyReply } from './survey.ts';

type State = NonNullable<MemberReport['following']>['state'];

const address = (id: number): string => `n${id}:1`;

function members(count: number, states: Readonly<Record<number, State>> = {}): MemberReport[] {
  return Array.from({ length: count }, (_, position) => {
    const state = states[position + 1];
    const following = state && { state, silentMs: 0, lag: { entries: 7, bytes: 70, ms: 9000 } };
    return { id: BigInt(position + 1), address: address(position + 1), role: 'voter', following };
  });
}

/** Returns the response of a node of this version. */
function ours(id: number, report: Partial<NodeReport>, term = 1): SurveyReply {
  const metrics = { term, lastIndex: 5 } as NodeReport['metrics'];
  const self = {
    version: '1',
    id: BigInt(id),
    address: address(id),
    state: 'follower',
    members: [],
    leader: led,
  } as const;
  const full: NodeReport = { ...self, encryption: { isOn: false }, metrics, ...report };
  const isLeader = full.state === 'leader';
  return { address: full.address, report: full, members: full.members, isLeader, leader: full.leader?.address };
}

const led = { id: 1n, address: address(1), forMs: 1000 };

function leading(count: number, states: Readonly<Record<number, State>>): SurveyReply {
  return ours(1, { state: 'leader', leader: led, members: members(count, states) });
}

const down = (id: number): SurveyReply => ({ address: address(id), error: 'refused' });

test('status does not claim that there is no leader if the members name one that has not responded in time', () => {
  const followers = [2, 3].map(id => ours(id, { members: members(3) }));
  const firstProblem = (isRefused: boolean): unknown =>
    deriveStatus([{ ...down(1), isRefused }, ...followers]).problems[0];
  assert.equal(firstProblem(false), 'the leader that the members name, n1:1, does not respond; writes may be stopped');
  assert.equal(firstProblem(true), 'there is no leader; writes are stopped');
});

test('status does not call a member with a full disk down', () => {
  const full = ours(2, { findings: [{ kind: 'disk-full', severity: 'unsafe-restart', message: 'the disk is full' }] });
  const { findings } = deriveStatus([leading(2, { 2: 'gone' }), full]);
  assert.match(findings.find(({ kind }) => kind === 'member-down')!.message, /^n2:1 is running, but its disk is full/);
});

test('status reports how many more node failures the cluster tolerates', () => {
  const cases: [voters: number, states: Record<number, State>, words: string][] = [
    [1, {}, 'no further node may fail: there is one voter'],
    [2, { 2: 'upToDate' }, 'no further node may fail: 2 of 2 voters are up, and 2 are needed'],
    [3, { 2: 'upToDate', 3: 'upToDate' }, 'one more node may fail'],
    [3, { 2: 'upToDate', 3: 'behind' }, 'no further node may fail: 2 of 3 voters are up to date, and 2 are needed'],
    [3, { 2: 'gone', 3: 'gone' }, 'stopped: 1 of 3 voters is up, and 2 are needed'],
    [5, { 2: 'upToDate', 3: 'upToDate', 4: 'upToDate', 5: 'upToDate' }, '2 more nodes may fail'],
  ];
  for (const [voters, states, words] of cases) assert.equal(deriveStatus([leading(voters, states)]).writes, words);
});

test("a cluster is healthy only if every member responds and follows the leader, regardless of the leader's records", () => {
  const leader = leading(3, { 2: 'upToDate', 3: 'upToDate' });
  assert.deepEqual(deriveStatus([leader, ours(2, {}), ours(3, {})]).problems, []);
  assert.deepEqual(deriveStatus([leader, ours(2, {}), down(3)]).problems, ['n3:1 is not responding: refused']);
  const restarted = ours(3, { leader: undefined });
  assert.deepEqual(deriveStatus([leader, ours(2, {}), restarted]).problems, [
    'n3:1 is not following the leader: it reports no leader in term 1',
  ]);
  const wiped = ours(7, { address: address(3), waits: 'it waits' });
  assert.deepEqual(deriveStatus([leader, ours(2, {}), wiped]).problems, [
    'n3:1 is gone: node 7 responds at this address',
    'n3:1 is not a member: it waits',
  ]);
  const cut = deriveStatus([leading(3, { 2: 'upToDate', 3: 'gone' }), down(2), ours(3, { members: members(3) })]);
  assert.deepEqual(cut.problems, [
    'n2:1 is not responding: refused',
    'n3:1 is gone: the leader gets no response from it',
  ]);
});

test('a C dqlite standby is healthy although it never reports the leader', () => {
  const problemsOf = (role: MemberReport['role'], state: State, reply: SurveyReply): readonly string[] => {
    const known = members(2, { 2: state }).map(member => (member.id === 2n ? { ...member, role } : member));
    return deriveStatus([ours(1, { state: 'leader', members: known }), reply]).problems;
  };
  const c = { address: address(2), isLeader: false };
  assert.deepEqual(problemsOf('standby', 'upToDate', c), []);
  assert.deepEqual(problemsOf('standby', 'behind', c), ['n2:1 is behind by 7 entries']);
  assert.deepEqual(problemsOf('voter', 'upToDate', c), ['n2:1 is not following the leader: it reports no leader']);
  assert.deepEqual(problemsOf('standby', 'upToDate', ours(2, { leader: undefined })), [
    'n2:1 is not following the leader: it reports no leader in term 1',
  ]);
});

test('a member that refuses connections is reported as down, even if the leader just heard from it', () => {
  const stopped = { ...down(3), isRefused: true };
  const { problems, mayFail } = deriveStatus([leading(3, { 2: 'upToDate', 3: 'upToDate' }), ours(2, {}), stopped]);
  assert.deepEqual([problems, mayFail], [['n3:1 is gone: refused'], 0]);
});

test('a cluster is healthy only after the leader has assigned all roles', () => {
  const roles = ['voter', 'spare', 'spare'] as const;
  const known = members(3).map((member, position) => ({ ...member, role: roles[position]! }));
  const recovered = ours(1, { state: 'leader', members: known, roles: {} });
  assert.deepEqual(deriveStatus([recovered, ours(2, {}), ours(3, {})]).problems, [
    'n2:1 is still a spare and will become a voter: there are too few voters',
  ]);
  const byHand = ours(1, { state: 'leader', members: known });
  assert.deepEqual(deriveStatus([byHand, ours(2, {}), ours(3, {})]).problems, []);
});

test('status ignores a deposed leader', () => {
  const old = leading(3, { 2: 'upToDate', 3: 'upToDate' });
  const leader = { id: 2n, address: address(2), forMs: 10 };
  const successor = ours(2, { state: 'leader', leader, members: members(3, { 1: 'gone', 3: 'upToDate' }) }, 2);
  const { leader: found, term } = deriveStatus([old, successor]);
  assert.deepEqual([found?.address, term], [address(2), 2]);
});

test('without a leader, status reports the response of each member', () => {
  const candidate = ours(1, { state: 'candidate', leader: undefined, members: members(3) }, 4);
  const { problems, canWrite, leader } = deriveStatus([candidate, down(2), down(3)]);
  assert.deepEqual([canWrite, leader], [false, undefined]);
  assert.deepEqual(problems, [
    'there is no leader; writes are stopped: 1 of 3 voters is up, and 2 are needed',
    'n1:1: reports no leader in term 4',
    'n2:1: refused',
    'n3:1: refused',
  ]);
});

test('in a C dqlite cluster, every member that responds counts as up', () => {
  const known = members(3);
  const follower = (id: number): SurveyReply => ({
    address: address(id),
    leader: address(1),
    isLeader: false,
    members: known,
  });
  const leader = { ...follower(1), isLeader: true };
  const all = deriveStatus([leader, follower(2), follower(3)]);
  assert.deepEqual([all.isHealthy, all.writes, all.term], [true, 'one more node may fail', undefined]);
  assert.deepEqual(
    all.members.map(({ state }) => state),
    ['leader', 'reachable', 'reachable'],
  );
  assert.deepEqual(deriveStatus([leader, follower(2), down(3)]).problems, ['n3:1 is gone: refused']);
});

test('status reports waiting nodes and nodes of other clusters as non-members, but not a member behind a tunnel', () => {
  const leader = leading(2, { 2: 'upToDate' });
  const waiting = ours(9, { waits: 'it waits' });
  const stranger = ours(8, { cluster: 'ff', members: members(1) });
  const tunnel = { ...ours(2, { members: members(2) }), address: 'localhost:7' };
  assert.deepEqual(deriveStatus([leader, waiting, stranger, tunnel, down(2)]).problems, [
    'n9:1 is not a member: it waits',
    'n8:1 is not a member: it belongs to cluster ff',
  ]);
});

test('a stale configuration on a spare or removed node does not make the cluster unhealthy', () => {
  const leader = leading(2, { 2: 'upToDate' });
  const removed = ours(3, { members: members(3) });
  const dead = down(4);
  const namedOnly = [removed, dead].map(reply => ({ ...reply, isDiscovered: true }));
  assert.deepEqual(deriveStatus([leader, ours(2, {}), ...namedOnly]).problems, []);
  assert.deepEqual(deriveStatus([leader, ours(2, {}), removed, dead]).problems, [
    'n3:1 is not a member: it was removed from the cluster',
    'n4:1 is not a member: refused',
  ]);
  // A waiting node is always reported.
  const waiting = { ...ours(5, { waits: 'it waits' }), isDiscovered: true };
  assert.deepEqual(deriveStatus([leader, ours(2, {}), waiting]).problems, ['n5:1 is not a member: it waits']);
});

test("status reports a different node that responds at a member's address", () => {
  const lost = ours(7, { address: address(2), waits: 'it waits' });
  assert.deepEqual(deriveStatus([leading(2, { 2: 'gone' }), lost]).problems, [
    'n2:1 is gone: node 7 responds at this address',
    'n2:1 is not a member: it waits',
  ]);
});

test('a cluster with a failing archive is unhealthy', () => {
  const whole = { place: '/archive', entry: 4, lagMs: 0, problem: undefined, gap: undefined, proof: undefined };
  const problemsWith = (archive: NodeReport['archive']): readonly string[] =>
    deriveStatus([ours(1, { state: 'leader', leader: led, members: members(1), archive })]).problems;
  assert.deepEqual(problemsWith(whole), []);
  assert.deepEqual(problemsWith({ ...whole, problem: 'the disk is full' }), [
    'the archive cannot be written: the disk is full',
  ]);
  assert.deepEqual(problemsWith({ ...whole, upkeepProblem: 'AccessDenied' }), [
    'archive maintenance is failing: AccessDenied',
  ]);
  const withSpare = members(2).with(1, { id: 2n, address: address(2), role: 'spare' });
  const { problems } = deriveStatus([ours(1, { state: 'leader', members: withSpare }), ours(2, { archive: whole })]);
  assert.deepEqual(problems, [
    'nothing is being archived, because only spares have an archive configured: make n2:1 a standby or a voter',
  ]);
  const proof = { entry: 4, at: '2026-12-24T12:00:00.000Z', defect: 'page 2 of app.db differs' };
  assert.deepEqual(problemsWith({ ...whole, proof }), ['the databases cannot be restored: page 2 of app.db differs']);
});

const upToDate = { 2: 'upToDate', 3: 'upToDate' } as const;
const checking = (id: number, report: Partial<NodeReport> = {}): SurveyReply => ours(id, { findings: [], ...report });
const checkingLeader = (report: Partial<NodeReport> = {}): SurveyReply =>
  checking(1, { state: 'leader', members: members(3, upToDate), ...report });

test('the severity of a finding determines health and whether a restart is safe', () => {
  const findings = (['warning', 'problem', 'unsafe-restart'] as const).map(severity => ({
    kind: 'test',
    severity,
    message: severity,
  }));
  const status = deriveStatus([checkingLeader(), checking(2, { findings }), checking(3)]);
  assert.deepEqual(status.warnings, ['n2:1: warning']);
  assert.deepEqual(status.problems, ['n2:1: problem', 'n2:1: unsafe-restart']);
  assert.deepEqual(status.restartBlockers, ['n2:1: unsafe-restart']);
  assert.equal(
    deriveStatus([checkingLeader(), checking(2, { findings: findings.slice(0, 1) }), checking(3)]).isHealthy,
    true,
  );
});

test('status warns about a C dqlite member, which cannot verify that a restart would succeed', () => {
  const cMember = { address: address(3), leader: address(1), members: members(3) };
  const { isHealthy, warnings } = deriveStatus([checkingLeader(), checking(2), cMember]);
  assert.deepEqual([isHealthy, warnings], [true, ['n3:1 runs C dqlite, which does not check that it could restart']]);
});

test("an archive verification with a future timestamp does not hide another member's failed verification", () => {
  const verified = (entry: number, at: string, defect?: string): Partial<NodeReport> => ({
    archive: { place: 'archive', entry: 9, lagMs: 0, proof: { entry, at, defect } },
  });
  const problemsAt = (entry: number): readonly string[] =>
    deriveStatus([
      checkingLeader({ archive: { place: 'archive', entry: 9, lagMs: 0 } }),
      checking(2, verified(entry, '2030-01-01T00:00:00Z')),
      checking(3, verified(5, '2026-01-01T00:00:00Z', 'a page differs')),
    ]).problems;
  const defect = ['the databases cannot be restored: a page differs'];
  assert.deepEqual([4, 5, 6].map(problemsAt), [defect, defect, []]);
});

test('status reports a problem if no supervisor of an application has reported to the leader', () => {
  const problemsWith = (report: Partial<NodeReport>): readonly string[] =>
    deriveStatus([checkingLeader(report), checking(2, { supervises: 'app' }), checking(3)]).problems;
  const machines = [{ address: address(2), state: 'running' }] as const;
  assert.deepEqual(problemsWith({ applications: [{ name: 'app', isEverywhere: false, epoch: 1, machines }] }), []);
  assert.match(problemsWith({}).join(), /^the application "app" is not running, or its supervisors have not reported/);
});

test('status reports a problem if no node writes the archive', () => {
  const problemsWith = (isDeputy: boolean): readonly string[] =>
    deriveStatus([checkingLeader(), checking(2, { archive: { place: 'archive', lagMs: 0, isDeputy } }), checking(3)])
      .problems;
  assert.deepEqual(problemsWith(true), []);
  assert.match(problemsWith(false).join(), /^no node is writing the archive: n1:1 leads without one/);
});

test('status warns if members have different archive locations', () => {
  const at = (place: string): Partial<NodeReport> => ({ archive: { place, lagMs: 0 } });
  const statusWith = (place: string) =>
    deriveStatus([checkingLeader(at('a')), checking(2, at('a')), checking(3, at(place))]);
  assert.deepEqual(statusWith('a').warnings, []);
  assert.equal(statusWith('b').isHealthy, true);
  assert.match(statusWith('b').warnings.join(), /the same --archive: a on n1:1, a on n2:1, b on n3:1$/);
});

test('a member with an empty log is not up to date, whatever the leader has recorded', () => {
  const metrics = { term: 1, lastIndex: 0 } as NodeReport['metrics'];
  const { restartBlockers } = deriveStatus([checkingLeader(), checking(2, { metrics }), checking(3)]);
  assert.deepEqual(restartBlockers, ['n2:1 is behind: its log is empty']);
});

test('a two-voter cluster is protected only if both voters report that they could take over', () => {
  const witness = { location: '/w', protection: 'protected', takeovers: 0 } as const;
  const pair = members(2, { 2: 'upToDate' });
  const summary = (leader: Partial<NodeReport>, other: SurveyReply): unknown[] => {
    const status = deriveStatus([ours(1, { state: 'leader', members: pair, witness, ...leader }), other]);
    return [status.witness?.state, status.mayFail, status.restartBlockers.at(-1)];
  };
  const follower = ours(2, { witness });
  assert.deepEqual(summary({}, follower), ['protected', 1, undefined]);
  const broken = ours(2, { witness: { ...witness, protection: 'no-failover', problem: 'access denied' } });
  assert.deepEqual(summary({}, broken), ['noFailover', 0, 'no failover: n2:1: access denied']);
  assert.deepEqual(summary({}, ours(2, {})), ['noFailover', 0, 'no failover: n2:1 does not use this witness']);
  assert.deepEqual(summary({}, down(2)), ['noFailover', 0, 'no failover: n2:1 is not responding']);
  assert.deepEqual(summary({ members: [pair[0]!, { ...pair[1]!, role: 'standby' }] }, down(2)), [
    ...['oneCopy', 0],
    'one copy: new commits are stored only on n1:1, until n2:1 is back',
  ]);
  assert.deepEqual(summary({ witness: undefined }, follower), [undefined, 0, undefined]);
  assert.equal(summary({ state: 'follower', leader: undefined }, down(2))[0], 'waiting');
  assert.equal(summary({ members: members(3) }, follower)[0], 'majority');
});

test('each problem is also a finding with a kind', () => {
  const leader = { ...leading(3, { 2: 'upToDate', 3: 'gone' }).report!, cluster: 'a', findings: [] };
  const deposed = ours(2, { state: 'leader', leader: { ...led, id: 2n, address: address(2) }, findings: [] });
  const { findings, problems } = deriveStatus([ours(1, leader), deposed, down(3), ours(4, {})]);
  assert.deepEqual(
    findings.map(({ kind, message }) => [kind, message]),
    [
      ['member-not-following', 'n2:1 is not following the leader: it claims to be the leader in term 1'],
      ['member-down', 'n3:1 is down: refused'],
      ['not-a-member', 'n4:1 is not a member: it belongs to a cluster that has no ID'],
    ],
  );
  assert.deepEqual(problems, [
    'n2:1 is not following the leader: it claims to be the leader in term 1',
    'n3:1 is gone: refused',
    'n4:1 is not a member: it belongs to a cluster that has no ID',
  ]);
  const electing = deriveStatus([ours(1, { leader: undefined, members: members(1) })]);
  assert.equal(electing.findings[0]!.message, 'there is no leader; writes are stopped');
  assert.equal(electing.problems[0], 'there is no leader; writes are stopped');
});

test('reports a leader that ignores the quotas or frozen databases that its followers store', () => {
  const rights = { isOn: false, hasQuotas: true, hasFrozen: true };
  const kindsUnder = (leader: SurveyReply, report: Partial<NodeReport> = { rights }): string[] =>
    deriveStatus([leader, checking(2, report), checking(3, report)]).findings.flatMap(({ kind, severity }) =>
      severity === 'problem' ? kind : [],
    );
  const both = ['freeze-not-enforced', 'quota-not-enforced'];
  assert.deepEqual(kindsUnder(checkingLeader()), []);
  const cLeader = { address: address(1), leader: address(1), isLeader: true, members: members(3) };
  assert.deepEqual(kindsUnder(cLeader), both);
  assert.deepEqual(kindsUnder(cLeader, {}), []);
});

/** Returns the status of two voters whose reports have these fields. */
function pairStatus(leader: Partial<NodeReport>, follower: Partial<NodeReport>) {
  return deriveStatus([
    ours(1, { state: 'leader', members: members(2, { 2: 'upToDate' }), findings: [], ...leader }),
    ours(2, { findings: [], ...follower }),
  ]);
}

test('warns of a member that does not enforce the grants of limited clients', () => {
  const encryption = { isOn: true };
  const current = { encryption, rights: { isOn: false, hasLimitedClients: true } };
  assert.deepEqual(pairStatus(current, current).warnings, []);
  const { warnings, problems } = pairStatus(current, { ...current, encryption: { isOn: true, isOpenToMembers: true } });
  assert.deepEqual([warnings.length, problems], [1, []]);
});

test("timing options that differ from the leader's are warnings", () => {
  const leader = { timing: { electionTimeoutMs: 3000, leases: false }, roles: {} };
  assert.deepEqual(pairStatus(leader, { ...leader, roles: { replaceAfterMs: 60_000 } }).warnings, []);
  const follower = { timing: { electionTimeoutMs: 75_000, leases: true }, roles: { removeAfterMs: 1000 } };
  const { isHealthy, warnings } = pairStatus(leader, follower);
  assert.equal(isHealthy, true);
  assert.deepEqual(
    warnings.map(warning => warning.split(': ')[1]),
    [
      'the election timeout (--latency-ms) is 75 s here, but 3 s on the leader',
      '--leases is on here, but off on the leader',
      '--remove-after-seconds is 1 s here, but off on the leader',
    ],
  );
});

test('a member without room for a snapshot is a warning', () => {
  const usual = { term: 1, lastIndex: 5, databaseBytes: 1e9, pageFileBytes: 1e9, diskBytes: 1.1e9, diskFreeBytes: 2e9 };
  const warned = (leader: object, follower: object) => {
    const [first, second] = [leader, follower].map(own => ({ metrics: { ...usual, ...own } as NodeReport['metrics'] }));
    return pairStatus(first!, second!).findings.map(({ severity, kind, address }) => `${severity} ${kind} ${address}`);
  };
  assert.deepEqual(warned({}, {}), []);
  assert.deepEqual(warned({}, { diskFreeBytes: 1e9 }), ['warning snapshot-space-low n2:1']);
  assert.deepEqual(warned({ diskFreeBytes: 1e9 }, {}), ['warning snapshot-space-low n1:1']);
  assert.deepEqual(warned({}, { diskFreeBytes: 1e8, pageFileBytes: 2e9 }), [], 'free slots in the page file');
  assert.deepEqual(warned({ databaseBytes: 50e9 }, { databaseBytes: 50e9 }), [], 'forks');
  assert.deepEqual(warned({}, { diskFreeBytes: 0 }), [], 'unknown free space');
});

test('the restart check warns of two voters that keep their votes when they stop', () => {
  const warningOf = (count: number, peer: SurveyReply): string | undefined => {
    const leader = ours(1, { state: 'leader', roles: {}, members: members(count) });
    const { findings } = deriveStatus([leader, peer], { isRestartCheck: true });
    return findings.find(({ kind }) => kind === 'restart-stops-writes')?.message;
  };
  assert.match(warningOf(2, ours(2, {}))!, /because n2:1 does not manage roles/);
  assert.match(warningOf(2, { address: address(2), leader: address(1) })!, /because n2:1 runs C dqlite/);
  assert.equal(warningOf(2, ours(2, { roles: {} })), undefined);
  assert.equal(warningOf(2, down(2)), undefined);
  assert.equal(warningOf(3, ours(2, {})), undefined);
});
