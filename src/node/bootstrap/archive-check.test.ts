import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ArchivedCluster } from '../../recovery/archive/index.ts';
import { chooseCluster } from './archive-check.ts';

function archived(
  digit: string,
  addresses: string[] | undefined,
  more: Partial<ArchivedCluster> = {},
): ArchivedCluster {
  const extent = { first: 1, last: 9, fromMs: 0, toMs: 1000 };
  return { cluster: digit.repeat(32), extent, approximateBytes: 1, addresses, beganMs: 0, origin: undefined, ...more };
}

const own = archived('a', ['N1:1', 'gone:1']);
const older = archived('b', ['n2:1']);
const foreign = archived('c', ['x:1']);
const unknown = archived('d', undefined);
const origin = { kind: 'restored', cluster: own.cluster, entry: 9, timeline: 0 } as const;
const early = { origin: { ...origin, entry: 5 }, beganMs: 2000 };
const watchful = { ...own, copies: ['e'.repeat(32)] };

/** The clusters, the most recently written first; the outcome by default, and with `autoRestore`. */
const CASES: readonly (readonly [string, ArchivedCluster[], string, string])[] = [
  ['an empty location', [], 'bootstrap', 'bootstrap'],
  ['one shared address, in any case', [own], 'refuse', 'a'],
  ['two clusters at these addresses', [own, older], 'refuse', 'refuse'],
  ['a restored cluster', [archived('e', ['n1:1'], { origin }), own], 'refuse', 'e'],
  [
    'a copy of a running cluster',
    [archived('e', ['n1:1'], { origin: { ...origin, entry: 5 } }), own],
    'refuse',
    'refuse',
  ],
  ['a copy of an idle cluster', [archived('e', ['n1:1'], { origin, originEnd: 9 }), watchful], 'refuse', 'refuse'],
  ['a copy whose clock is ahead', [archived('e', ['n1:1'], { ...early, originEnd: 5 }), own], 'refuse', 'refuse'],
  ['a copy whose clock is ahead, made by version 0.6.0', [archived('e', ['n1:1'], early), own], 'refuse', 'refuse'],
  ['a cluster restored to an earlier point', [archived('e', ['n1:1'], { ...early, originEnd: 9 }), own], 'refuse', 'e'],
  ['a move to a clock that is behind', [own, archived('e', ['x:1'], { origin, originEnd: 9 })], 'refuse', 'refuse'],
  [
    'a test restore next to an idle cluster',
    [watchful, archived('e', ['x:1'], { origin, originEnd: 9 })],
    'refuse',
    'a',
  ],
  ['a newer cluster at other addresses', [foreign, own], 'refuse', 'a'],
  ['only other addresses', [foreign], 'refuse', 'refuse'],
  ['unknown addresses', [unknown], 'refuse', 'd'],
  ['unknown addresses, and an older candidate', [unknown, own], 'refuse', 'refuse'],
  ['a cluster that has moved since', [archived('e', ['x:1'], { origin, beganMs: 2000 }), own], 'refuse', 'refuse'],
  [
    'a test restore next to the running cluster',
    [own, archived('e', ['x:1'], { origin, beganMs: 500 })],
    'refuse',
    'a',
  ],
  ['an old cluster that wrote after its successor', [own, archived('e', ['n1:1'], { origin })], 'refuse', 'refuse'],
];

for (const [name, clusters, ...expected] of CASES) {
  test(`${name}: the choice is "${expected[0]}" without autoRestore, and "${expected[1]}" with it`, () => {
    const outcomes = [false, true].map(autoRestore => {
      try {
        return chooseCluster(clusters, ['n1:1', 'n2:1'], 'backup', autoRestore)?.cluster[0] ?? 'bootstrap';
      } catch (error) {
        assert.match(
          (error as { hint: string }).hint,
          /restore --from backup --cluster .*archive\.ignore set to \w{8}/,
        );
        return 'refuse';
      }
    });
    assert.deepEqual(outcomes, expected);
  });
}
