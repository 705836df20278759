import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost, type Logger } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ClientHost } from '../../client/host.ts';
import type { ServerRole } from '../../client/index.ts';
import { RoleManager } from './role-manager.ts';

/** Runs one check on the leader, and returns how many members it dialed. */
async function countDials(roles: readonly ServerRole[]): Promise<number> {
  let dials = 0;
  const connect = async (): Promise<never> => {
    dials++;
    throw new DqliteError('CONNECTION', 'refused');
  };
  const members = roles.map((role, i) => ({
    id: BigInt(i + 1),
    address: `n${i}:1`,
    role,
    isSilent: false,
    isUnwritable: false,
  }));
  const checks: (() => void)[] = [];
  await new Promise<void>(resolve => {
    const setTimer = (_ms: number, check: () => void): void => void (checks.push(check) === 2 && resolve());
    const host = {
      ...nodejsHost(),
      net: { connect },
      clock: { monotonicMs: () => 0, setTimer },
    } as unknown as ClientHost;
    const node = { id: 1n, members, changeRole: async () => 'rejected' };
    void new RoleManager({ host, node, roles: {}, logger: { debug() {} } as unknown as Logger });
    checks[0]!();
  });
  return dials;
}

test('the role check dials members only if their answers can change a role', async () => {
  assert.equal(await countDials(['voter', 'voter', 'voter']), 0);
  assert.equal(await countDials(['voter', 'voter', 'voter', 'standby']), 4);
  assert.equal(await countDials(['voter', 'voter', 'voter', 'voter']), 4);
});
