import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Lane } from './read-lanes.ts';
import {
  isUrgent,
  lanesByPriority,
  maxTargetSize,
  mayAdmit,
  nextSize,
  shouldLowerPriority,
  sizeLimit,
  type PoolFacts,
  type ReadFacts,
  type RunnerFacts,
} from './read-policy.ts';

/** By default, a read is just old enough to lower its thread, and has sent no rows. */
const readOf = (facts: Partial<ReadFacts> = {}): ReadFacts => ({
  ageMs: 1000,
  rows: 0,
  holdsWriteLock: false,
  ...facts,
});

function busy(lane: Lane, facts: Partial<ReadFacts> = {}): RunnerFacts {
  const running = readOf(facts);
  return { jobs: new Set([running]), running, lane, hasReplied: true, hasLowPriority: false };
}

const NEW = busy('new');
const PROVEN = busy('proven');
const UNPROVEN = busy('unproven');
const LONG = busy('long');
const HOLDER = busy('long', { holdsWriteLock: true });
const SHORT_HOLDER = busy('new', { holdsWriteLock: true });
const LOWERED = { ...LONG, hasLowPriority: true };
const IDLE = { ...NEW, jobs: new Set<ReadFacts>(), running: undefined };
const IDLE_LOWERED = { ...LOWERED, running: undefined };
const STARTING = { ...IDLE, hasReplied: false };

/** By default, the pool has two cores and two shared threads. Runners are copied, so that a row can repeat one. */
const poolOf = (runners: readonly RunnerFacts[], facts: Partial<PoolFacts> = {}): PoolFacts => ({
  runners: new Set(runners.map(runner => ({ ...runner }))),
  sharedThreads: 2,
  systemThreadLimit: Infinity,
  cores: 2,
  ...facts,
});

/** Each row has the runners, the lane of the next read, and who may run in it. */
for (const [name, runners, lane, expected] of [
  ['gives a long read a shared thread', [LONG], 'long', 'all'],
  ['keeps long reads off the reserved threads', [LONG, LONG], 'long', 'nobody'],
  ['ignores idle runners', [LONG, { ...IDLE, lane: 'long' }], 'long', 'all'],
  ['reserves a thread for new reads', [LONG, LONG, PROVEN, UNPROVEN], 'new', 'all'],
  ['reserves a thread for proven reads', [LONG, LONG, NEW, UNPROVEN], 'proven', 'all'],
  ['reserves a thread for unproven reads', [LONG, LONG, NEW, PROVEN], 'unproven', 'all'],
  ['reserves only one thread for a short lane', [LONG, LONG, NEW], 'new', 'nobody'],
  ['gives a second short read a shared thread', [LONG, NEW], 'new', 'all'],
  ['counts short reads on shared threads', [LONG, NEW, NEW], 'long', 'nobody'],
  ['does not count short reads on reserved threads', [LONG, NEW, PROVEN, UNPROVEN], 'long', 'all'],
  ['lets a lock holder pass a lowered thread', [LONG, LOWERED], 'long', 'holders'],
  ['adds one lock holder for one lowered thread', [LONG, LOWERED, HOLDER], 'long', 'nobody'],
  ['adds two lock holders for two lowered threads', [LOWERED, LOWERED, HOLDER], 'long', 'holders'],
  ['adds no third lock holder', [LOWERED, LOWERED, HOLDER, HOLDER], 'long', 'nobody'],
  ['adds no lock holder for an idle lowered thread', [LONG, LONG, IDLE_LOWERED], 'long', 'nobody'],
  ['adds no lock holder to a short lane', [LONG, LOWERED, NEW], 'new', 'nobody'],
  ['adds no room for a lock holder that runs in a short lane', [LONG, LOWERED, SHORT_HOLDER], 'long', 'holders'],
  ['does not count an added lock holder against long reads', [LOWERED, HOLDER], 'long', 'all'],
  ['keeps the reservations beside added lock holders', [LOWERED, LOWERED, HOLDER, HOLDER], 'new', 'all'],
] as const) {
  test(`admission ${name}`, () => {
    const pool = poolOf(runners);
    assert.equal(mayAdmit(pool, lane, false), expected === 'all');
    assert.equal(mayAdmit(pool, lane, true), expected !== 'nobody');
  });
}

test('admission does not count a read that changes lanes twice', () => {
  const pool = poolOf([UNPROVEN, UNPROVEN, LONG]);
  const [changing] = pool.runners;
  assert.equal(mayAdmit(pool, 'long', false), false);
  assert.equal(mayAdmit(pool, 'long', false, changing), true);
});

