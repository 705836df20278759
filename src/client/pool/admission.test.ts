import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fits, type ConnectionUse, type UseCounts } from './admission.ts';

const LIMIT = 4;
const NONE: UseCounts = { read: 0, write: 0, locked: 0, snapshot: 0, reserve: 0, stream: 0 };
const USES = Object.keys(NONE) as ConnectionUse[];

/** The connections in use, the uses that fit, and those that fit behind an older single call. */
const TABLE: readonly (readonly [Partial<UseCounts>, string, string])[] = [
  [{}, 'read write locked snapshot reserve stream', 'read write locked snapshot reserve stream'],
  [{ read: 4 }, 'write locked snapshot reserve stream', 'write locked snapshot reserve stream'],
  [
    { read: 1, write: 1, snapshot: 3 },
    'read write locked snapshot reserve stream',
    'read write locked snapshot reserve stream',
  ],
  [{ read: 1, write: 2, snapshot: 3 }, 'locked snapshot reserve stream', 'locked reserve stream'],
  [{ locked: 4 }, 'read write snapshot reserve stream', 'read write snapshot reserve stream'],
  [{ write: 1, locked: 1, snapshot: 3 }, 'read snapshot reserve stream', 'read reserve stream'],
  [{ write: 1, locked: 2, snapshot: 3 }, 'read reserve stream', 'read reserve stream'],
  [{ write: 3, reserve: 1, stream: 1 }, 'read locked snapshot reserve stream', 'read locked snapshot'],
  [{ write: 1, snapshot: 4, reserve: 1 }, 'read reserve stream', 'read stream'],
  [{ reserve: 4 }, 'read write locked snapshot stream', 'read write locked snapshot stream'],
  [{ reserve: 3, stream: 2 }, 'read write', 'read write'],
  [{ read: 1, write: 1, snapshot: 4, stream: 2 }, '', ''],
];

for (const [counts, always, whenYielding] of TABLE) {
  test(`with a limit of ${LIMIT}, ${JSON.stringify(counts)} leaves room for: ${always || 'nothing'}`, () => {
    const fitting = (mustYield: boolean): string =>
      USES.filter(use => fits(use, { ...NONE, ...counts }, LIMIT, mustYield)).join(' ');
    assert.deepEqual([fitting(false), fitting(true)], [always, whenYielding]);
  });
}

test('no order of calls exceeds the limit by more than four connections', () => {
  const reachable = new Map([[JSON.stringify(NONE), NONE]]);
  for (const inUse of reachable.values()) {
    const started = USES.filter(use => fits(use, inUse, LIMIT, false)).map(use => ({
      ...inUse,
      [use]: inUse[use] + 1,
    }));
    const ended = USES.filter(use => inUse[use] > 0).map(use => ({ ...inUse, [use]: inUse[use] - 1 }));
    for (const next of [...started, ...ended]) reachable.set(JSON.stringify(next), next);
  }
  const sizes = [...reachable.values()].map(inUse => USES.reduce((sum, use) => sum + inUse[use], 0));
  assert.equal(Math.max(...sizes), LIMIT + 4);
});
