/** Runs the benchmarks, each in its own process group, so that a failure or a hang affects no other. */

import { fork } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { didYouMean, numberOption, UsageError } from '../src/cli/usage.ts';
import { ROOT } from '../test/support/paths.ts';
import { within } from '../test/support/wait.ts';
import { BENCHMARKS, PUBLISHED } from './bench/catalog.ts';
import { describeMachine, imageNodeMajor, publish } from './bench/document.ts';
import { busyWarning } from './bench/interference.ts';
import { DEFAULT_PLAN, MAX_CALLERS, type Plan } from './bench/plan.ts';
import { scriptPath } from './bench/processes.ts';
import { render, textTable, type Result } from './bench/tables.ts';
import { orUsage, scriptArguments, secondsOption } from './options.ts';

/** PostgreSQL frees its shared memory only if it gets time to stop. */
const STOP_MS = 500;
/** The limits of the benchmarks fit a fast machine. */
const SLOW_MACHINE_FACTOR = 3;
const RESULTS = path.join(ROOT, 'bench-results');

function helpOf(name: string): string {
  const { summary, defaults, sides, workloads } = BENCHMARKS[name]!;
  const given = Object.entries(defaults).filter(([, value]) => String(value) !== '');
  const lines = [
    summary,
    given.map(([option, value]) => `--${option} ${String(value)}`).join(' '),
    sides === undefined ? '' : `sides: ${sides.join(', ')}`,
    workloads === undefined ? '' : `workloads: ${workloads.join(', ')}`,
  ];
  return `  ${name.padEnd(15)} ${lines.filter(line => line !== '').join(`\n${' '.repeat(18)}`)}`;
}

const USAGE = `npm run bench -- [options]

Runs benchmarks on this machine, prints their results and saves them in bench-results/. Requires Linux and gcc.

  --only NAME,...       the benchmarks to run (default: those of the performance page)
  --update              write each result into docs/reference/performance.md, its charts and the README, unless the machine was busy
  --node PROGRAM        a second Node.js, for peers-node
  --dqbench FILE.c      a load generator to compile with gcc, for single and cluster
  --pgvector DIR        the bin directory of a PostgreSQL that has pgvector, for vectors
  --baseline DIR        a built checkout to compare with, for release, default-transactions, start-up and the benchmarks that have the side baseline
  --litestream PROGRAM  also run the workload of backup under Litestream, with the program sqlite3

These options change the defaults listed below, and cannot be combined with --update:

  --rounds N            rounds, of which the median counts
  --seconds N           the length of one side's turn in a round, such as 2 or 0.5
  --warm-up N           calls before the first round
  --warm-up-seconds N   the length of the warm-up, for the benchmarks that list it
  --callers N,...       concurrent callers, up to ${MAX_CALLERS}
  --sides NAME,...      what to compare with; twin is this build again, and shows the noise
  --workloads NAME,...  the parts of a benchmark to run
  --size N              see each benchmark
  --settle N            seconds to wait after the workload; Litestream compacts within about 400
  --log-percent N       the size of the archived log, relative to the database

Benchmarks of the performance page:

${PUBLISHED.map(helpOf).join('\n')}

Other benchmarks:

${Object.keys(BENCHMARKS)
  .filter(name => !PUBLISHED.includes(name))
  .map(helpOf)
  .join('\n')}

A quick comparison with another build:

  npm run bench -- --only peers --baseline DIR --workloads insert --callers 16 --warm-up 3000 --seconds 0.25

Latency and memory for each minute of half an hour:

  npm run bench -- --only sustained --sides ours --rounds 30 --seconds 60`;

const TEXT = { type: 'string' } as const;
const PLAN_OPTIONS = Object.keys(DEFAULT_PLAN) as (keyof Plan)[];
const { values } = scriptArguments(
  {
    ...(Object.fromEntries(PLAN_OPTIONS.map(option => [option, TEXT])) as Record<keyof Plan, typeof TEXT>),
    only: TEXT,
    node: TEXT,
    update: { type: 'boolean' },
  },
  USAGE,
);

function namesOption(option: 'only' | 'sides' | 'workloads', known: readonly string[]): string[] | undefined {
  const names = values[option]?.split(',');
  const unknown = names?.find(name => !known.includes(name));
  if (unknown === undefined) return names;
  const kind = { only: 'benchmark', sides: 'side', workloads: 'workload' }[option];
  throw new UsageError(`--${option}: unknown ${kind} "${unknown}"${didYouMean(unknown, known)}`);
}

function pathOption(option: 'baseline' | 'dqbench' | 'node' | 'pgvector', inside = ''): string | undefined {
  const given = values[option];
  if (given === undefined || existsSync(path.join(given, inside))) return given && path.resolve(given);
  throw new UsageError(`--${option}: ${path.join(given, inside)} does not exist`);
}

