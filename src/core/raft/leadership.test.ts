/** What a leader counts, what it waits for, and what the next leader must rediscover. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeFeatures } from './features.ts';
import type { AppendEntries, ReadProbeResult } from './messages.ts';
import type { RaftOutput } from './types.ts';
import { append, command, ELECTION_TIMEOUT_MS, kinds, offerSnapshot, peer, sent, Single } from './raft.test.helpers.ts';

const OURS = encodeFeatures(ELECTION_TIMEOUT_MS);
/** C dqlite 1.11.1 sends no feature word. */
const C_WORD = undefined;

test('a follower checks its log again against each new leader', () => {
  const single = new Single({ term: 2, terms: [2, 2, 2] });
  single.receive(2, append(2, 4, 2));
  single.receive(3, append(3, 2, 2, [], 4));
  single.step({ kind: 'termStored' });
  assert.equal(single.raft.commitIndex, 2);
});

test("the leader ignores a C node's acknowledgement of entries that the node has not matched", () => {
  const single = new Single({ term: 3, terms: [2, 2] });
  single.lead();
  single.step({ kind: 'stored', index: 4 });
  // Sent so far: a heartbeat at entry 3, and the barrier. The member's log has entries of another leader up to 9.
  single.receive(2, { kind: 'appendEntriesResult', term: 4, rejected: 3, lastIndex: 1, features: undefined });
  single.step({ kind: 'entriesRead', peer: 2n, firstIndex: 2, entries: [command(2)] });
  single.acknowledge(2, 9);
  assert.equal(single.raft.progress!.get(2n)!.match, 2);
  assert.equal(single.raft.commitIndex, 0);
});

test('the commit index for a C node stops at the entries that the message matches', () => {
  const commitIndexFor = (features: bigint | undefined): number => {
    const single = new Single({ term: 3, terms: [2, 2] });
    single.lead();
    single.step({ kind: 'stored', index: 4 });
    single.acknowledge(3, 4, OURS);
    // The member may have entries of another leader after entry 2.
    single.receive(2, { kind: 'appendEntriesResult', term: 4, rejected: 3, lastIndex: 1, features });
    const outputs = single.step({ kind: 'entriesRead', peer: 2n, firstIndex: 2, entries: [command(2)] });
    return (sent(outputs)[0]!.message as AppendEntries).commitIndex;
  };
  assert.deepEqual([commitIndexFor(undefined), commitIndexFor(OURS)], [2, 4]);
});

test("the leader verifies a C node's acknowledgement of a snapshot, instead of sending another for each lost message", () => {
  const single = new Single({ term: 3, terms: [2, 2] });
  single.lead();
  single.step({ kind: 'stored', index: 4 });
  single.acknowledge(3, 4, OURS);
  const progress = single.raft.progress!.get(2n)!;
  const LOST_MESSAGES = 3;
  for (let i = 0; i < LOST_MESSAGES; i++) progress.recordSent(1, 0, 0, 4);
  progress.startSnapshot(4);
  let verifications = 0;
  for (let outputs = single.acknowledge(2, 4); progress.match < 4; outputs = single.acknowledge(2, 4)) {
    assert.deepEqual(sent(outputs), [{ to: 2, message: append(4, 4, 4, [], 4) }]);
    verifications++;
  }
  assert.ok(verifications >= LOST_MESSAGES, `${verifications} messages`);
  assert.equal(progress.state, 'pipeline');
});

test('a restarted leader withholds from a C standby the entries before it joined, which may shrink a database', () => {
  const servers = (['voter', 'voter', 'standby'] as const).map((role, i) => ({ ...peer(i + 1), role }));
  const answerTo = (standbyLastIndex: number): string[] => {
    const single = new Single({ term: 2, terms: [2, 2, 2], committed: { index: 3, configuration: { servers } } });
    single.lead();
    const rejection = { term: 3, rejected: 4, lastIndex: standbyLastIndex, features: undefined };
    return kinds(single.receive(3, { kind: 'appendEntriesResult', ...rejection }));
  };
  assert.ok(answerTo(1).includes('takeSnapshot'));
  assert.ok(!answerTo(1).includes('readEntries'));
  assert.deepEqual(answerTo(3), ['readEntries']);
});

