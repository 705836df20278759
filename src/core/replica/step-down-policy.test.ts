import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../base/lib/bytes.ts';
import {
  decideOnStarvation,
  decideOnTick,
  INITIAL_MEMORY,
  waitsForSlowLink,
  type LeaderFacts,
  type VoterFacts,
} from './step-down-policy.ts';

type Voter = Partial<VoterFacts>;
type Leader = Partial<LeaderFacts>;

const diskOf = (latencyMs: number) => ({ disk: { state: 'healthy', latencyMs } }) as const;
const full = (isExhausted: boolean) =>
  ({ disk: { state: 'unwritable', latencyMs: 1, spareBytes: 8 * MIB, isExhausted } }) as const;
const HEALTHY = { ...diskOf(1), isDamaged: false };
const UNWRITABLE = { disk: { state: 'unwritable', latencyMs: 1 } } as const;
const SILENT = { silentMs: 3000 };
const FAULTY = { ...UNWRITABLE, fault: 'EIO' };
const HUNG = { ...FAULTY, isHung: true };
const OVERDUE = { quorumWaitMs: 12_000 };
/** The leader's majority needs the unwritable voter, but the other three would be one. */
const SPLIT = [{}, UNWRITABLE, SILENT, SILENT];
const both = (voter: Voter): Voter[] => [voter, voter];

function factsOf(leader: Leader, voters: readonly Voter[], nowMs: number): LeaderFacts {
  const usual = {
    state: 'pipeline',
    match: 5,
    countsForQuorum: true,
    isVersionKnown: true,
    silentMs: 0,
    lagBytes: 0,
  } as const;
  return {
    nowMs,
    electionTimeoutMs: 3000,
    voterCount: voters.length + 1,
    followers: voters.map((voter, i) => ({ peer: { id: BigInt(i + 2), address: '' }, ...HEALTHY, ...usual, ...voter })),
    commitIndex: 5,
    storedIndex: 5,
    lastIndex: 5,
    hasCommittedInTerm: true,
    quorumWaitMs: 0,
    fault: undefined,
    isHung: false,
    hangMs: 4500,
    stallMs: 0,
    hasLongWrite: false,
    isHandingOver: false,
    rejectsWrites: false,
    ...HEALTHY,
    ...leader,
  };
}

/** Returns the actions of a minute in which the facts stay the same. The test entry gets the index 6. */
function actionsOf(leader: Leader, voters: readonly Voter[], decide = decideOnTick): string[] {
  const actions: string[] = [];
  let memory = INITIAL_MEMORY;
  for (let nowMs = 0; nowMs < 60_000; nowMs += 500) {
    const { action, memory: next } = decide(factsOf(leader, voters, nowMs), Object.freeze(memory));
    memory = action?.kind === 'testFollowers' ? { ...next, testEntry: { index: 6, atMs: nowMs } } : next;
    if (action === undefined || action.kind === 'testFollowers') continue;
    actions.push(`${nowMs / 1000} s: ${action.reason}, ${'to' in action ? `to ${action.to.id}` : action.kind}`);
  }
  return actions;
}

