/** Runs seeds of the simulations in one process, and prints what happened in them. Exits with 1 if a run failed. */

import { numberOption, UsageError } from '../src/cli/usage.ts';
import { SIMULATIONS, warmUpLazyImports } from '../test/simulation/kinds.ts';
import { freshSeed } from '../test/support/seeds.ts';
import { orUsage, scriptArguments } from './options.ts';

const KINDS = Object.entries(SIMULATIONS).map(
  ([name, { steps, description }]) => `  ${name.padEnd(23)}${steps} ${description}`,
);

const USAGE = `npm run sim -- [options]

Runs whole nodes, and whole clusters, in a simulated world with faults, each run from a seed.

  --seconds N            as many runs as fit in this time (default 10; with --seed: one)
  --runs N               at least so many seeds, however long they take
  --seed N               the first seed (default: SEED, or else random)
  --kind KIND            runs of one kind only
  --steps N              the length of a run
  --on-runners           all statements of a cluster move to other threads (default: in every fifth seed)
  --paged                nodes use the page file from a few pages on, and it has faults (default: in every third seed)
  --bail                 stop after the first run that fails
  --trace                print what happens

The kinds, and their default steps:

${KINDS.join('\n')}`;

interface Settings {
  readonly seconds: number;
  readonly runs: number;
  readonly firstSeed: number;
  readonly kinds: readonly string[];
  readonly steps: number | undefined;
  readonly onRunners: boolean;
  readonly paged: boolean;
  readonly bail: boolean;
  readonly trace: boolean;
}

const ANY_NUMBER = [0, Number.MAX_SAFE_INTEGER] as const;

function settings(): Settings {
  const text = { type: 'string' } as const;
  const options = {
    seconds: text,
    runs: text,
    seed: text,
    kind: text,
    steps: text,
    trace: { type: 'boolean' },
    bail: { type: 'boolean' },
    paged: { type: 'boolean' },
    'on-runners': { type: 'boolean' },
  } as const;
  const { values } = scriptArguments(options, USAGE);
  const { kind, paged = false, bail = false, trace = false } = values;
  if (kind !== undefined && !Object.hasOwn(SIMULATIONS, kind)) {
    throw new UsageError(`--kind must be one of ${Object.keys(SIMULATIONS).join(', ')}, not "${kind}"`);
  }
  const seed = numberOption('seed', values.seed, ANY_NUMBER);
  const runs = numberOption('runs', values.runs, [1, Number.MAX_SAFE_INTEGER]);
  return {
    runs: runs ?? 1,
    // A seed without a duration means a single run.
    seconds: numberOption('seconds', values.seconds, ANY_NUMBER) ?? ((seed ?? runs) === undefined ? 10 : 0),
    firstSeed: seed ?? freshSeed(),
    kinds: kind === undefined ? Object.keys(SIMULATIONS) : [kind],
    steps: numberOption('steps', values.steps, ANY_NUMBER),
    onRunners: values['on-runners'] === true,
    paged,
    bail,
    trace,
  };
}

const { seconds, runs, firstSeed, kinds, steps, onRunners, paged, bail, trace } = orUsage(USAGE, settings);
await warmUpLazyImports();
const endMs = performance.now() + seconds * 1000;
const total: Record<string, Record<string, number>> = {};
let passed = 0;
let failed = 0;

async function run(kind: string, seed: number): Promise<void> {
  const counted = (total[kind] ??= {});
  const options = {
    seed,
    steps: steps ?? SIMULATIONS[kind]!.steps,
    ...(onRunners && { onRunners }),
    ...(paged && { paged }),
    ...(trace ? { onTrace: console.log } : {}),
  };
  const { failure, hash, counts } = await SIMULATIONS[kind]!.run(options);
  for (const [what, count] of Object.entries(counts)) counted[what] = (counted[what] ?? 0) + count;
  if (trace) console.log(`${kind} seed ${seed}: ${hash}`);
  if (failure === undefined) {
    passed++;
    return;
  }
  failed++;
  console.error(`${kind} seed ${seed} failed: ${failure.stack ?? failure.message}`);
  const flags = `${onRunners ? ' --on-runners' : ''}${paged ? ' --paged' : ''}`;
  const again = `npm run sim -- --kind ${kind} --seed ${seed} --steps ${options.steps}${flags} --trace`;
  console.error(`to repeat it: ${again}`);
}

console.log(`seeds from ${firstSeed} on`);
for (let seed = firstSeed; seed < firstSeed + runs || performance.now() < endMs; seed++) {
  for (const kind of kinds) await run(kind, seed);
  if (bail && failed > 0) break;
}
for (const [kind, counts] of Object.entries(total)) {
  for (const [what, count] of Object.entries(counts)) console.log(`${String(count).padStart(10)} ${kind}: ${what}`);
}
console.log(`${passed} passed, ${failed} failed, 0 skipped`);
if (failed > 0) process.exitCode = 1;
