import assert from 'node:assert/strict';
import { test } from 'node:test';
import { buildChain, gapsIn, type LogObject } from './chain.ts';

/** `FIRST-LAST PREVIOUSTERM>TERM @TIME`, and `late` or `merged`. */
function objectOf(path: string): LogObject {
  const [first, last, previousTerm, term, toMs] = path.match(/\d+/g)!.map(Number) as [
    number,
    number,
    number,
    number,
    number,
  ];
  const common = {
    path,
    size: 1,
    node: 1n,
    first,
    last,
    previousTerm,
    term,
    fromMs: toMs,
    toMs,
    isLate: path.endsWith('late'),
  };
  return path.endsWith('merged')
    ? { ...common, kind: 'merged', writtenMs: 0, load: 1, indexSize: 1 }
    : { ...common, kind: 'chunk' };
}

function chain(paths: readonly string[], avoided: readonly string[] = []): string[] {
  return buildChain(paths.map(objectOf), new Set(avoided)).map(
    ({ object, first, last }) => `${first}-${last} of ${object.path}`,
  );
}

test('the restore chain prefers merged objects, then objects with exact commit times, then longer objects', () => {
  const paths = ['1-3 0>1 @1', '4-6 1>1 @2', '1-5 0>1 @2 merged', '5-9 1>1 @9 late', '6-7 1>1 @3'];
  assert.deepEqual(chain(paths), ['1-5 of 1-5 0>1 @2 merged', '6-7 of 6-7 1>1 @3', '8-9 of 5-9 1>1 @9 late']);
});

test('the restore chain uses an unreadable object only if no other object contains its entries', () => {
  const merged = '1-9 0>1 @3 merged';
  assert.deepEqual(chain([merged, '1-3 0>1 @1'], [merged]), ['1-3 of 1-3 0>1 @1', `4-9 of ${merged}`]);
});

test('reports gaps in the archived log', () => {
  const slices = buildChain(['3-4 1>1 @1', '8-9 1>1 @2'].map(objectOf));
  assert.deepEqual(gapsIn(slices, 1, 10), [
    { first: 1, last: 2 },
    { first: 5, last: 7 },
    { first: 10, last: 10 },
  ]);
  assert.deepEqual(gapsIn(slices, 8, 9), []);
});

test('the restore chain picks the later of two parallel histories written by version 0.3.0, regardless of term and length', () => {
  const abandoned = ['4-6 1>700 @10', '7-14 700>700 @11', '15-20 700>700 @12'];
  for (const term of [300, 900]) {
    const current = [`4-5 1>${term} @20`, `6-8 ${term}>${term} @21`];
    assert.deepEqual(chain(['1-3 0>1 @1', ...abandoned, ...current]), [
      '1-3 of 1-3 0>1 @1',
      `4-5 of ${current[0]}`,
      `6-8 of ${current[1]}`,
    ]);
  }
});

test('the restore chain uses a log chunk only up to the entry at which a later history diverges from it', () => {
  assert.deepEqual(chain(['1-1 0>1 @1', '2-9 1>1 @2', '6-7 1>2 @3']), [
    '1-1 of 1-1 0>1 @1',
    '2-5 of 2-9 1>1 @2',
    '6-7 of 6-7 1>2 @3',
  ]);
});
