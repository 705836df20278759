/**
 * Seeded simulations of a whole node and of a whole cluster in turn (test/simulation), as many as fit in the time.
 *
 * A run that fails prints its seed and how to repeat it; the others go on. Exit code 1 if any failed. SUMMARY_FILE, if set,
 * gets the counts appended, and before them a line that begins with # for each run that failed.
 */

import { appendFileSync } from 'node:fs';
import { numberOption, UsageError } from '../src/cli/usage.ts';
import { DEFAULT_HAPPENINGS, simulateCluster } from '../test/simulation/cluster-simulation.ts';
import { DEFAULT_FAULTS, simulateCoordination, simulateLive } from '../test/simulation/coordination/simulation.ts';
import { DEFAULT_ACCIDENTS, simulateHealth } from '../test/simulation/health/simulation.ts';
import { DEFAULT_LOSSES, simulateRecovery } from '../test/simulation/recovery-simulation.ts';
import { DEFAULT_STEPS, simulate } from '../test/simulation/simulation.ts';
import { DEFAULT_SUPERVISION_FAULTS, simulateSupervision } from '../test/simulation/supervision/simulation.ts';
import { DEFAULT_WITNESS_FAULTS, simulateWitness } from '../test/simulation/witness/simulation.ts';
import { freshSeed } from '../test/support/fresh-seed.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run sim -- [options]

Runs whole nodes, and whole clusters, in a simulated world with faults, each run from a seed.

  --seconds N            as many runs as fit in this time (default 10; with --seed: one)
  --runs N               at least so many seeds, however long they take
  --seed N               the first seed (default: from the clock)
  --kind KIND            runs of one kind only: node, cluster, coordination (once and locks), recovery (all disks lost),
                         live (notifications and live queries), supervision (dqlite-node run), health (operators' accidents),
                         or witness (two voters)
  --steps N              starts of the node in a run (default ${DEFAULT_STEPS}), or faults of a cluster (${DEFAULT_HAPPENINGS}; coordination and live: ${DEFAULT_FAULTS};
                         recovery: ${DEFAULT_LOSSES} losses; supervision: ${DEFAULT_SUPERVISION_FAULTS}; health: ${DEFAULT_ACCIDENTS} accidents; witness: ${DEFAULT_WITNESS_FAULTS})
  --on-runners           all statements of a cluster move to other threads (default: in every fifth seed)
  --paged                nodes use the page file from a few pages on, and it has faults (default: in every third seed)
  --bail                 stop after the first run that fails
  --trace                print what happens`;

const KINDS = {
  node: { run: simulate, steps: DEFAULT_STEPS },
  cluster: { run: simulateCluster, steps: DEFAULT_HAPPENINGS },
  coordination: { run: simulateCoordination, steps: DEFAULT_FAULTS },
  health: { run: simulateHealth, steps: DEFAULT_ACCIDENTS },
  live: { run: simulateLive, steps: DEFAULT_FAULTS },
  recovery: { run: simulateRecovery, steps: DEFAULT_LOSSES },
  supervision: { run: simulateSupervision, steps: DEFAULT_SUPERVISION_FAULTS },
  witness: { run: simulateWitness, steps: DEFAULT_WITNESS_FAULTS },
};
type Kind = keyof typeof KINDS;

interface Settings {
  readonly seconds: number;
  readonly runs: number;
  readonly firstSeed: number;
  readonly kinds: readonly Kind[];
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
  if (kind !== undefined && !Object.hasOwn(KINDS, kind)) {
    throw new UsageError(`--kind must be one of ${Object.keys(KINDS).join(', ')}, not "${kind}"`);
  }
  const seed = numberOption('seed', values.seed, ANY_NUMBER);
  const runs = numberOption('runs', values.runs, [1, Number.MAX_SAFE_INTEGER]);
  return {
    runs: runs ?? 1,
    // A seed without a duration means a single run.
    seconds: numberOption('seconds', values.seconds, ANY_NUMBER) ?? ((seed ?? runs) === undefined ? 10 : 0),
    firstSeed: seed ?? freshSeed(),
    kinds: kind === undefined ? (Object.keys(KINDS) as Kind[]) : [kind as Kind],
    steps: numberOption('steps', values.steps, ANY_NUMBER),
    onRunners: values['on-runners'] === true,
    paged,
    bail,
    trace,
  };
}

function summarize(line: string): void {
  const file = process.env['SUMMARY_FILE'];
  if (file !== undefined) appendFileSync(file, `${line}\n`);
}

const { seconds, runs, firstSeed, kinds, steps, onRunners, paged, bail, trace } = orUsage(USAGE, settings);
const endMs = performance.now() + seconds * 1000;
const total: Record<string, Record<string, number>> = {};
let passed = 0;
let failed = 0;

async function run(kind: Kind, seed: number): Promise<void> {
  const counted = (total[kind] ??= {});
  const options = {
    seed,
    steps: steps ?? KINDS[kind].steps,
    ...(onRunners && { onRunners }),
    ...(paged && { paged }),
    ...(trace ? { onTrace: console.log } : {}),
  };
  const { failure, hash, counts } = await KINDS[kind].run(options);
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
  summarize(`# ${again}`);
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
summarize(`${passed} ${failed} 0`);
if (failed > 0) process.exitCode = 1;
