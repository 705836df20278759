/**
 * One random workload through every execution path, compared with plain SQLite. `SEED=7 SEEDS=1 ROUTE=sync npm test --
 * differential/differential` repeats a run; a larger SEEDS makes a long one.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { freshSeed } from '../support/fresh-seed.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { EXECUTES, PATHS, SHARED } from './paths.ts';
import { ROUTES } from './routes.ts';
import { runRoute } from './run-route.ts';

const { SEED, SEEDS = '4', ROUTE } = process.env;
const firstSeed = Number(SEED ?? freshSeed());
/** A short run need not take every path, and coverage slows a long one down. */
const checksPaths = process.env['SEEDS'] === undefined;
const MAX_ROUNDS = 16;

interface Coverage {
  readonly result: { url: string; functions: { functionName: string; ranges: { count: number }[] }[] }[];
}

/** Returns `file function` for each function that has run, in any thread or process. */
function functionsRun(directory: string): Set<string> {
  const scripts = readdirSync(directory).flatMap(
    name => (JSON.parse(readFileSync(path.join(directory, name), 'utf8')) as Coverage).result,
  );
  return new Set(
    scripts.flatMap(({ url, functions }) =>
      functions
        .filter(({ ranges }) => ranges[0]!.count > 0)
        .map(({ functionName }) => `${/dist\/src\/(.*)\.js$/.exec(url)?.[1]} ${functionName}`),
    ),
  );
}

for (const route of ROUTE === undefined ? Object.keys(ROUTES) : [ROUTE]) {
  test(`route ${route} has the answers of SQLite (SEED=${firstSeed})`, async t => {
    let missing = checksPaths ? Object.entries(PATHS).filter(([, one]) => one.route === route) : [];
    // A few seeds can miss a rare path. Further ones follow until the route has taken all of its paths.
    for (let round = 0; round === 0 || (missing.length > 0 && round < MAX_ROUNDS); round++) {
      const coverage = checksPaths ? temporaryDirectory(t) : undefined;
      const seeds = Number(SEEDS);
      const outcome = await runRoute(t, { route, firstSeed: firstSeed + round * seeds, seeds, coverage });
      if ('difference' in outcome) assert.fail(outcome.difference);
      t.diagnostic(`${route}: ${JSON.stringify(outcome.counts)}`);
      const run = coverage === undefined ? undefined : functionsRun(coverage);
      missing = missing.filter(([, { file, witness }]) => !run!.has(`${file} ${witness}`));
    }
    assert.deepEqual(
      missing.map(([name]) => name),
      [],
      'the route did not take these paths',
    );
  });
}

test('every file that executes statements belongs to a listed path', () => {
  const source = path.join(ROOT, 'src');
  const listed = new Set([...Object.values(PATHS).map(({ file }) => file), ...SHARED]);
  const unlisted = readdirSync(source, { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.ts') && !name.includes('.test.'))
    .filter(name => EXECUTES.test(readFileSync(path.join(source, name), 'utf8')))
    .filter(name => !listed.has(name.slice(0, -'.ts'.length).replaceAll(path.sep, '/')));
  assert.deepEqual(unlisted, [], 'add the new path to test/differential/paths.ts, with a route that takes it');
  for (const { route } of Object.values(PATHS)) assert.ok(route in ROUTES, route);
});