const TICKS: readonly [situation: string, Leader, Voter[], firstAction?: string][] = [
  ['all are healthy', {}, both({})],
  ['the followers are silent', OVERDUE, both(SILENT)],
  ['slow links and a small backlog', OVERDUE, both({ lagBytes: 550_000 }), '1.5 s: blocked-majority, resign'],
  ['a backlog that explains the delay', OVERDUE, both({ lagBytes: 2_400_000 })],
  ['the shortest overdue wait on slow links', { quorumWaitMs: 4500 }, both({}), '1.5 s: blocked-majority, resign'],
  ['overdue commits and slow followers', OVERDUE, both(diskOf(500))],
  ['overdue commits and a split cluster', OVERDUE, SPLIT, '1.5 s: blocked-majority, resign'],
  ['an idle leader of a split cluster', {}, SPLIT],
  ['a new leader of a split cluster', { hasCommittedInTerm: false }, SPLIT, '0 s: unwritable-voters, resign'],
  ['a new leader without a better majority', { hasCommittedInTerm: false }, [UNWRITABLE, SILENT]],
  ['a hung disk and a follower that writes', HUNG, [{ match: 6 }, SILENT], '0.5 s: hung-disk, resign'],
  ['a hung disk and followers that are behind', HUNG, both({}), '8 s: hung-disk, resign'],
  ['all disks hang', HUNG, both(UNWRITABLE)],
  ['a faulty disk', FAULTY, [{ match: 4 }, {}], '0 s: faulty-disk, to 3'],
  ['a damaged page', { isDamaged: true, fault: 'damage' }, [{ isDamaged: true }, {}], '0 s: faulty-disk, to 3'],
  ['a faulty disk and no fit follower', FAULTY, [{ state: 'snapshot' }, diskOf(3000)]],
  ['an exhausted disk', { ...full(true), rejectsWrites: true }, [full(true), full(false)], '0 s: full-disk, to 3'],
  ['an exhausted disk without writes', full(true), both(full(false))],
  ['rejected writes in a split cluster', { rejectsWrites: true }, SPLIT, '0 s: full-disk, to 2'],
  ['a slow disk', diskOf(100), [diskOf(11), diskOf(10)], '20.5 s: slow-disk, to 3'],
  ['a disk that is just fast enough', diskOf(99), both({})],
  ['a slow disk during a long write', { ...diskOf(500), hasLongWrite: true }, both({})],
  ['a stall of the leader alone', { stallMs: 900 }, both({ match: 6 }), '20.5 s: slow-disk, to 2'],
  ['a stall of all disks', { stallMs: 900 }, both({})],
];
for (const [situation, leader, voters, action] of TICKS)
  test(`${situation}: ${action ?? 'keeps leading'}`, () => assert.equal(actionsOf(leader, voters)[0], action));

test('the leader of a pair blames the link only if neither a disk nor a backlog explains the delay', () => {
  const blamesLink = (leader: Leader, voter: Voter): boolean => {
    const facts = factsOf(leader, [voter], 0);
    return waitsForSlowLink(facts, decideOnTick(facts, INITIAL_MEMORY).memory);
  };
  assert.deepEqual([blamesLink(OVERDUE, {}), blamesLink({ quorumWaitMs: 4500 }, {})], [true, true]);
  assert.equal(blamesLink({ quorumWaitMs: 4499 }, {}), false);
  assert.equal(blamesLink({ ...OVERDUE, lastIndex: 6, storedIndex: 6 }, {}), true);
  assert.equal(blamesLink({ ...OVERDUE, lastIndex: 6 }, {}), false);
  for (const voter of [{ lagBytes: 2_400_000 }, diskOf(500), { match: 6 }])
    assert.equal(blamesLink(OVERDUE, voter), false);
});

test('a starved leader transfers leadership if it has a working majority, and resigns otherwise', () => {
  assert.equal(actionsOf({}, [{}, SILENT], decideOnStarvation)[0], '0 s: starved, transferToAny');
  for (const voters of [both(SILENT), SPLIT])
    assert.equal(actionsOf({}, voters, decideOnStarvation)[0], '0 s: starved-without-quorum, resign');
});

test('a starved leader resigns if a log write has outlasted two late ticks', () => {
  const actionAfter = (stallMs: number) => actionsOf({ stallMs, hangMs: 4500 }, both({}), decideOnStarvation)[0];
  assert.deepEqual([1500, 3000].map(actionAfter), ['0 s: starved, transferToAny', '0 s: starved, resign']);
});

test('a starved leader whose log is stalled backs off only if no follower is ahead of it', () => {
  const timesOf = (voter: Voter) =>
    actionsOf({ stallMs: 3000 }, [{}, voter], decideOnStarvation).map(Number.parseFloat);
  assert.deepEqual(timesOf({}), [0, 10, 30]);
  assert.deepEqual(timesOf({ match: 6 }).slice(0, 3), [0, 0.5, 1]);
});

test('the pause between transfers doubles', () => {
  for (const decide of [decideOnTick, decideOnStarvation])
    assert.deepEqual(actionsOf(FAULTY, both({}), decide).map(Number.parseFloat), [0, 10, 30]);
});
