/** What the search runs: the simulations, the differential tests, the property tests, and all other seeded tests. */

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { ROUTES } from '../../test/differential/routes.ts';
import { SIMULATIONS } from '../../test/simulation/kinds.ts';
import { ROOT } from '../../test/support/paths.ts';
import { describeFailures, runTestProcess, testFileArguments, type ProcessResult } from '../test/process.ts';
import { filesOf, timeLimitSeconds } from '../test/suites.ts';
import { SIMULATION_FLAGS } from '../test/v8-flags.ts';
import { SEEDS_PER_BATCH, type Batch, type BatchResult, type Failure, type SearchKind } from './search.ts';

const SIMULATE = fileURLToPath(new URL('simulate.js', import.meta.url));
/** Faults cause thousands of expected errors, whose stacks are costly. The command that reproduces a failure prints its stack. */
const FLAGS = [...SIMULATION_FLAGS, '--stack-trace-limit=0'];
/** A process runs seeds for this long, because its first ones are slow until V8 has optimized the code. */
const SIMULATION_BATCH_MS = 45_000;
const SIMULATION_LIMIT_MS = 600_000;
const DIFFERENTIAL = 'test/differential/differential.test.ts';
const CACHED_STATEMENTS = 'test/differential/cached-statements.test.ts';
const PLANNER = 'test/differential/planner.test.ts';
const DIFFERENTIAL_SEEDS = 8;
const PLANNER_SEEDS = 200;

function failureOf(label: string, result: ProcessResult, command: string): Failure | undefined {
  const [first] = result.failures;
  if (first === undefined) return undefined;
  return { command, summary: `${first.name}: ${first.detail.split('\n')[0]}`, log: describeFailures(label, result) };
}

function simulationKind(name: string): SearchKind {
  const run = async ({ seed, shareMs }: Batch): Promise<BatchResult> => {
    const args = [...FLAGS, SIMULATE, name, seed, SEEDS_PER_BATCH, Math.min(shareMs, SIMULATION_BATCH_MS)].map(String);
    const result = await runTestProcess({ label: name, args, limitMs: SIMULATION_LIMIT_MS });
    const command = `npm run sim -- --kind ${name} --seed ${seed + result.passed}`;
    return { passed: result.passed, failure: failureOf(name, result, command) };
  };
  return { name, unit: 'seeds', weight: 1, run };
}

async function runFile(file: string, env: Readonly<Record<string, string>>): Promise<BatchResult> {
  const limitMs = 1000 * timeLimitSeconds(file);
  const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
  const command = `${variables.join(' ')} npm test -- ${file}`;
  // An inherited SEEDS would make the run differ from the printed command.
  const result = await runTestProcess({
    label: command,
    args: testFileArguments(file),
    env: { SEEDS: '', ...env },
    limitMs,
  });
  const failure = failureOf(file, result, command);
  return { passed: failure === undefined ? 1 : 0, failure };
}

/** Runs the routes of a differential test in rotation. */
function routesKind(name: string, file: string, routes: readonly string[], weight: number): SearchKind {
  const run = async ({ seed, turn }: Batch): Promise<BatchResult> => {
    const env = { SEED: String(seed), SEEDS: String(DIFFERENTIAL_SEEDS), ROUTE: routes[turn % routes.length]! };
    const { passed, failure } = await runFile(file, env);
    return { passed: passed * DIFFERENTIAL_SEEDS, failure };
  };
  return { name, unit: 'seeds', weight, run };
}

function plannerKind(weight: number): SearchKind {
  const run = async ({ seed }: Batch): Promise<BatchResult> => {
    const { passed, failure } = await runFile(PLANNER, { SEED: String(seed), SEEDS: String(PLANNER_SEEDS) });
    return { passed: passed * PLANNER_SEEDS, failure };
  };
  return { name: 'planner', unit: 'seeds', weight, run };
}

/** Runs the test files that import `module` in rotation. */
function importersKind(name: string, module: string, weight: number): SearchKind {
  const files = [...filesOf('unit'), ...filesOf('system')].filter(
    file =>
      ![DIFFERENTIAL, CACHED_STATEMENTS, PLANNER].includes(file) &&
      readFileSync(path.join(ROOT, file), 'utf8').includes(`/${module}';`),
  );
  const run = ({ seed, turn }: Batch): Promise<BatchResult> =>
    runFile(files[turn % files.length]!, { SEED: String(seed) });
  return { name, unit: 'files', weight, run };
}

export function searchKinds(): SearchKind[] {
  return [
    importersKind('randomized', 'support/seeds.ts', 2),
    routesKind('differential', DIFFERENTIAL, Object.keys(ROUTES), 1.5),
    routesKind('cached-statements', CACHED_STATEMENTS, Object.keys(ROUTES), 0.75),
    plannerKind(1.5),
    ...Object.keys(SIMULATIONS).map(simulationKind),
    importersKind('property', 'support/fast-check.ts', 0.5),
  ];
}
