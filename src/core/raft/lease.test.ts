/** When a leader may serve reads without a quorum round, and what its voters must not do meanwhile (design rules, "Leases"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeFeatures } from './features.ts';
import type { RequestVote } from './messages.ts';
import {
  append,
  change,
  ELECTION_TIMEOUT_MS,
  kinds,
  peer,
  sent,
  Single,
  type SingleOptions,
} from './raft.test.helpers.ts';
import type { RaftOutput } from './types.ts';

/** The feature word of dqlite-node members. C members send `undefined` or 0. */
const DQLITE_NODE = encodeFeatures(ELECTION_TIMEOUT_MS);

/** Node 1 is the leader. Nodes 2 and up, with these feature words, have responded to one probe. */
function leaderWith(words: readonly (bigint | undefined)[], options: SingleOptions = {}): Single {
  const single = new Single(options);
  single.lead();
  const last = single.raft.log.lastIndex;
  for (const [i, word] of words.entries()) single.acknowledge(2 + i, last, word);
  single.step({ kind: 'stored', index: last });
  const number = probeIn(single.step({ kind: 'read', request: 1 }));
  for (const [i, word] of words.entries()) answerProbe(single, 2 + i, number, word);
  return single;
}

function probeIn(outputs: readonly RaftOutput[]): number {
  const [probe] = sent(outputs).filter(({ message }) => message.kind === 'readProbe');
  assert.ok(probe?.message.kind === 'readProbe');
  return probe.message.number;
}

function answerProbe(single: Single, from: number, number: number, features: bigint | undefined): RaftOutput[] {
  const { term } = single.raft;
  return single.receive(from, { kind: 'readProbeResult', term, number, lastIndex: 2, features });
}

const hasLease = (single: Single): boolean => single.raft.hasLease(single.nowMs);

const vote = (term: number, candidate: number): RequestVote => ({
  kind: 'requestVote',
  term,
  candidate: BigInt(candidate),
  lastIndex: 99,
  lastTerm: term - 1,
  disruptLeader: false,
  preVote: false,
});

function grants(single: Single, from: number, message: RequestVote): boolean {
  const outputs = [...single.receive(from, message)];
  if (kinds(outputs).includes('storeTerm')) outputs.push(...single.step({ kind: 'termStored' }));
  const answers = sent(outputs).filter(({ message: answer }) => answer.kind === 'requestVoteResult');
  assert.equal(answers.length, 1);
  const answer = answers[0]!.message;
  return answer.kind === 'requestVoteResult' && answer.granted;
}

test('a lease lasts 0.8 election timeouts from the send time of the probe that a majority answered', () => {
  const single = leaderWith([DQLITE_NODE, DQLITE_NODE]);
  assert.equal(hasLease(single), true);
  single.nowMs += 0.8 * ELECTION_TIMEOUT_MS - 1;
  assert.equal(hasLease(single), true);
  single.nowMs += 1;
  assert.equal(hasLease(single), false);
});

test('leader leases can be disabled with an option', () => {
  const options = { settings: { leases: false } };
  assert.equal(hasLease(leaderWith([DQLITE_NODE, DQLITE_NODE], options)), false);
});

test('TimeoutNow ends leases for the rest of the term, even if the transfer fails', () => {
  const single = leaderWith([DQLITE_NODE, DQLITE_NODE]);
  const outputs = single.step({ kind: 'transfer', request: 7, target: 2n });
  assert.ok(kinds(outputs).includes('timeoutNow'));
  assert.equal(hasLease(single), false);
  for (let i = 0; i <= ELECTION_TIMEOUT_MS / 100; i++) {
    single.tick();
    for (const from of [2, 3]) single.acknowledge(from, 2, DQLITE_NODE);
  }
  const number = probeIn(single.step({ kind: 'read', request: 8 }));
  for (const from of [2, 3]) answerProbe(single, from, number, DQLITE_NODE);
  assert.equal(single.raft.role, 'leader');
  assert.equal(hasLease(single), false);
});

test('there is no lease while any voter is or may be a C node', () => {
  const others = [DQLITE_NODE, DQLITE_NODE, DQLITE_NODE];
  assert.equal(hasLease(leaderWith([...others, DQLITE_NODE], { voters: 5 })), true);
  assert.equal(hasLease(leaderWith([...others, undefined], { voters: 5 })), false, 'old');
  assert.equal(hasLease(leaderWith([...others, 0n], { voters: 5 })), false, 'C with the 32-byte result');
  assert.equal(hasLease(leaderWith(others, { voters: 5 })), false, 'no reply yet');
});

