/** Which nodes hold back in an election, and when a candidate tries again. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeFeatures } from './features.ts';
import { append, command, ELECTION_TIMEOUT_MS, kinds, peer, sent, Single } from './raft.test.helpers.ts';

/** Returns the whole election timeouts that pass until the node asks for votes. */
function timeoutsUntilCampaign(single: Single): number {
  const startMs = single.nowMs;
  while (!sent(single.tick()).some(({ message }) => message.kind === 'requestVote'));
  return Math.floor((single.nowMs - startMs - 1) / ELECTION_TIMEOUT_MS);
}

test('a follower campaigns later the worse its disk is', () => {
  const timeouts = (['healthy', 'impaired', 'unwritable'] as const).map(state => {
    const single = new Single();
    single.step({ kind: 'diskChanged', disk: { state, latencyMs: 1 } });
    single.receive(2, append(1, 1, 1));
    return timeoutsUntilCampaign(single);
  });
  assert.deepEqual(timeouts, [1, 2, 3]);
});

test('a leader that has lost its quorum campaigns after its followers, but only once', () => {
  const single = new Single();
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  while (single.raft.role === 'leader') single.tick();
  assert.equal(timeoutsUntilCampaign(single), 2);
  assert.equal(timeoutsUntilCampaign(single), 1);
});

test('a very slow voter grants a pre-vote only after three election timeouts', () => {
  const single = new Single();
  single.step({ kind: 'diskChanged', disk: { state: 'healthy', latencyMs: 2000 } });
  single.receive(2, append(1, 1, 1));
  const startMs = single.nowMs;
  const request = { term: 2, candidate: 3n, lastIndex: 1, lastTerm: 1, disruptLeader: false, preVote: true };
  const isGranted = (): boolean =>
    sent(single.receive(3, { kind: 'requestVote', ...request })).some(
      ({ message }) => 'granted' in message && message.granted,
    );
  while (!isGranted()) single.tick();
  assert.equal(single.nowMs - startMs, 3 * ELECTION_TIMEOUT_MS);
});

test('a candidate retries within an election timeout after a split vote', () => {
  const single = new Single();
  single.tickUntilOutput();
  single.receive(2, { kind: 'requestVoteResult', term: 2, granted: true, preVote: true });
  single.step({ kind: 'termStored' });
  single.receive(2, { kind: 'requestVoteResult', term: 2, granted: false, preVote: false });
  assert.equal(timeoutsUntilCampaign(single), 0);
});

test('a candidate asks a lagging voter that campaigns for its pre-vote again, but only while it needs one', () => {
  const single = new Single({ voters: 5 });
  function requestsAfterCampaign(from: number, log = { lastIndex: 0, lastTerm: 0 }) {
    const request = { term: 2, candidate: BigInt(from), ...log, disruptLeader: false, preVote: true };
    const outputs = single.receive(from, { kind: 'requestVote', ...request });
    return sent(outputs).filter(({ message }) => message.kind === 'requestVote');
  }
  const grant = (from: number) =>
    single.receive(from, { kind: 'requestVoteResult', term: 2, granted: true, preVote: true });
  assert.deepEqual(requestsAfterCampaign(2), [], 'as a follower');
  const [firstRequest] = sent(single.tickUntilOutput());
  assert.deepEqual(requestsAfterCampaign(2), [firstRequest]);
  assert.deepEqual(requestsAfterCampaign(2, { lastIndex: 1, lastTerm: 1 }), [], 'if the logs are equal');
  grant(2);
  assert.deepEqual(requestsAfterCampaign(2), [], 'after the pre-vote was granted');
  grant(3);
  single.step({ kind: 'termStored' });
  assert.deepEqual(requestsAfterCampaign(4), [], 'during the election');
});

const resignation = (term: number) => ({ kind: 'timeoutNow', term, lastIndex: 0, lastTerm: 0 }) as const;

function grantsPreVote(single: Single): boolean {
  const request = { term: 9, candidate: 3n, lastIndex: 1, lastTerm: 1, disruptLeader: false, preVote: true };
  const [response] = sent(single.receive(3, { kind: 'requestVote', ...request }));
  return response?.message.kind === 'requestVoteResult' && response.message.granted;
}

