/** When a voter gives read evidence, and when a leader accepts it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { FollowerEvidence } from './evidence.ts';
import { append, change, command, Single } from './raft.test.helpers.ts';

/** Node 1 follows node 2 in term 2, and has every committed entry. */
function follower(voters = 3): Single {
  const single = new Single({ term: 2, voters, settings: { leases: false } });
  single.receive(2, append(2, 1, 1, [command(2)], 2));
  single.step({ kind: 'stored', index: 2 });
  return single;
}

function leader(voters = 3, { commitsBarrier = true } = {}): { single: Single; evidence: FollowerEvidence } {
  const single = new Single({ voters });
  single.lead();
  const { log, term } = single.raft;
  single.step({ kind: 'stored', index: log.lastIndex });
  if (commitsBarrier) for (let from = 2; from <= voters; from++) single.acknowledge(from, log.lastIndex);
  return { single, evidence: { voter: 2n, leader: 1n, term, configurationIndex: 1 } };
}

test('only one of two or three voters gives evidence, and only its evidence is accepted', () => {
  for (const voters of [2, 3, 4, 5]) {
    const expected = voters <= 3 ? { voter: 1n, leader: 2n, term: 2, configurationIndex: 1 } : undefined;
    assert.deepEqual(follower(voters).raft.evidence, expected);
    const { single, evidence } = leader(voters);
    assert.equal(single.raft.acceptsEvidence(evidence), voters <= 3);
    assert.equal(single.raft.evidence, undefined);
  }
});

test('a restarted voter gives no evidence before it has caught up', () => {
  const single = new Single({ term: 2 });
  single.receive(2, append(2, 1, 1, [command(2)], 3));
  single.step({ kind: 'stored', index: 2 });
  assert.equal(single.raft.evidence, undefined);
  single.receive(2, append(2, 2, 2, [command(2)], 3));
  single.step({ kind: 'stored', index: 3 });
  assert.notEqual(single.raft.evidence, undefined);
});

test('a voter gives no evidence without a leader, or before its new term is durable', () => {
  const single = follower();
  single.step({ kind: 'leaderGone', leader: 2n });
  assert.equal(single.raft.evidence, undefined);
  single.receive(3, append(3, 2, 2));
  assert.equal(single.raft.evidence, undefined);
  single.step({ kind: 'termStored' });
  assert.deepEqual(single.raft.evidence, { voter: 1n, leader: 3n, term: 3, configurationIndex: 1 });
});

test("evidence names the voter's latest configuration", () => {
  const single = follower();
  single.receive(2, append(2, 2, 2, [change(2, 2)], 2));
  assert.equal(single.raft.evidence?.configurationIndex, 3);
});

test('a leader rejects evidence that differs in any field', () => {
  const { single, evidence } = leader();
  const { term } = evidence;
  const changes = [
    ...[{ voter: 1n }, { voter: 4n }, { leader: 3n }],
    ...[{ term: term - 1 }, { term: term + 1 }, { configurationIndex: 2 }],
  ];
  for (const changed of changes) assert.equal(single.raft.acceptsEvidence({ ...evidence, ...changed }), false);
  single.step({ kind: 'resign' });
  assert.equal(single.raft.acceptsEvidence(evidence), false);
});

test('a leader rejects evidence before it has committed an entry of its term', () => {
  const { single, evidence } = leader(3, { commitsBarrier: false });
  assert.equal(single.raft.acceptsEvidence(evidence), false);
});

test('a leader rejects all evidence during a membership change, and that of a standby afterwards', () => {
  const { single, evidence } = leader();
  single.step({ kind: 'change', request: 1, change: { kind: 'assign', id: 3n, role: 'standby' } });
  const { configurationIndex } = single.raft;
  const accepted = (): boolean[] =>
    [2n, 3n].map(voter => single.raft.acceptsEvidence({ ...evidence, voter, configurationIndex }));
  assert.deepEqual(accepted(), [false, false]);
  single.step({ kind: 'stored', index: configurationIndex });
  single.acknowledge(2, configurationIndex);
  assert.deepEqual(accepted(), [true, false]);
});

test('a leader rejects the evidence of a voter that has lost entries', () => {
  const { single, evidence } = leader();
  const { term, log } = single.raft;
  const rejection = { term, rejected: log.lastIndex, lastIndex: 1, features: undefined };
  // The first rejection could be a late response, and only makes the leader probe.
  for (let i = 0; i < 2; i++) single.receive(2, { kind: 'appendEntriesResult', ...rejection });
  assert.equal(single.raft.acceptsEvidence(evidence), false);
});