test('a silent previous leader counts as C dqlite unless it sent the cluster identity', () => {
  for (const from of [peer(3), { ...peer(3), isSameCluster: true }]) {
    const single = new Single();
    single.step({ kind: 'received', from, message: append(1, 1, 1) });
    single.lead();
    single.acknowledge(2, 2, OURS);
    assert.equal(single.raft.role, 'leader');
    assert.equal(single.raft.capabilities.hasLegacyMembers, !('isSameCluster' in from));
  }
});

test('a membership change waits until an entry of the current term is committed', () => {
  const single = new Single();
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  assert.deepEqual(single.step({ kind: 'change', request: 1, change: { kind: 'remove', id: 3n } }), []);
  const outputs = single.acknowledge(2, 2, OURS);
  assert.deepEqual(kinds(outputs).slice(0, 3), ['commit', 'append', 'configurationChanged']);
});

test('a membership change blocks other changes until it is committed', () => {
  const single = new Single();
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  single.acknowledge(2, 2, OURS);
  single.step({ kind: 'change', request: 1, change: { kind: 'remove', id: 3n } });
  const second = { kind: 'change', request: 2, change: { kind: 'add', ...peer(4) } } as const;
  assert.deepEqual(single.step(second), [{ kind: 'finished', request: 2, error: 'cannotChange' }]);
  single.step({ kind: 'stored', index: 3 });
  single.acknowledge(2, 3, OURS);
  assert.ok(kinds(single.step(second)).includes('append'));
});

test('a leader that removes itself does not count itself in quorums for reads, leases or commits', () => {
  const single = new Single();
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  for (const from of [2, 3]) single.acknowledge(from, 2, OURS);
  single.step({ kind: 'change', request: 1, change: { kind: 'remove', id: 1n } });
  single.step({ kind: 'stored', index: 3 });
  const [probe] = sent(single.step({ kind: 'read', request: 2 }));
  assert.ok(probe?.message.kind === 'readProbe');
  const answer: ReadProbeResult = { ...probe.message, kind: 'readProbeResult', lastIndex: 3, features: OURS };
  assert.deepEqual(kinds(single.receive(2, answer)), []);
  assert.equal(single.raft.hasLease(single.nowMs), false);
  single.acknowledge(2, 3, OURS);
  assert.equal(single.raft.commitIndex, 2);
  assert.deepEqual(kinds(single.receive(3, answer)), ['readFinished']);
  assert.equal(single.raft.hasLease(single.nowMs), true);
});

test('a leader answers no read before the barrier entry of its term is committed', () => {
  const single = new Single();
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  const [probe] = sent(single.step({ kind: 'read', request: 1 }));
  assert.ok(probe?.message.kind === 'readProbe');
  for (const from of [2, 3]) {
    const answer: ReadProbeResult = { ...probe.message, kind: 'readProbeResult', lastIndex: 1, features: OURS };
    assert.deepEqual(kinds(single.receive(from, answer)).includes('readFinished'), false);
  }
  assert.equal(single.raft.hasLease(single.nowMs), false);
  const outputs = single.acknowledge(2, 2, OURS);
  assert.deepEqual(
    kinds(outputs).filter(kind => kind === 'readFinished'),
    ['readFinished'],
  );
});

test('a leader that does not hear from a majority steps down', () => {
  const single = new Single({ voters: 5 });
  single.lead();
  let ticks = 0;
  while (single.raft.role === 'leader') {
    single.acknowledge(2, 1, OURS);
    single.tick();
    assert.ok(ticks++ <= ELECTION_TIMEOUT_MS / 100);
  }
  assert.equal(single.raft.role, 'follower');
});

