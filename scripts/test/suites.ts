/** Assigns test files to suites, and decides which start first. Paths are relative to the repository root. */

import path from 'node:path';

type Suite = 'unit' | 'system' | 'interop' | 'stress';

/** `npm test` runs the tests in `src` and these. Every other test belongs to `system`, so new directories cannot slow it down. */
const QUICK = [
  'test/docs/api.',
  'test/cli/usage',
  'test/client/failover',
  'test/client/import',
  'test/drivers/prisma',
  'test/client/types',
  'test/node/cluster/membership',
  'test/docs/docs.',
  'test/core/engine/responses',
  'test/core/engine/locking',
  'test/docs/headline-figures.',
  'test/node/http/tls',
  'test/layers.',
  'test/client/migrations/records',
  'test/core/page-file/model',
  'test/core/page-file/slots',
  'test/patches.',
  'test/protocol/golden',
  'test/core/raft/scenarios',
  'test/sample.',
  'test/drivers/sync/node-sqlite',
  'test/drivers/sync/pragmas',
];

/** Exceptions: they take many seconds. */
const SLOW = [
  'src/core/log/crash',
  'src/core/log/damage',
  'src/core/log/fault',
  'src/core/row-diff/property',
  'src/core/sqlite/string-functions',
  'src/core/sqlite/torture',
  'src/core/sqlite/bounded-functions',
  'src/core/sqlite/broken',
  'src/core/sqlite/fault-sweep',
  'src/core/sqlite/limits',
  'src/base/host/nodejs-lock',
  'src/base/simulation/host',
];

/** These take longest. They start first, so that no core is idle at the end. */
const LONG = [
  'test/differential/',
  'test/core/durability/',
  'test/docs/readme',
  'test/drivers/sync/starts',
  'test/core/raft/simulation',
  'test/core/raft/search',
  'test/cli/',
  'test/node/cluster/',
  'test/simulation/',
  'src/core/log/',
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

/** Sorts files in start order. */
export function byLength(a: string, b: string): number {
  const [first, second] = [a, b].map(file => placeOf(file, LONG) ?? LONG.length) as [number, number];
  return first - second || (a < b ? -1 : 1);
}
