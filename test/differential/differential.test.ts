/**
 * Runs one seeded random workload through every execution path, and compares each result and the final contents with
 * plain SQLite. `routes.ts` forces the statements onto the paths. Code coverage shows that each route takes its paths
 * (`paths.ts`), including cold reads and spills on each kind of thread.
 *
 * Each seed runs about 250 statements per route. `SEED=7 SEEDS=1 ROUTE=sync npm test -- differential/differential`
 * repeats a run, and `SEEDS=300` makes a long one. `npm run stress -- mutants-differential` injects bugs that this test
 * must find.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { EXECUTES, PATHS, SHARED, type ExecutionPath } from './paths.ts';
import { ROUTES } from './routes.ts';
import { runRoute } from './run-route.ts';
import { IS_GATE, repetitions, gateTestIf } from '../support/gate.ts';

const { ROUTE } = process.env;
/** A short run need not take every path, and coverage slows a long one down. */
const checksPaths = USES_DEFAULT_SEEDS && !IS_GATE;
const MAX_ROUNDS = 16;
/** The other routes only combine the APIs and paths of these. */
const GATE_ROUTES = new Set([
  ...Object.values(PATHS).map(({ route }) => route),
  'sequences',
  'http',
  'sync-leader-reads',
]);

interface Coverage {
  readonly result: { url: string; functions: { functionName: string; ranges: { count: number }[] }[] }[];
}

/** The number of calls in one thread, by `file function`. */
type Calls = Map<string, number>;

/** Returns the calls of each thread of each process. */
function callsByThread(directory: string): Calls[] {
  return readdirSync(directory).map(name => {
    const calls: Calls = new Map();
    const { result } = JSON.parse(readFileSync(path.join(directory, name), 'utf8')) as Coverage;
    for (const { url, functions } of result) {
      for (const { functionName, ranges } of functions) {
        const key = `${/dist\/src\/(.*)\.js$/.exec(url)?.[1]} ${functionName}`;
        calls.set(key, (calls.get(key) ?? 0) + ranges[0]!.count);
      }
    }
    return calls;
  });
}

function timesTaken({ file, witness, threadOf }: ExecutionPath, threads: readonly Calls[]): number {
  return threads
    .filter(calls => threadOf === undefined || timesTaken(PATHS[threadOf]!, [calls]) > 0)
    .reduce((sum, calls) => sum + (calls.get(`${file} ${witness}`) ?? 0), 0);
}

for (const route of ROUTE === undefined ? Object.keys(ROUTES) : [ROUTE]) {
  const routeTest = gateTestIf(GATE_ROUTES.has(route));
  routeTest(`execution path ${route} returns the same results as SQLite (SEED=${FIRST_SEED})`, async t => {
    let missing = checksPaths ? Object.entries(PATHS).filter(([, one]) => one.route === route) : [];
    // A few seeds can miss a rare path. Further ones follow until the route has taken all of its paths.
    for (let round = 0; round === 0 || (missing.length > 0 && round < MAX_ROUNDS); round++) {
      const coverage = checksPaths ? temporaryDirectory(t) : undefined;
      const seeds = seedCount(repetitions(4, { gate: 1 }));
      const outcome = await runRoute(t, { route, firstSeed: FIRST_SEED + round * seeds, seeds, coverage });
      if ('difference' in outcome) assert.fail(outcome.difference);
      t.diagnostic(`${route}: ${JSON.stringify(outcome.counts)}`);
      const { local, moved } = outcome.counts;
      if (route.startsWith('granted'))
        assert.ok(local > 0 && moved > 0, `${local} local and ${moved} moved transactions`);
      const threads = coverage === undefined ? [] : callsByThread(coverage);
      for (const [name, one] of missing) t.diagnostic(`${name}: ${timesTaken(one, threads)} times`);
      missing = missing.filter(([, one]) => timesTaken(one, threads) === 0);
    }
    assert.deepEqual(
      missing.map(([name]) => name),
      [],
      'the route did not take these paths',
    );
  });
}

test('every source file that executes statements is covered by a listed execution path', () => {
  const source = path.join(ROOT, 'src');
  const listed = new Set([...Object.values(PATHS).map(({ file }) => file), ...SHARED]);
  const unlisted = readdirSync(source, { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.ts') && !name.includes('.test.'))
    .filter(name => EXECUTES.test(readFileSync(path.join(source, name), 'utf8')))
    .filter(name => !listed.has(name.slice(0, -'.ts'.length).replaceAll(path.sep, '/')));
  assert.deepEqual(unlisted, [], 'add the new path to test/differential/paths.ts, with a route that takes it');
  for (const { route } of Object.values(PATHS)) assert.ok(route in ROUTES, route);
});
