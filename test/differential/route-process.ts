/** Runs seeds on one route, and prints the counts as JSON: `route-process.js WORKLOAD ROUTE FIRST_SEED SEEDS`. */

import { takeCoverage } from 'node:v8';
import { temporaryDirectory } from '../support/temporary.ts';
import { play, type Counts, type WorkloadName } from './play.ts';
import { PLAN_ROUTES } from './routes.ts';

const [workload, route, first, seeds] = process.argv.slice(2) as [WorkloadName, string, string, string];
const cleanups: (() => unknown)[] = [];
const scope = { after: (work: () => unknown) => void cleanups.unshift(work) };
const untilExit = { after: (work: () => unknown) => process.once('exit', () => void work()) };
const [directory, references] = [temporaryDirectory(untilExit), temporaryDirectory(untilExit)];
const open = await PLAN_ROUTES[route]!.start(scope, directory);
const counts: Counts = { statements: 0, errors: 0, replays: 0, conflicts: 0, early: 0, local: 0, moved: 0 };
try {
  for (let seed = Number(first); seed < Number(first) + Number(seeds); seed++) {
    const stage = await open(`random-${seed}.db`);
    await play(workload, seed, stage, counts, references);
    await Promise.all([stage.subject.close(), stage.other.close(), stage.uncommitted?.reader.close()]);
  }
  console.log(JSON.stringify(counts));
} catch (error) {
  console.error(
    (error as Error).message,
    (error as Error).cause instanceof Error
      ? ((error as Error).cause as Error).stack!.replace(/^[^]*?\n +at /, '\n    at ')
      : '',
  );
  process.exitCode = 1;
}
takeCoverage();
for (const cleanup of cleanups) await cleanup();
process.exit();
