import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../archived-node.ts';
import { buildChain, type LogObject } from '../read/chain.ts';
import { planMerges, findReplacedObjects } from './merge-plan.ts';

/** With `load` it is a merged object. */
function objectOf(path: string, first: number, last: number, timeMs: number, load?: number): LogObject {
  const common = {
    path,
    size: 1,
    node: 1n,
    first,
    last,
    previousTerm: 1,
    term: 1,
    fromMs: timeMs,
    toMs: timeMs,
    isLate: false,
  };
  return load === undefined
    ? { ...common, kind: 'chunk' }
    : { ...common, kind: 'merged', writtenMs: timeMs, load, indexSize: 1 };
}

test('nodes never lose an entry when each deletes superseded objects based on its own listing', async () => {
  const described = fc.record({
    first: fc.integer({ min: 1, max: 8 }),
    more: fc.nat(4),
    ms: fc.nat(1),
    isMerged: fc.boolean(),
    seenBy: fc.nat(7),
  });
  const entriesOf = (objects: readonly LogObject[]): Set<number> =>
    new Set(objects.flatMap(({ first, last }) => Array.from({ length: last - first + 1 }, (_, i) => first + i)));
  await fc.assert(
    fc.property(fc.array(described, { maxLength: 10 }), all => {
      const objects = all.map(({ first, more, ms, isMerged }, i) =>
        objectOf(`${i}`, first, first + more, ms, isMerged ? 1 : undefined),
      );
      const removed = [1, 2, 4].flatMap(node => {
        const listed = objects.filter((_, i) => (all[i]!.seenBy & node) !== 0);
        return findReplacedObjects(
          listed,
          listed.filter(object => object.kind === 'merged'),
        ).map(({ object }) => object);
      });
      assert.deepEqual(entriesOf(objects.filter(object => !removed.includes(object))), entriesOf(objects));
    }),
    { numRuns: 3000 },
  );
});

test('archive objects are merged by day, hour and five-minute period, but not across gaps, snapshots or full objects', () => {
  const nowMs = 10 * DAY_MS + 5 * HOUR_MS + 13 * MINUTE_MS;
  const ago = (minutes: number): number => nowMs - minutes * MINUTE_MS;
  const plan = (
    objects: readonly (readonly [minutesAgo: number, load?: number])[],
    snapshots: number[] = [],
    missing = 0,
  ): number[][] => {
    const chain = buildChain(
      objects
        .map(([minutes, load], i) => objectOf(`${i}`, i + 1, i + 1, ago(minutes), load))
        .filter(({ first }) => first !== missing),
    );
    return planMerges(chain, snapshots, nowMs).map(slices => slices.map(({ first }) => first));
  };
  assert.deepEqual(plan([[900, 1], [400, 1], [100, 1], [70, 1], [20, 1], [12], [9], [7], [2], [0]]), [
    [1, 2],
    [4, 5],
    [6, 7],
    [8],
  ]);
  const yesterday = [[900], [800], [700], [600]] as const;
  assert.deepEqual(plan(yesterday, [2]), [
    [1, 2],
    [3, 4],
  ]);
  assert.deepEqual(plan(yesterday, [], 3), [[1, 2], [4]]);
  assert.deepEqual(
    plan([
      [900, 50],
      [800, 40],
      [700, 20],
      [600, 51],
      [500, 1],
    ]),
    [[1, 2]],
  );
});