test('a stalled snapshot transfer does not block the next snapshot', () => {
  const single = new Single({ term: 2 });
  assert.deepEqual(offerSnapshot(single), ['leaderChanged', 'receiveSnapshot']);
  assert.deepEqual(offerSnapshot(single), []);
  single.nowMs += ELECTION_TIMEOUT_MS - 1;
  single.step({ kind: 'snapshotProgress', from: peer(2) });
  single.nowMs += ELECTION_TIMEOUT_MS - 1;
  assert.deepEqual(offerSnapshot(single), []);
  single.nowMs += 1;
  assert.deepEqual(offerSnapshot(single), ['receiveSnapshot']);
});

test('a server that catches up during a leadership transfer is promoted after the transfer fails', () => {
  const single = new Single({ settings: { seed: 3 } });
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  for (const from of [2, 3]) single.acknowledge(from, 2, OURS);
  single.step({ kind: 'change', request: 1, change: { kind: 'add', ...peer(4) } });
  single.step({ kind: 'stored', index: 3 });
  for (const from of [2, 3]) single.acknowledge(from, 3, OURS);
  single.step({ kind: 'change', request: 2, change: { kind: 'assign', id: 4n, role: 'voter' } });
  single.step({ kind: 'transfer', request: 3, target: 2n });
  single.acknowledge(4, 3, OURS);
  assert.equal(single.raft.configuration.servers.length, 4);
  const finished: unknown[] = [];
  for (let i = 0; i <= ELECTION_TIMEOUT_MS / 100 + 1; i++) {
    for (const output of single.tick()) if (output.kind === 'finished') finished.push([output.request, output.error]);
    for (const from of [2, 3, 4]) single.acknowledge(from, single.raft.log.lastIndex, OURS);
  }
  assert.deepEqual(finished, [[3, 'noConnection']]);
  assert.equal(single.raft.configuration.servers.find(({ id }) => id === 4n)?.role, 'voter');
});

/** A leader that has handed over to voter 2 and voted for it. */
function handedOver(): { single: Single; outputs: RaftOutput[] } {
  const single = new Single();
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  for (const from of [2, 3]) single.acknowledge(from, 2, OURS);
  const asked = single.step({ kind: 'transfer', request: 7, target: 2n });
  assert.ok(kinds(asked).includes('timeoutNow'));
  const term = single.raft.term + 1;
  const log = { lastIndex: 2, lastTerm: term - 1 };
  const vote = { kind: 'requestVote', term, candidate: 2n, ...log, disruptLeader: true, preVote: false } as const;
  const outputs = [...single.receive(2, vote), ...single.step({ kind: 'termStored' })];
  assert.equal(single.raft.role, 'follower');
  return { single, outputs };
}

const finishedIn = (outputs: readonly RaftOutput[]): unknown[] =>
  outputs.flatMap(output => (output.kind === 'finished' ? [[output.request, output.error]] : []));

test('a leadership transfer completes when the next leader is known', () => {
  const { single, outputs } = handedOver();
  assert.deepEqual(finishedIn(outputs), []);
  assert.deepEqual(finishedIn(single.receive(2, append(single.raft.term, 2, single.raft.term - 1))), [[7, undefined]]);
});

test('a leadership transfer returns after an election timeout if there is no new leader', () => {
  const { single } = handedOver();
  single.nowMs += ELECTION_TIMEOUT_MS - 200;
  assert.deepEqual(finishedIn(single.tick()), []);
  assert.deepEqual(finishedIn(single.tick()), [[7, undefined]]);
});