test('a leader announces its resignation to the dqlite-node voters that it does not ask to take over', () => {
  const single = new Single({ voters: 5 });
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  single.acknowledge(2, 2, undefined);
  for (const from of [3, 4, 5]) single.acknowledge(from, 2, encodeFeatures(from === 3 ? 0 : ELECTION_TIMEOUT_MS));
  const timeouts = sent(single.step({ kind: 'resign' })).flatMap(({ to, message }) =>
    message.kind === 'timeoutNow' ? [`${to}: ${message.lastIndex}`] : [],
  );
  assert.deepEqual(timeouts, ['5: 2', '3: 0', '4: 0']);
});

test('a follower whose leader has resigned votes at once, and campaigns within an election timeout', () => {
  const single = new Single();
  single.receive(2, append(1, 1, 1));
  assert.deepEqual(single.receive(2, resignation(1)), []);
  assert.equal(grantsPreVote(single), true);
  assert.equal(timeoutsUntilCampaign(single), 0);
  single.receive(3, { kind: 'requestVoteResult', term: 2, granted: true, preVote: true });
  assert.equal(single.raft.term, 3, "it skips the successor's term");
});

test('a follower with a slow disk keeps its timeout when its leader resigns', () => {
  const single = new Single();
  single.step({ kind: 'diskChanged', disk: { state: 'healthy', latencyMs: ELECTION_TIMEOUT_MS / 5 } });
  single.receive(2, append(1, 1, 1));
  single.receive(2, resignation(1));
  assert.equal(timeoutsUntilCampaign(single), 1);
});

test('a follower ignores the resignation of another node, or from another term', () => {
  const single = new Single({ term: 2 });
  single.receive(2, append(2, 1, 1));
  single.receive(3, resignation(2));
  single.receive(2, resignation(1));
  assert.equal(grantsPreVote(single), false);
  assert.equal(timeoutsUntilCampaign(single), 1);
});

test('a follower that has voted for the successor of a resigned leader gives it a whole election timeout', () => {
  const single = new Single();
  single.receive(2, append(1, 1, 1));
  single.receive(2, resignation(1));
  const request = { term: 2, candidate: 3n, lastIndex: 1, lastTerm: 1, disruptLeader: true, preVote: false };
  single.receive(3, { kind: 'requestVote', ...request });
  single.step({ kind: 'termStored' });
  assert.equal(timeoutsUntilCampaign(single), 1);
});

test('a node skips terms only until it has followed a leader or led', () => {
  const skippedBy = (single: Single): number => {
    const { term } = single.raft;
    while (!kinds(single.tick()).includes('requestVote'));
    single.receive(2, { kind: 'requestVoteResult', term: term + 1, granted: true, preVote: true });
    single.step({ kind: 'termStored' });
    return single.raft.term - term - 1;
  };
  const started = new Single({ settings: { mayBeOldCopy: true } });
  assert.ok(skippedBy(started) > 0);
  assert.ok(skippedBy(started) > 0, 'after a lost election');
  started.receive(2, { kind: 'requestVoteResult', term: started.raft.term, granted: true, preVote: false });
  started.step({ kind: 'stored', index: 2 });
  assert.equal(started.raft.role, 'leader');
  assert.equal(skippedBy(started), 0);

  const follower = new Single({ settings: { mayBeOldCopy: true } });
  follower.receive(2, append(1, 1, 1));
  assert.equal(skippedBy(follower), 0);
});

test('a follower records a conflict with a committed entry, even a compacted one, until a leader has that entry', () => {
  for (const firstIndex of [1, 4]) {
    const single = new Single({ term: 2, terms: [2, 2] });
    single.receive(2, append(2, 3, 2, [], 3));
    const snapshot = { index: 3, term: 2, configuration: single.raft.configuration, configurationIndex: 1 };
    single.step({ kind: 'snapshotTaken', snapshot, firstIndex });
    assert.ok(kinds(single.receive(3, append(9, 1, 1, [command(9)]))).includes('violation'));
    assert.deepEqual(single.raft.conflict, { leader: peer(3), index: 2 });
    single.receive(3, append(9, 1, 1));
    assert.equal(single.raft.conflict?.index, 2);
    single.receive(2, append(10, 3, 2));
    assert.equal(single.raft.conflict, undefined);
  }
});
