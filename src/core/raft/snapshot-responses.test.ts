/** A leader that has sent a snapshot sends only liveness probes until it gets a response. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { append, ELECTION_TIMEOUT_MS, kinds, peer, sent, Single, snapshotFor } from './raft.test.helpers.ts';

/** A follower of node 2, which has started to send it the snapshot at index 9. */
class Receiver extends Single {
  constructor() {
    super({ term: 2, settings: { leases: false } });
    this.snapshot('snapshotOffered', 9);
  }

  snapshot(kind: 'snapshotOffered' | 'snapshotReceived' | 'snapshotNotReceived', lastIndex: number, from = 2): void {
    this.step({ kind, from: peer(from), message: { ...snapshotFor(this), term: from, lastIndex } });
    if (from > 2 && kind === 'snapshotOffered') this.step({ kind: 'termStored' });
  }

  install(): void {
    this.snapshot('snapshotReceived', 9);
    this.step({ kind: 'snapshotInstalled' });
  }

  /** Returns the responses to snapshots that a liveness probe causes. Node N leads term N. */
  probe(from = 2): string[] {
    return sent(this.receive(from, { kind: 'readProbe', term: from, number: 0 })).flatMap(({ message }) => {
      if (message.kind !== 'appendEntriesResult') return [];
      return message.rejected > 0 ? `rejects ${message.rejected}` : `has ${message.lastIndex}`;
    });
  }
}

test('a follower repeats its acknowledgement of a snapshot until the leader continues after it', () => {
  const follower = new Receiver();
  follower.snapshot('snapshotReceived', 9);
  assert.deepEqual(follower.probe(), [], 'the snapshot is not installed yet');
  follower.step({ kind: 'snapshotInstalled' });
  follower.receive(2, append(2, 1, 1));
  assert.deepEqual(follower.probe(), ['has 9'], 'that message was sent before the snapshot');
  follower.receive(2, append(2, 9, 2));
  assert.deepEqual(follower.probe(), []);
  follower.snapshot('snapshotOffered', 9);
  assert.deepEqual(follower.probe(), ['has 9'], 'the follower already has this snapshot');
});

test("a new leader gets no response to its predecessor's snapshots", () => {
  const follower = new Receiver();
  follower.snapshot('snapshotOffered', 12);
  follower.install();
  follower.probe(3);
  assert.deepEqual(kinds(follower.step({ kind: 'termStored' })), ['readProbeResult']);
  assert.deepEqual(follower.probe(3), []);
});

test('a snapshot that is offered during the transfer of an older one is rejected once, after the installation', () => {
  const follower = new Receiver();
  follower.snapshot('snapshotOffered', 12);
  assert.deepEqual(follower.probe(), []);
  follower.snapshot('snapshotReceived', 9);
  assert.deepEqual(follower.probe(), []);
  follower.step({ kind: 'snapshotInstalled' });
  assert.deepEqual(follower.probe(), ['has 9', 'rejects 12']);
  assert.deepEqual(follower.probe(), ['has 9']);
});

test('an ignored snapshot is not rejected if the same one has been installed', () => {
  const follower = new Receiver();
  follower.snapshot('snapshotOffered', 9);
  follower.install();
  assert.deepEqual(follower.probe(), ['has 9']);
});

test('an ignored snapshot is rejected if the follower has lost its leader during the installation', () => {
  const follower = new Receiver();
  follower.snapshot('snapshotReceived', 9);
  follower.snapshot('snapshotOffered', 12);
  follower.step({ kind: 'leaderGone', leader: 2n });
  assert.equal(follower.raft.leader, undefined);
  follower.step({ kind: 'snapshotInstalled' });
  assert.deepEqual(follower.probe(), ['has 9', 'rejects 12']);
});

test('an ignored snapshot is rejected if the first transfer fails, unless that has rejected the same index', () => {
  for (const [index, expected] of [
    [12, ['rejects 12']],
    [9, []],
  ] as const) {
    const follower = new Receiver();
    follower.snapshot('snapshotOffered', index);
    follower.snapshot('snapshotNotReceived', 9);
    assert.deepEqual(follower.probe(), expected);
  }
});

test('an ignored snapshot is rejected if the first transfer stalls', () => {
  const follower = new Receiver();
  follower.snapshot('snapshotOffered', 9);
  follower.nowMs += ELECTION_TIMEOUT_MS - 1;
  assert.deepEqual(follower.probe(), []);
  follower.nowMs += 1;
  assert.deepEqual(follower.probe(), ['rejects 9']);
});

test('a slow sync does not count as a stalled transfer', () => {
  const follower = new Receiver();
  follower.snapshot('snapshotOffered', 9);
  follower.step({ kind: 'snapshotSyncing', from: peer(2) });
  follower.nowMs += 3 * ELECTION_TIMEOUT_MS;
  assert.deepEqual(follower.probe(), []);
  follower.install();
  assert.deepEqual(follower.probe(), ['has 9']);
});

test("a new leader's snapshot is rejected if it arrives during the installation of its predecessor's", () => {
  const follower = new Receiver();
  follower.snapshot('snapshotOffered', 12, 3);
  follower.snapshot('snapshotReceived', 9);
  follower.snapshot('snapshotReceived', 12, 3);
  follower.step({ kind: 'snapshotInstalled' });
  assert.deepEqual(follower.probe(3), ['has 9', 'rejects 12']);
});