test('an offline server does not block other membership changes for long', () => {
  const single = new Single();
  single.lead();
  const commit = (): void => {
    const { lastIndex } = single.raft.log;
    single.step({ kind: 'stored', index: lastIndex });
    for (const from of [2, 3]) single.acknowledge(from, lastIndex, OURS);
  };
  commit();
  single.step({ kind: 'change', request: 1, change: { kind: 'add', ...peer(4) } });
  commit();
  single.step({ kind: 'change', request: 2, change: { kind: 'assign', id: 4n, role: 'voter' } });
  const startMs = single.nowMs;
  let finished: RaftOutput | undefined;
  while (finished === undefined && single.nowMs - startMs < 12_000) {
    finished = single.tick().find(({ kind }) => kind === 'finished');
    commit();
  }
  assert.deepEqual(finished, { kind: 'finished', request: 2, error: 'noConnection' });
  assert.ok(single.nowMs - startMs > 10_000);
});

test('a member that cannot apply multi-part transactions receives the preceding entries, then a snapshot', () => {
  const isPart = (data: Uint8Array): boolean => data[0] === 9;
  const single = new Single({ settings: { isPart } });
  single.lead();
  assert.ok(single.raft.capabilities.acceptsExtensions, 'members that have not replied do not count');
  single.step({ kind: 'stored', index: 2 });
  single.acknowledge(2, 2, OURS);
  assert.ok(single.raft.capabilities.acceptsExtensions);
  const entries = [1, 9, 1].map(value => ({ type: 'command', data: command(0, value).data }) as const);
  const sentTo = (outputs: readonly RaftOutput[], to: number): number[] =>
    sent(outputs).flatMap(({ to: receiver, message }) =>
      receiver === to && message.kind === 'appendEntries' ? [message.entries.length] : [],
    );
  assert.deepEqual(sentTo(single.step({ kind: 'propose', entries }), 2), [3]);
  // Member 3 responds for the first time, as C dqlite.
  assert.deepEqual(sentTo(single.acknowledge(3, 2, C_WORD), 3), [1], 'the entry before the part');
  assert.ok(!single.raft.capabilities.acceptsExtensions);
  single.step({ kind: 'stored', index: 5 });
  single.acknowledge(2, 5, OURS);
  const outputs = single.acknowledge(3, 3, C_WORD);
  assert.deepEqual(
    outputs.find(({ kind }) => kind === 'takeSnapshot'),
    { kind: 'takeSnapshot', index: 4 },
  );
  const { configuration } = single.raft;
  const snapshot = { index: 5, term: single.raft.term, configuration, configurationIndex: 1 };
  single.step({ kind: 'snapshotTaken', snapshot, firstIndex: 1 });
  assert.ok(kinds(single.tick()).includes('sendSnapshot'));
});

test('a member that cannot apply a fork receives the entries before the fork, then a snapshot', () => {
  const single = new Single({ settings: { isPart: data => data[0] === 9, isFork: data => data[0] === 8 } });
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  single.acknowledge(2, 2, OURS);
  assert.ok(single.raft.capabilities.acceptsExtensions);
  single.step({
    kind: 'propose',
    entries: [1, 8, 1].map(value => ({ type: 'command', data: command(0, value).data })),
  });
  const [first] = sent(single.acknowledge(3, 2, C_WORD));
  assert.equal(first!.message.kind === 'appendEntries' && first!.message.entries.length, 1);
  assert.ok(!single.raft.capabilities.acceptsExtensions);
  const wanted = single.acknowledge(3, 3, C_WORD).find(({ kind }) => kind === 'takeSnapshot');
  assert.deepEqual(wanted, { kind: 'takeSnapshot', index: 4 });
});