test('a leader lease ends at the first response from a C dqlite node that has replaced a member', () => {
  const single = leaderWith([DQLITE_NODE, DQLITE_NODE]);
  single.acknowledge(3, 2, undefined);
  assert.equal(hasLease(single), false);
  single.acknowledge(3, 2, DQLITE_NODE);
  assert.equal(hasLease(single), true);
});

test('a C dqlite voter prevents leader leases until its removal is committed', () => {
  const single = leaderWith([DQLITE_NODE, undefined]);
  single.step({ kind: 'change', request: 9, change: { kind: 'remove', id: 3n } });
  assert.equal(single.raft.configuration.servers.length, 2);
  assert.equal(hasLease(single), false);
  single.step({ kind: 'stored', index: 3 });
  single.acknowledge(2, 3, DQLITE_NODE);
  assert.equal(hasLease(single), true);
});

test('a voter with a different election timeout does not count towards the lease', () => {
  const other = encodeFeatures(ELECTION_TIMEOUT_MS / 2);
  assert.equal(hasLease(leaderWith([other, other])), false);
  assert.equal(hasLease(leaderWith([other, DQLITE_NODE])), true);
});

test('a response to a probe from an earlier term is ignored', () => {
  const single = leaderWith([DQLITE_NODE, DQLITE_NODE]);
  single.nowMs += ELECTION_TIMEOUT_MS;
  const number = probeIn(single.step({ kind: 'read', request: 2 }));
  const before = new Single({ term: 2, terms: [2] });
  before.lead();
  before.step({ kind: 'stored', index: 3 });
  before.acknowledge(2, 3, DQLITE_NODE);
  const others = [probeIn(before.step({ kind: 'read', request: 1 }))];
  before.nowMs += 100;
  others.push(probeIn(before.step({ kind: 'read', request: 2 })));
  assert.equal(others.includes(number), false);
  for (const other of others) assert.deepEqual(answerProbe(single, 2, other, DQLITE_NODE), []);
  assert.equal(hasLease(single), false);
});

test('a node that heard from a leader refuses to vote for an election timeout, even after it learns a later term', () => {
  const single = new Single();
  single.receive(2, append(1, 1, 1));
  // The response to a message that this node sent when it was the leader.
  single.receive(3, { kind: 'appendEntriesResult', term: 5, rejected: 1, lastIndex: 1, features: DQLITE_NODE });
  single.step({ kind: 'termStored' });
  assert.equal(single.raft.leader, undefined);
  assert.equal(grants(single, 3, vote(5, 3)), false);
  assert.equal(grants(single, 3, { ...vote(6, 3), preVote: true }), false);
  single.nowMs += ELECTION_TIMEOUT_MS - 1;
  assert.equal(grants(single, 3, vote(5, 3)), false);
  single.nowMs += 1;
  assert.equal(grants(single, 3, vote(5, 3)), true);
});

test('a node that recently heard from a leader still votes for that leader, or for its chosen successor', () => {
  const single = new Single();
  single.receive(2, append(1, 1, 1));
  assert.equal(grants(single, 3, { ...vote(2, 3), preVote: true }), false);
  assert.equal(grants(single, 2, { ...vote(2, 2), preVote: true }), true);
  assert.equal(grants(single, 3, { ...vote(2, 3), disruptLeader: true }), true);
});

test('a node that became the only voter through an uncommitted change waits one election timeout', () => {
  const settings = { leases: false };
  // The other nodes may use leases even though this one does not.
  const single = new Single({ term: 3, settings });
  single.receive(2, append(3, 1, 1, [change(3, 1)]));
  single.step({ kind: 'stored', index: 2 });
  const restarted = new Single({ term: 3, settings, uncommitted: { index: 2, voters: 1 }, terms: [3] });
  assert.equal(restarted.startRole, 'follower');
  const again = new Single({ term: 4, votedFor: 1n, settings, uncommitted: { index: 2, voters: 1 }, terms: [3, 4] });
  assert.equal(again.startRole, 'candidate', 'it voted for itself, so it has waited already');
});

test('a node that cannot write its log does not become a candidate, but votes when its leader is silent', () => {
  const single = new Single();
  single.receive(2, append(1, 1, 1));
  single.step({ kind: 'storeFailed' });
  for (let i = 0; i < 30; i++) single.tick();
  assert.equal(single.raft.role, 'follower');
  assert.equal(grants(single, 3, { ...vote(2, 3), preVote: true }), true);
  assert.equal(grants(single, 3, vote(2, 3)), true);
  assert.deepEqual(single.receive(3, append(2, 1, 1)).length > 0, true);
  assert.deepEqual(single.raft.leader, peer(3));
});
