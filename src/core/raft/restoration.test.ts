/** A voter that was demoted to a spare after losing entries becomes a voter again, even under the next leader. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeConfiguration, type ServerRole } from './configuration.ts';
import { append, peer, Single } from './raft.test.helpers.ts';
import { decodeDemotion, encodeDemotion } from './restoration.ts';
import type { RaftEntry } from './types.ts';

const LAST = 3;

/** Node 1 follows node 2, which makes node 3 a spare. Then node 1 leads, and node 3 has all entries. Returns its role. */
function roleUnderNextLeader(isNoted: boolean, later: readonly RaftEntry[] = []): ServerRole | undefined {
  const roles: readonly ServerRole[] = ['voter', 'voter', 'spare'];
  const configuration = { servers: roles.map((role, i) => ({ ...peer(i + 1), role })) };
  const entries: RaftEntry[] = [
    { term: 1, type: 'change', data: encodeConfiguration(configuration) },
    { term: 1, type: 'barrier', data: isNoted ? encodeDemotion(3n) : new Uint8Array(8) },
    ...later,
  ];
  const last = 1 + entries.length;
  const single = new Single();
  single.receive(2, append(1, 1, 1, entries));
  single.step({ kind: 'stored', index: last });
  single.receive(2, append(1, last, 1, [], last));
  assert.equal(single.raft.commitIndex, last);
  const server = decodeDemotion(entries[1]!.data);
  if (server !== undefined) single.step({ kind: 'demoted', server, index: LAST });
  single.lead();
  const barrier = last + 1;
  single.step({ kind: 'stored', index: barrier });
  single.acknowledge(2, barrier);
  assert.equal(single.raft.commitIndex, barrier);
  single.tick();
  for (let i = 0; i < 3; i++) single.acknowledge(3, single.raft.log.lastIndex);
  return single.raft.configuration.servers[2]!.role;
}

test('the next leader promotes a temporarily demoted voter again', () => {
  assert.equal(roleUnderNextLeader(true), 'voter');
});

test('the next leader does not promote a server that an operator has demoted to spare', () => {
  assert.equal(roleUnderNextLeader(false), 'spare');
  const roles: readonly ServerRole[] = ['voter', 'voter', 'spare', 'spare'];
  const configuration = { servers: roles.map((role, i) => ({ ...peer(i + 1), role })) };
  const change: RaftEntry = { term: 1, type: 'change', data: encodeConfiguration(configuration) };
  assert.equal(roleUnderNextLeader(true, [change]), 'spare', 'a later change counts');
});