test('a damaged member gets a snapshot instead of the next entry, unless the leader needs it to commit', () => {
  const single = new Single();
  const damaged = OURS | 16n;
  const entriesTo3 = (outputs: readonly RaftOutput[]): number =>
    sent(outputs).filter(
      ({ to, message }) => to === 3 && message.kind === 'appendEntries' && message.entries.length > 0,
    ).length;
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  single.acknowledge(3, 2, damaged);
  assert.ok(!kinds(single.tick()).includes('append'), 'member 2 has not replied');
  single.acknowledge(2, 2, OURS);
  const begun = single.tick();
  assert.deepEqual(
    begun.find(({ kind }) => kind === 'takeSnapshot'),
    { kind: 'takeSnapshot', index: 3 },
  );
  assert.equal(entriesTo3(begun), 0);
  single.step({ kind: 'stored', index: 3 });
  single.step({ kind: 'unreachable', peer: 2n });
  assert.equal(entriesTo3(single.tick()), 1);
  single.acknowledge(3, 3, damaged);
  assert.equal(single.raft.commitIndex, 3);
});

test('a damaged member gets entries again if the quorum is lost while its snapshot is being sent', () => {
  const single = new Single();
  const damaged = OURS | 16n;
  single.lead();
  single.step({ kind: 'stored', index: 2 });
  single.acknowledge(3, 2, damaged);
  single.acknowledge(2, 2, OURS);
  single.tick();
  single.step({ kind: 'stored', index: 3 });
  single.acknowledge(2, 3, OURS);
  const { committedConfiguration: configuration, committedConfigurationIndex: configurationIndex, term } = single.raft;
  single.step({
    kind: 'snapshotTaken',
    snapshot: { index: 3, term, configuration, configurationIndex },
    firstIndex: 1,
  });
  single.tick();
  const member = single.raft.progress!.get(3n)!;
  assert.equal(member.state, 'snapshot');
  single.step({ kind: 'unreachable', peer: 2n });
  single.tick();
  assert.equal(member.state, 'snapshot', 'member 2 may only be reconnecting');
  for (let ticks = 0; ticks < 30 && member.state === 'snapshot'; ticks++) {
    single.acknowledge(3, 2, damaged);
    single.tick();
  }
  assert.equal(single.raft.role, 'leader');
  assert.deepEqual([member.state, member.repairIndex], ['probe', 0]);
});

test('the leader keeps applied entries in memory only while a member still needs them, except for the newest entry', () => {
  const single = new Single();
  const { raft } = single;
  single.lead();
  const entries = Array.from({ length: 10 }, () => ({ type: 'command', data: new Uint8Array(100_000) }) as const);
  single.step({ kind: 'propose', entries });
  const { lastIndex } = raft.log;
  const keptAfter = (member: number, match: number): number => {
    single.acknowledge(member, match, OURS);
    while (raft.evictOldestData(raft.commitIndex) !== undefined);
    return lastIndex - raft.log.firstCachedIndex + 1;
  };
  single.step({ kind: 'stored', index: lastIndex });
  assert.ok(keptAfter(2, lastIndex) >= 10);
  assert.equal(keptAfter(3, lastIndex - 6), 6);
  assert.equal(keptAfter(3, lastIndex), 2);
});

test('a leader reports why it has lost its role', () => {
  const reasonsIn = (outputs: readonly RaftOutput[]): unknown[] =>
    outputs.flatMap(output => (output.kind === 'roleChanged' ? [output.reason] : []));
  const causes: Record<string, (single: Single) => readonly RaftOutput[]> = {
    'higher-term': single => [...single.receive(2, append(9, 1, 1)), ...single.step({ kind: 'termStored' })],
    'no-quorum': single => Array.from({ length: ELECTION_TIMEOUT_MS / 100 + 1 }, () => [...single.tick()]).flat(),
    'failed-append': single => single.step({ kind: 'storeFailed' }),
    'hung-disk': single => single.step({ kind: 'resign', reason: 'hung-disk' }),
  };
  for (const [reason, cause] of Object.entries(causes)) {
    const single = new Single();
    assert.deepEqual(reasonsIn(single.lead()), [undefined]);
    assert.deepEqual(reasonsIn(cause(single)), [reason]);
  }
  assert.deepEqual(reasonsIn(handedOver().outputs), ['requested']);
});