for (const [name, runners, unused] of [
  ['all short lanes of an idle pool', [IDLE], ['proven', 'unproven', 'new']],
  ['only the short lanes that run nothing', [LONG, PROVEN, NEW], ['unproven']],
  ['no short lane that uses its reservation', [NEW, PROVEN, UNPROVEN], []],
] as const) {
  test(`long reads are served after ${name}`, () => {
    assert.deepEqual(lanesByPriority(poolOf(runners)), [...unused, 'long', 'proven', 'unproven', 'new']);
  });
}

for (const [name, facts, expected] of [
  ['a lock holder is first in its queue', { holdsWriteLock: true }, true],
  ['a lock holder that has sent rows waits for its turn', { holdsWriteLock: true, rows: 1 }, false],
  ['a read without the lock waits for its turn', {}, false],
] as const) {
  test(name, () => {
    assert.equal(isUrgent(readOf(facts)), expected);
  });
}

const WITH_PAUSED_HOLDER = { ...LONG, jobs: new Set([LONG.running!, readOf({ holdsWriteLock: true })]) };

/** The first runner of each row is the one in question. */
for (const [name, runners, facts, expected] of [
  ['is lowered when its read is a second old', [LONG, IDLE], {}, true],
  ['is not lowered earlier', [busy('long', { ageMs: 999 }), IDLE], {}, false],
  ['is not lowered in a short lane', [UNPROVEN, IDLE], {}, false],
  ['is not lowered while it is idle', [{ ...IDLE, lane: 'long' }, IDLE], {}, false],
  ['is not lowered twice', [LOWERED, IDLE], {}, false],
  ['is not lowered while it runs a lock holder', [HOLDER, IDLE], {}, false],
  ["is not lowered while a lock holder's statement is open on it", [WITH_PAUSED_HOLDER, IDLE], {}, false],
  ['is lowered while another thread runs a lock holder', [LONG, HOLDER], {}, true],
  ['is not lowered if it is the only one', [LONG], {}, false],
  ['is not lowered if it is the last of normal priority', [LONG, LOWERED], {}, false],
  ['is not lowered while the only other one is starting', [LONG, STARTING], {}, false],
  ['is not lowered after the system has refused a thread', [LONG, IDLE], { systemThreadLimit: 2 }, false],
  ['is lowered if fewer are lowered than there are shared threads', [LONG, LOWERED, IDLE], {}, true],
  ['is not lowered beyond that number, which includes idle ones', [LONG, LOWERED, IDLE_LOWERED, IDLE], {}, false],
  ['is lowered as the third of three shared threads', [LONG, LOWERED, LOWERED, IDLE], { sharedThreads: 3 }, true],
] as const) {
  test(`a thread ${name}`, () => {
    const pool = poolOf(runners, facts);
    const [runner] = pool.runners;
    assert.equal(shouldLowerPriority(pool, runner!), expected);
  });
}

for (const [name, runners, facts, expected] of [
  ['the shared and the three reserved threads', [], {}, 5],
  ['more threads if more are shared', [], { sharedThreads: 8 }, 11],
  ['a replacement for each lowered thread, also an idle one', [LONG, LOWERED, IDLE_LOWERED], {}, 7],
  ['no more threads than the system allowed', [LONG, LOWERED, IDLE], { systemThreadLimit: 3 }, 3],
] as const) {
  test(`the pool may start ${name}`, () => {
    assert.equal(maxTargetSize(poolOf(runners, facts)), expected);
  });
}

for (const sharedThreads of [2, 3, 16]) {
  test(`a pool with ${sharedThreads} shared threads reaches its size limit when no more can be lowered`, () => {
    const runners = [LONG, IDLE];
    const mayLower = (): boolean => shouldLowerPriority(poolOf(runners, { sharedThreads }), LONG);
    while (runners.length < 100 && mayLower()) runners.push(LOWERED);
    assert.equal(maxTargetSize(poolOf(runners, { sharedThreads })), sizeLimit(sharedThreads));
  });
}

/** Each row has the runners, the cores, and the size of the pool after its next step toward five threads. */
for (const [name, runners, cores, expected] of [
  ['starts one thread on one core', [], 1, 1],
  ['starts one thread at a time on two cores', [LONG, IDLE], 2, 3],
  ['leaves one of four cores for the main thread', [LONG], 4, 4],
  ['waits for a thread that is starting', [LONG, STARTING], 2, 2],
  ['stops at its target', [LONG], 16, 5],
] as const) {
  test(`a growing pool ${name}`, () => {
    assert.equal(nextSize(poolOf(runners, { cores }), 5), expected);
  });
}
