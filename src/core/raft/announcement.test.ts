/** How followers that serve local reads learn of commits (design rules, "Local reads"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeFeatures, flagsOf, hasFlag } from './features.ts';
import { append, ELECTION_TIMEOUT_MS, sent, Single } from './raft.test.helpers.ts';

const SILENT = encodeFeatures(ELECTION_TIMEOUT_MS);
const READ = encodeFeatures(ELECTION_TIMEOUT_MS, true);
const COMMAND = { type: 'command', data: new Uint8Array(8) } as const;

/** Node 1 is the leader and has committed its barrier. Clients read the replica on node 3. */
function leader(): Single {
  const single = new Single();
  single.lead();
  const last = single.raft.log.lastIndex;
  single.step({ kind: 'stored', index: last });
  single.acknowledge(2, last, SILENT);
  single.acknowledge(3, last, READ);
  return single;
}

/** Writes an entry that node 2 acknowledges, so that it is committed. */
function write(single: Single): number {
  single.step({ kind: 'propose', entries: [COMMAND] });
  const index = single.raft.log.lastIndex;
  single.step({ kind: 'stored', index });
  single.acknowledge(2, index, SILENT);
  assert.equal(single.raft.commitIndex, index);
  return index;
}

test('the leader sends a new commit index once to each follower that has requested commit announcements', () => {
  const single = leader();
  const index = write(single);
  assert.equal(single.raft.hasUnannouncedCommit, true);
  const { term } = single.raft;
  const message = append(term, index, term, [], index);
  assert.deepEqual(sent(single.step({ kind: 'announce', index })), [{ to: 3, message }]);
  assert.equal(single.raft.hasUnannouncedCommit, false);
  assert.deepEqual(single.step({ kind: 'announce', index }), []);
});

test('the leader sends no commit announcement if new entries carry the commit index first', () => {
  const single = leader();
  const index = write(single);
  single.step({ kind: 'propose', entries: [COMMAND] });
  assert.equal(single.raft.hasUnannouncedCommit, false);
  assert.deepEqual(single.step({ kind: 'announce', index }), []);
});

test('a scheduled commit announcement is skipped if a later entry has already carried that commit index', () => {
  const single = leader();
  const first = write(single);
  const second = write(single);
  assert.deepEqual(single.step({ kind: 'announce', index: first }), [], 'the second entry has carried the first index');
  assert.equal(single.raft.hasUnannouncedCommit, true);
  assert.equal(single.step({ kind: 'announce', index: second }).length, 1);
});

test('the leader announces no commits if no follower requests announcements', () => {
  const single = new Single();
  single.lead();
  const last = single.raft.log.lastIndex;
  single.step({ kind: 'stored', index: last });
  for (const [from, features] of [
    [2, SILENT],
    [3, undefined],
  ] as const)
    single.acknowledge(from, last, features);
  const index = write(single);
  assert.equal(single.raft.hasUnannouncedCommit, false);
  assert.deepEqual(single.step({ kind: 'announce', index }), []);
});

test("a follower's responses indicate whether its replica has readers", () => {
  const single = new Single();
  const asks = (): boolean => {
    const [answer] = sent(single.receive(2, append(1, 1, 1)));
    assert.ok(answer?.message.kind === 'appendEntriesResult');
    return hasFlag(flagsOf(answer.message.features), 'wantsCommitAnnouncements');
  };
  assert.equal(asks(), false);
  single.step({ kind: 'wantCommits', isWanted: true });
  assert.equal(asks(), true);
  single.step({ kind: 'wantCommits', isWanted: false });
  assert.equal(asks(), false);
});
