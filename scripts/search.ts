/** Searches for bugs on fresh seeds, and keeps each failure with the commit and the command that reproduce it. */

import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { choiceOption, numberOption } from '../src/cli/usage.ts';
import { ROOT } from '../test/support/paths.ts';
import { freshSeed } from '../test/support/seeds.ts';
import { orUsage, scriptArguments } from './options.ts';
import { searchKinds } from './search/kinds.ts';
import { Search, type Failure, type SearchKind } from './search/search.ts';
import { killTestsOnExit } from './test/process.ts';

const KINDS = searchKinds();
const NAMES = KINDS.map(({ name }) => name);
const FAILURES = 'search-failures';
const MINUTE_MS = 60_000;

const USAGE = `npm run search -- [options]

Runs the simulations, the differential test, the property tests and the other randomized tests on fresh seeds, on all cores.
It continues after a failure, saves each in ${FAILURES}/, and then exits with 1. Ctrl-C prints the results so far.

  --minutes N      how long to start new runs (default 10). Each kind runs at least one seed or file
  --kind A,B       only these kinds: ${NAMES.join(', ')}

SEED=N selects the first seed (default: random).`;

function selectKinds(list: string | undefined): SearchKind[] {
  const names = list?.split(',').map(name => choiceOption('kind', name, NAMES)) ?? NAMES;
  return KINDS.filter(({ name }) => names.includes(name));
}

/** A seed reproduces its failure only with the same code. */
function describeCode(): string {
  const { status, stdout } = spawnSync('git', ['describe', '--always', '--dirty'], { cwd: ROOT, encoding: 'utf8' });
  return `commit ${status === 0 ? stdout.trim() : 'unknown'}, Node.js ${process.version}`;
}

const { values } = scriptArguments({ minutes: { type: 'string' }, kind: { type: 'string' } }, USAGE);
const minutes = orUsage(USAGE, () => numberOption('minutes', values.minutes, [0, 10_000])) ?? 10;
const kinds = orUsage(USAGE, () => selectKinds(values.kind));
const firstSeed = freshSeed();
const jobs = os.availableParallelism();
const code = describeCode();
const reports: string[] = [];

function keepFailure({ command, summary, log }: Failure, kind: string, seed: number): void {
  const file = path.join(FAILURES, `${kind}-${seed}.log`);
  const report = `FAILED ${kind}: ${summary}\n  reproduce: ${command}\n  log: ${file}`;
  reports.push(report);
  console.log(report);
  mkdirSync(path.join(ROOT, FAILURES), { recursive: true });
  writeFileSync(path.join(ROOT, file), `${code}\n${command}\n\n${log}`);
}

const search = new Search(kinds, { firstSeed, durationMs: minutes * MINUTE_MS, jobs, onFailure: keepFailure });

function totals(): string {
  return `${search.tallies.reduce((sum, { passed }) => sum + passed, 0)} passed, ${reports.length} failed`;
}

function printResults(): void {
  const row = (name: string, ...cells: (string | number)[]): string =>
    name.padEnd(22) + cells.map(cell => String(cell).padStart(9)).join('');
  console.log(`\n${row('kind', 'passed', 'failed', 'seconds')}`);
  for (const { kind, passed, failed, spentMs } of search.tallies) {
    console.log(row(`${kind.name} (${kind.unit})`, passed, failed, Math.round(spentMs / 1000)));
  }
  console.log(['', ...reports, totals()].join('\n'));
}

console.log(`searching for ${minutes} min on ${jobs} cores: SEED=${firstSeed}, ${code}`);
killTestsOnExit();
process.on('exit', printResults);
setInterval(
  () => console.log(`after ${Math.round(performance.now() / MINUTE_MS)} min: ${totals()}`),
  MINUTE_MS,
).unref();
await search.run();
if (reports.length > 0) process.exitCode = 1;
