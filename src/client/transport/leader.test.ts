import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock } from '../../base/host/types.ts';
import type { WireConnection } from './connection.ts';
import { searchLeader, type LeaderReply } from './leader.ts';

test('leader discovery follows a member list only to servers of the same cluster', async () => {
  const clock = { setTimer: () => ({ cancel() {} }) } as unknown as Clock;
  const connection = { close() {} } as WireConnection;
  const search = (clusterId: string): Promise<WireConnection> => {
    const replies: Record<string, LeaderReply> = {
      given: { leader: '', clusterId: 'ours', members: ['listed'] },
      listed: { leader: 'leader', clusterId },
      leader: { leader: 'leader', clusterId, connection },
    };
    return searchLeader(clock, ['given'], async address => replies[address]!);
  };
  assert.equal(await search('ours'), connection);
  await assert.rejects(search('theirs'), { code: 'NO_LEADER', message: /belongs to cluster theirs/ });
});