function planOf(name: string): Plan {
  const { defaults, sides, workloads } = BENCHMARKS[name]!;
  const baseline = pathOption('baseline', 'dist/src/cli/main.js');
  const given: { [Option in keyof Plan]: Plan[Option] | undefined } = {
    rounds: numberOption('rounds', values.rounds, [1, 100_000]),
    seconds: values.seconds === undefined ? undefined : secondsOption(values.seconds, 0),
    'warm-up': numberOption('warm-up', values['warm-up'], [0, 1_000_000]),
    'warm-up-seconds': numberOption('warm-up-seconds', values['warm-up-seconds'], [0, 3600]),
    callers: values.callers?.split(',').map(text => numberOption('callers', text, [1, MAX_CALLERS])!),
    sides:
      sides && (namesOption('sides', sides) ?? (baseline && sides.includes('baseline') ? ['baseline'] : undefined)),
    workloads: workloads && namesOption('workloads', workloads),
    size: numberOption('size', values.size, [1, 1_000_000]),
    settle: numberOption('settle', values.settle, [0, 100_000]),
    'log-percent': numberOption('log-percent', values['log-percent'], [1, 200]),
    baseline,
    dqbench: pathOption('dqbench'),
    pgvector: pathOption('pgvector', 'initdb'),
    litestream: values.litestream,
  };
  if (baseline === undefined && given.sides?.includes('baseline') === true) {
    throw new UsageError('--sides baseline requires --baseline DIR');
  }
  const changed = Object.entries(given).filter(([option, value]) => value !== undefined && option in defaults);
  return { ...DEFAULT_PLAN, ...defaults, ...Object.fromEntries(changed) };
}

function plannedRuns(): (readonly [name: string, plan: Plan, node: string])[] {
  const node = pathOption('node');
  const only = namesOption('only', Object.keys(BENCHMARKS));
  for (const name of only ?? []) {
    if (BENCHMARKS[name]!.usesSecondNode && node === undefined) throw new UsageError(`${name} requires --node PROGRAM`);
    if (values.update && !PUBLISHED.includes(name)) throw new UsageError(`--update: the page has no table for ${name}`);
  }
  // An option that serves a single benchmark adds it to the default run.
  const names = only ?? [...PUBLISHED, ...(node ? ['peers-node'] : []), ...(values.pgvector ? ['vectors'] : [])];
  for (const option of PLAN_OPTIONS.filter(option => option in values)) {
    if (!names.some(name => option in BENCHMARKS[name]!.defaults)) {
      throw new UsageError(`--${option} does not apply to ${names.join(', ')}`);
    }
    if (values.update && option !== 'pgvector') {
      throw new UsageError(`--update publishes only complete runs: remove --${option}`);
    }
  }
  if (values.update && !process.versions.node.startsWith(`${imageNodeMajor()}.`)) {
    throw new UsageError(`--update requires Node.js ${imageNodeMajor()}, which the image has`);
  }
  return names.map(name => [name, planOf(name), BENCHMARKS[name]!.usesSecondNode ? node! : process.execPath]);
}

const runs = orUsage(USAGE, plannedRuns);
const publishes = (name: string): boolean => values.update === true && PUBLISHED.includes(name);
const interrupted = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.removeAllListeners(signal).on(signal, () => interrupted.abort());
}

function signalGroup(pid: number | undefined, signal: NodeJS.Signals): void {
  try {
    if (pid !== undefined) process.kill(-pid, signal);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
  }
}

/** Stops all processes that the benchmark has started and removes its files, so benchmarks need no cleanup code. */
async function measure(name: string, plan: Plan, execPath: string): Promise<Result> {
  const parent = publishes(name) && BENCHMARKS[name]!.modelsDisks ? '/dev/shm' : os.tmpdir();
  const directory = mkdtempSync(path.join(parent, 'dqlite-bench-'));
  // PostgreSQL works in a subdirectory as another user.
  chmodSync(directory, 0o711);
  const args = [name, directory, JSON.stringify(plan)];
  const worker = fork(scriptPath('worker'), args, { execPath, detached: true, signal: interrupted.signal });
  const result = new Promise<Result>((resolve, reject) => {
    worker.once('message', resolve).on('error', reject);
    worker.once('exit', (code, signal) => reject(new Error(`it ended with ${code ?? signal}`)));
  });
  try {
    // Without --update, the options can make a run arbitrarily long.
    if (!publishes(name)) return await result;
    return await within(result, 'its result', 1000 * SLOW_MACHINE_FACTOR * BENCHMARKS[name]!.limitSeconds!);
  } finally {
    signalGroup(worker.pid, 'SIGINT');
    await sleep(STOP_MS);
    signalGroup(worker.pid, 'SIGKILL');
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  }
}

const machine = describeMachine();
const failed: string[] = [];
console.log(`${machine.identity} ${machine.disk}`);
mkdirSync(RESULTS, { recursive: true });
for (const [name, plan, node] of runs) {
  const startMs = performance.now();
  console.log(`\n== ${name}`);
  try {
    interrupted.signal.throwIfAborted();
    const result = await measure(name, plan, node);
    console.log(render([...result.tables, ...(result.details ?? [])], textTable));
    writeFileSync(
      path.join(RESULTS, `${name}.json`),
      `${JSON.stringify({ machine, plan, ...result }, undefined, 2)}\n`,
    );
    const warning = busyWarning(result.interference);
    if (publishes(name)) publish(ROOT, name, result, machine, { isPartialRun: values.only !== undefined });
    else if (warning !== undefined) console.error(`warning: ${warning}`);
    console.log(`${name} took ${Math.round((performance.now() - startMs) / 1000)} s`);
    if (result.failure !== undefined) throw new Error(result.failure);
  } catch (error) {
    console.error(`${name} failed: ${(error as Error).message}`);
    failed.push(name);
  }
}
if (failed.length > 0) {
  console.error(`\nTo rerun the benchmarks that failed, use --only ${failed.join(',')}`);
  process.exitCode = 1;
}
