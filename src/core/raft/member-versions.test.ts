/** What a leader sends to a member whose version is unknown or changes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeFeatures } from './features.ts';
import { PeerProgress } from './progress.ts';
import { command, ELECTION_TIMEOUT_MS, kinds, sent, Single } from './raft.test.helpers.ts';
import type { RaftOutput } from './types.ts';

const OURS = encodeFeatures(ELECTION_TIMEOUT_MS);
/** The feature word of C dqlite 1.17.3, which cannot shrink databases, and of 1.18.3, which can. */
const C = 0n;
const BARRIER = 4;

const probesIn = (outputs: RaftOutput[]): number[] =>
  outputs.flatMap(output => (output.kind === 'probeShrinking' ? [output.probe] : []));
const appendsIn = (outputs: RaftOutput[]) =>
  sent(outputs).flatMap(({ to, message }) => (to === 2 && message.kind === 'appendEntries' ? [message] : []));

/** A leader that has committed its barrier with member 3. The methods act as member 2, which has not replied yet. */
class Leading extends Single {
  constructor() {
    super({ term: 3, terms: [2, 2] });
    this.lead();
    this.step({ kind: 'stored', index: BARRIER });
    this.acknowledge(3, BARRIER, OURS);
  }

  get mayShrink(): boolean {
    return !this.raft.capabilities.hasLegacyMembers;
  }

  reply(features: bigint | undefined): RaftOutput[] {
    return this.acknowledge(2, BARRIER, features);
  }

  /** Makes the leader read entry 3 from its disk. */
  reject(features: bigint | undefined): RaftOutput[] {
    return this.receive(2, { kind: 'appendEntriesResult', term: this.raft.term, rejected: 3, lastIndex: 3, features });
  }

  disconnect(): void {
    this.step({ kind: 'unreachable', peer: 2n });
  }

  answer(outputs: RaftOutput[], canShrink: boolean | undefined): void {
    const probes = probesIn(outputs);
    assert.equal(probes.length, 1);
    this.step({ kind: 'shrinkingProbed', peer: 2n, probe: probes[0]!, canShrink });
  }
}

test('does not probe dqlite-node members, or C members without a feature word', () => {
  const signatureOnly = 0xd7n << 56n;
  for (const features of [OURS, signatureOnly, undefined]) {
    const leader = new Leading();
    assert.deepEqual(probesIn(leader.reply(features)), []);
    assert.equal(leader.mayShrink, features !== undefined);
  }
});

test('allows shrinking only after a positive probe, and retries only a probe without a response', () => {
  for (const canShrink of [true, false, undefined]) {
    const leader = new Leading();
    const outputs = leader.reply(C);
    assert.deepEqual(probesIn(leader.reply(C)), []);
    assert.equal(leader.mayShrink, false);
    leader.answer(outputs, canShrink);
    assert.equal(leader.mayShrink, canShrink === true);
    assert.deepEqual(probesIn(leader.reply(0x4000_0001n)), [], 'cowsql reports its disk space in the word');
    leader.nowMs += 5000;
    assert.equal(probesIn(leader.reply(C)).length, canShrink === undefined ? 1 : 0);
  }
});

test('ignores the result of a probe from before a reconnection', () => {
  for (const isBack of [false, true]) {
    const leader = new Leading();
    const stale = leader.reply(C);
    leader.disconnect();
    if (isBack) leader.reply(C);
    leader.answer(stale, true);
    assert.equal(leader.mayShrink, false);
  }
});

test('ignores the result of a probe from an earlier leadership', () => {
  const leader = new Leading();
  const stale = leader.reply(C);
  leader.step({ kind: 'resign' });
  leader.lead();
  leader.acknowledge(3, BARRIER, OURS);
  const current = leader.reply(C);
  leader.answer(stale, true);
  assert.equal(leader.mayShrink, false);
  leader.answer(current, true);
  assert.equal(leader.mayShrink, true);
});

test('a restarted C member gets a missed shrinking entry or a snapshot, as a new probe decides', () => {
  for (const canShrink of [true, false, undefined]) {
    const leader = new Leading();
    leader.answer(leader.reply(C), true);
    leader.disconnect();
    assert.equal(leader.mayShrink, true);
    const waiting = [
      ...leader.step({ kind: 'propose', entries: [{ type: 'command', data: new Uint8Array(8), shrinks: true }] }),
      ...leader.tick(),
      ...leader.reply(C),
      ...leader.tick(),
    ];
    assert.deepEqual(appendsIn(waiting), []);
    assert.ok(!kinds(waiting).includes('takeSnapshot'));
    leader.answer(waiting, canShrink);
    const outputs = leader.tick();
    assert.equal(appendsIn(outputs).length, canShrink === true ? 1 : 0);
    assert.equal(kinds(outputs).includes('takeSnapshot'), canShrink !== true);
  }
});

test('withholds a shrinking entry from a member that restarted while the entry was read from disk', () => {
  const leader = new Leading();
  leader.step({ kind: 'shrunk', index: 3 });
  assert.ok(kinds(leader.reject(OURS)).includes('readEntries'));
  leader.disconnect();
  leader.reject(C);
  // Sending is not paused, so only the member's version can withhold the entry.
  leader.raft.progress!.get(2n)!.enterProbeState(3);
  assert.deepEqual(appendsIn(leader.step({ kind: 'entriesRead', peer: 2n, firstIndex: 3, entries: [command(2)] })), []);
});

test('sends a commit index beyond the matched entries only to a connected dqlite-node member', () => {
  const commitsIn = (outputs: RaftOutput[]): number[] => appendsIn(outputs).map(({ commitIndex }) => commitIndex);
  const c = new Leading();
  c.reject(C);
  assert.deepEqual(commitsIn(c.tick()), [2]);
  const ours = new Leading();
  ours.reject(OURS);
  assert.deepEqual(commitsIn(ours.tick()), [BARRIER]);
  ours.disconnect();
  assert.deepEqual(commitsIn(ours.tick()), []);
  ours.receive(2, { kind: 'readProbeResult', term: ours.raft.term, number: 0, lastIndex: 3, features: C });
  assert.deepEqual(commitsIn(ours.tick()), [2]);
});

test('the software of a member is unknown before its first reply, and then follows the signature of its last reply', () => {
  const progress = new PeerProgress({ id: 2n, address: 'n2' }, 1);
  assert.equal(progress.isDqliteNode, undefined);
  const reported = [undefined, OURS, 0xb20dn, 0xd7n << 56n].map(word => {
    progress.recordFeatures(word);
    return progress.isDqliteNode;
  });
  assert.deepEqual(reported, [false, true, false, true]);
});
