/** Which suite a file of tests belongs to, and which files begin first. Files are named relative to the root of the repository. */

import path from 'node:path';

type Suite = 'unit' | 'system' | 'interop' | 'stress';

/** Tests of whole systems: processes, clusters, long simulations. New files in these folders belong to them. */
const SYSTEM = [
  'src/log/crash',
  'src/log/fault',
  'test/cli/',
  'test/cluster/',
  'test/differential/',
  'test/durability/',
  'test/http/',
  'test/programs',
  'test/simulation/',
];

/** Files of those places that `npm test` runs: quick ones, at least one for each thing that a system does. */
const QUICK = [
  'test/cli/sql.',
  'test/cli/usage',
  'test/cluster/failover',
  'test/cluster/membership',
  'test/cluster/waiting',
  'test/durability/damage',
  'test/http/hrana',
  'test/http/plain',
  'test/http/websocket',
  'test/simulation/simulation',
];

/** These take longest. They begin first, so that no processor is idle at the end. */
const LONG = [
  'test/differential/',
  'test/durability/',
  'test/readme',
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
  return isIn(file, SYSTEM) && !isIn(file, QUICK) ? 'system' : 'unit';
}

/** Sorts files by when they begin. */
export function byLength(a: string, b: string): number {
  const [first, second] = [a, b].map(file => placeOf(file, LONG) ?? LONG.length) as [number, number];
  return first - second || (a < b ? -1 : 1);
}
