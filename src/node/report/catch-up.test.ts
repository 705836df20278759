import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppliedIndexWaiters } from '../../base/lib/applied-index.ts';
import type { Following, NodeReport, SurveyReply } from '../../client/cluster/index.ts';
import type { ServerRole } from '../../client/index.ts';
import { CatchUpCheck } from './catch-up.ts';

const VOTERS: readonly ServerRole[] = ['voter', 'voter', 'voter'];
/** Ends every wait at once. */
const HASTY_TIMERS = {
  setTimer(_: number, callback: () => void): { cancel(): void } {
    queueMicrotask(callback);
    return { cancel() {} };
  },
};

/** The last member of a cluster that the first member leads. */
class Member {
  roles: readonly ServerRole[];
  report: Partial<NodeReport>;
  state: Following['state'] = 'upToDate';
  term = 1;
  leaderIndex = 10;
  appliedIndex = 10;
  isJoining = false;
  readonly #check: CatchUpCheck;

  constructor(roles: readonly ServerRole[], report: Partial<NodeReport> = { roles: {} }) {
    this.roles = roles;
    this.report = report;
    this.#check = new CatchUpCheck({
      id: BigInt(roles.length),
      applied: new AppliedIndexWaiters(HASTY_TIMERS, () => this.appliedIndex),
      survey: async () => this.#replies(),
      isJoining: () => this.isJoining,
    });
  }

  async check(): Promise<string> {
    const result = await this.#check.run();
    return 'reason' in result ? result.reason : 'passes';
  }

  #replies(): SurveyReply[] {
    const members = this.roles.map((role, i) => {
      const following = role === 'spare' ? undefined : { state: this.state, silentMs: 0 };
      return { id: BigInt(i + 1), address: `n${i + 1}:1`, role, following };
    });
    const metrics = { term: this.term, lastIndex: this.leaderIndex } as NodeReport['metrics'];
    return members.map(({ id, address }) => {
      const state = id === 1n ? 'leader' : 'follower';
      const common = { version: '1', encryption: { isOn: false }, members, metrics };
      const report: NodeReport = { ...common, id, address, state, ...this.report };
      return { address, report, members, isLeader: report.state === 'leader', leader: 'n1:1' };
    });
  }
}

test('a member that has caught up passes during a short lag, and fails during a long one', async () => {
  const member = new Member(VOTERS);
  assert.equal(await member.check(), 'passes');
  member.leaderIndex = 500;
  assert.equal(await member.check(), 'passes');
  for (const state of ['behind', 'gone'] as const) {
    member.state = state;
    assert.match(await member.check(), /behind/);
  }
});

test('a member that always lags a little passes once it has what the first check saw', async () => {
  const member = new Member(VOTERS);
  member.appliedIndex = 9;
  assert.match(await member.check(), /behind/);
  [member.appliedIndex, member.leaderIndex] = [10, 20];
  assert.equal(await member.check(), 'passes');
});

test('a member must catch up again under a new leader, and in a new role', async () => {
  const member = new Member([...VOTERS, 'standby']);
  assert.equal(await member.check(), 'passes');
  [member.term, member.leaderIndex] = [2, 500];
  assert.match(await member.check(), /behind/);
  member.appliedIndex = 500;
  assert.equal(await member.check(), 'passes');
  [member.roles, member.leaderIndex] = [['voter', 'voter', 'standby', 'voter'], 600];
  assert.match(await member.check(), /behind/);
});

test('a member fails while it may be promoted, and passes in its final role', async () => {
  const witness = { location: 's3://bucket' } as NodeReport['witness'];
  const findings = [{ kind: 'witness-missing', severity: 'problem', message: 'not set up' }] as const;
  const cases: [roles: readonly ServerRole[], report: Partial<NodeReport>, isFinal: boolean][] = [
    [['voter', 'standby'], { roles: {} }, true],
    [['voter', 'standby'], { roles: {}, witness }, false],
    [['voter', 'standby'], { roles: { voters: 1 }, witness }, true],
    [['voter', 'standby'], { roles: {}, findings }, false],
    [['voter', 'voter', 'spare'], { roles: {} }, false],
    [['voter', 'voter', 'standby'], { roles: {} }, false],
    // Another member is promoted first.
    [['voter', 'standby', 'spare'], { roles: {} }, false],
    // Either spare could get the role.
    [[...VOTERS, 'spare', 'spare'], { roles: { standbys: 1 } }, false],
    [[...VOTERS, 'standby', 'spare'], { roles: { standbys: 1 } }, true],
    [[...VOTERS, 'standby'], { roles: { standbys: 0 } }, true],
    [[...VOTERS, 'voter'], { roles: {} }, true],
    [['voter', 'voter', 'spare'], {}, true],
  ];
  for (const [i, [roles, report, isFinal]] of cases.entries())
    assert.match(await new Member(roles, report).check(), isFinal ? /passes/ : /waiting for its role/, `case ${i}`);
});

test('the second voter of a witness cluster fails until it can take over', async () => {
  const check = (protection: string) => {
    const witness = { location: 's3://bucket', protection } as NodeReport['witness'];
    return new Member(['voter', 'voter'], { roles: {}, witness }).check();
  };
  assert.match(await check('noFailover'), /witness/);
  assert.equal(await check('protected'), 'passes');
});

test('a joining node fails until it has requested its role, even if the leader manages no roles', async () => {
  const member = new Member(['voter', 'voter', 'spare'], {});
  member.isJoining = true;
  assert.match(await member.check(), /still a spare/);
  member.roles = VOTERS;
  assert.equal(await member.check(), 'passes');
});

test('a node fails without a leader, and if the leader does not list it', async () => {
  assert.match(await new Member(VOTERS, { state: 'follower' }).check(), /no leader/);
  const removed = new Member(VOTERS);
  removed.roles = ['voter', 'voter'];
  assert.match(await removed.check(), /not a member/);
});
