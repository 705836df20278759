/** Which suite a file of tests belongs to, and which files begin first. Files are named relative to the root of the repository. */

import path from 'node:path';

type Suite = 'unit' | 'system' | 'interop' | 'stress';

/** `npm test` runs the tests in `src` and these. Every other test belongs to `system`, so new directories cannot slow it down. */
const QUICK = [
  'test/api.',
  'test/cli/usage',
  'test/client/failover',
  'test/client/import',
  'test/client/prisma',
  'test/client/types',
  'test/cluster/membership',
  'test/docs.',
  'test/engine/answers',
  'test/engine/locking',
  'test/headline-figures.',
  'test/http/tls',
  'test/layers.',
  'test/migrations/records',
  'test/page-file/model',
  'test/page-file/slots',
  'test/protocol/golden',
  'test/raft/scenarios',
  'test/sample.',
  'test/sync/node-sqlite',
  'test/sync/pragmas',
];

/** Exceptions: they take many seconds. */
const SLOW = [
  'src/log/crash',
  'src/log/damage',
  'src/log/fault',
  'src/row-diff/property',
  'src/sqlite/string-functions',
  'src/sqlite/torture',
  'src/sqlite/bounded-functions',
  'src/sqlite/broken',
  'src/sqlite/fault-sweep',
  'src/sqlite/limits',
  'src/host/node-lock',
  'src/simulation/host',
];

/** These take longest. They begin first, so that no processor is idle at the end. */
const LONG = [
  'test/differential/',
  'test/durability/',
  'test/readme',
  'test/sync/starts',
  'test/raft/simulation',
  'test/raft/search',
  'test/cli/',
  'test/cluster/',
  'test/simulation/',
  'src/log/',
];

const isIn = (file: string, places: readonly string[]): boolean => placeOf(file, places) !== undefined;

function placeOf(file: string, places: readonly string[]): number | undefined {
  const position = places.findIndex(place => file.startsWith(path.normalize(place)));
  return position === -1 ? undefined : position;
}

export function suiteOf(file: string): Suite {
  if (isIn(file, ['test/interop/'])) return 'interop';
  if (isIn(file, ['test/stress/'])) return 'stress';
  return isIn(file, ['src/', ...QUICK]) && !isIn(file, SLOW) ? 'unit' : 'system';
}

/** Sorts files by when they begin. */
export function byLength(a: string, b: string): number {
  const [first, second] = [a, b].map(file => placeOf(file, LONG) ?? LONG.length) as [number, number];
  return first - second || (a < b ? -1 : 1);
}
