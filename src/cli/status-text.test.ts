/** How the status output reports encryption and time. test/cli/status.txt covers the rest. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterStatus, MemberStatus } from '../client/cluster/index.ts';
import { restartCheckText, statusText } from './status-text.ts';

function status(members: readonly Partial<MemberStatus>[], forMs = 0): ClusterStatus {
  const usual = { id: 1n, address: 'a:1', role: 'voter', state: 'leader', answer: '', hasAnswered: true } as const;
  const full = members.map(member => ({ ...usual, version: '1', ...member }) as MemberStatus);
  const facts = {
    isHealthy: true,
    problems: [],
    restartBlockers: [],
    warnings: [],
    findings: [],
    canWrite: true,
    mayFail: 0,
    writes: '',
    cluster: undefined,
    term: 3,
  };
  const rights = { isOn: false, obstacles: [] };
  return {
    ...facts,
    leader: { address: 'a:1', forMs },
    roles: undefined,
    archive: undefined,
    rights,
    members: full,
    others: [],
  };
}

function fact(name: string, of: ClusterStatus): string | undefined {
  return new RegExp(`^${name} +(.*)$`, 'm').exec(statusText(of))?.[1];
}

test('status shows whether members use encryption and which certificate expires first', () => {
  const encrypted = { isOn: true, expires: '2027-03-01T00:00:00.000Z' };
  const sooner = { isOn: true, expires: '2027-01-31T00:00:00.000Z', isOpenToMembers: true };
  const cases: [Partial<MemberStatus>[], string][] = [
    [[{}], 'unknown'],
    [[{ encryption: { isOn: false } }], 'off'],
    [[{ encryption: { isOn: true } }, { address: 'b:1', encryption: { isOn: false } }], 'disabled on b:1'],
    [
      [{ encryption: encrypted }, { address: 'b:1', encryption: sooner }],
      'on; the certificate of b:1 is the first to expire, on 2027-01-31; any trusted certificate can act as a member',
    ],
  ];
  for (const [members, text] of cases) assert.equal(fact('encryption', status(members)), text);
});

test('status shows how roles are managed and explains the roles in a two-member cluster', () => {
  const of = (members: readonly Partial<MemberStatus>[], roles: ClusterStatus['roles']): string | undefined =>
    fact('roles', { ...status(members), roles });
  assert.equal(of([{}], undefined), 'managed manually');
  assert.equal(of([{ version: undefined }], undefined), undefined, 'C dqlite does not say');
  const noSpare = 'automatic, but no spare is available to replace a member';
  assert.equal(of([{}, {}, {}], {}), noSpare);
  assert.equal(of([{}, {}, {}, { role: 'spare', state: 'gone' }], {}), noSpare);
  assert.equal(of([{}, {}, {}, { role: 'spare' }], {}), 'a member is replaced after 60s of downtime');
  assert.equal(
    of([{}, {}, {}, { role: 'standby' }], { replaceAfterMs: 5000 }),
    'a member is replaced after 5s of downtime',
  );
  assert.equal(
    of([{}, { role: 'standby' }], { replaceAfterMs: 5000, removeAfterMs: 3 * 86_400_000 }),
    `${noSpare}; a member is removed after 3d of downtime; a two-member cluster has one voter and one standby`,
  );
});

test('status shows "archive none" only if every member reports that it has no archive', () => {
  assert.equal(fact('archive', status([{}, {}])), 'none');
  assert.equal(fact('archive', status([{ version: undefined }])), undefined, 'C dqlite');
  assert.equal(fact('archive', status([{}, { state: 'gone', hasAnswered: false, version: undefined }])), undefined);
  const archive = { place: '/archive', entry: 4, lagMs: 0 };
  assert.match(fact('archive', { ...status([{}]), archive })!, /archived up to entry 4/);
});

test('status prints "at least" before the leader\'s tenure if the leader does not report it', () => {
  assert.equal(fact('leader', status([{}], 90_000)), 'a:1, for 90s, term 3');
  assert.equal(fact('leader', status([{ version: undefined }], 9_000_000)), 'a:1, for at least 3h, term 3');
});

test('status shows the lag of an up-to-date member as "in flight" instead of "behind"', () => {
  const lag = { entries: 3, bytes: 12_000, ms: 4 };
  assert.match(statusText(status([{ state: 'upToDate', lag }])), / up to date, 3 entries in flight \(/);
  assert.match(statusText(status([{ state: 'gone', lag }])), / down, 3 entries behind \(/);
});

test('status output does not pass on terminal escape sequences from a server', () => {
  assert.ok(!statusText(status([{ version: '\u001B[2J' }])).includes('\u001B'));
});

test('status prints the message of a finding unchanged, whatever words it contains', () => {
  const message = 'b:1 is gone: no server leads, says the application "x"';
  const findings = [{ kind: 'task-failing', severity: 'problem', message }] as const;
  assert.deepEqual(restartCheckText({ ...status([{}]), findings, mayFail: 2 }).split('\n'), [
    'ready for the next restart (can tolerate 2 node failures)',
    `warning: ${message}`,
    '',
  ]);
});

test('the first line of the restart check warns about an unhealthy application', () => {
  const findings = [{ kind: 'application-concern', severity: 'problem', message: '' }] as const;
  assert.match(restartCheckText({ ...status([{}]), findings }), /^ready .*before you restart its active machine\n/);
});

test('status does not promise writes while a disk is full', () => {
  const findings = [{ kind: 'disk-full' } as ClusterStatus['findings'][number]];
  const tolerant = { ...status([{}]), mayFail: 1 };
  assert.equal(fact('writes', tolerant), 'can tolerate 1 node failure');
  assert.match(fact('writes', { ...tolerant, findings })!, /^may fail for lack of disk space/);
});
