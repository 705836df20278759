/**
 * Runs real nodes in network namespaces under seeded machine faults (test/chaos). Prints a line for each round. If a check
 * fails, exits with code 1 and keeps all logs and data directories.
 */

import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { choiceOption, numberOption, UsageError } from '../src/cli/usage.ts';
import { endWithOutside, inNamespaces, isInside, namespacesMissing } from '../test/chaos/namespaces.ts';
import { lastReleaseDirectory } from '../test/support/builds/last-release.ts';
import { freshSeed } from '../test/support/seeds.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run chaos -- [options]

Runs nodes on machines of their own (network namespaces of Linux), lets everything happen to them at once, and checks
what clients were told, and that the cluster mends itself: kills, lost power, pauses, restarts, lost disks, older copies of
directories, new addresses, partitions. In the end all nodes are lost for good, and come back from their archive.

  --seconds N      how long (default 600)
  --seed N         chooses what happens (default: SEED, or random). Real time decides how it meets the work of the nodes, so
                   the same seed gives a similar run, not the same one
  --nodes N        how many (default 5)
  --mixed          one node runs the last release (needs at least 4 nodes)
  --c-member       an additional machine runs C dqlite (needs at most 5 nodes, and gcc, libdqlite-dev and sqlite3)
  --supervisor     instead runs an application under "dqlite-node run" on three machines, and kills, pauses and partitions
                   its supervisor, the application or both, or hangs its disk (needs gcc)
  --witness KIND   instead runs two machines with a witness, "s3" (needs weed) or "directory", and prints the failover
                   times. Can be combined with --supervisor
  --liveness       instead hangs, slows and fills disks, pauses nodes and cuts links, heals only a majority, and requires
                   that writes resume within 15 s. All nodes are voters. Can be combined with --witness (needs gcc)
  --leases         with --witness or --liveness: the nodes use leases
  --fault PATTERN  with --witness, --supervisor or --liveness: only the faults whose names match this regular
                   expression. With --witness and without --liveness, each happens at least once
  --lose-writes    replaces the directories of all nodes by older copies: the run must fail`;

const TEXT = { type: 'string' } as const;
const FLAG = { type: 'boolean' } as const;
const flags = {
  mixed: FLAG,
  'c-member': FLAG,
  supervisor: FLAG,
  liveness: FLAG,
  'lose-writes': FLAG,
  leases: FLAG,
} as const;
const options = {
  seconds: TEXT,
  seed: TEXT,
  nodes: TEXT,
  witness: TEXT,
  fault: TEXT,
  ...flags,
} as const;
const { values } = scriptArguments(options, USAGE);
const seconds = orUsage(USAGE, () => numberOption('seconds', values.seconds, [1, 1_000_000])) ?? 600;
const seed = orUsage(USAGE, () => numberOption('seed', values.seed, [0, 2 ** 32])) ?? freshSeed();
const isMixed = values.mixed === true;
const hasCMember = values['c-member'] === true;
const nodes = orUsage(USAGE, () => numberOption('nodes', values.nodes, [isMixed ? 4 : 3, hasCMember ? 5 : 9])) ?? 5;
const store = orUsage(USAGE, () =>
  values.witness === undefined ? undefined : choiceOption('witness', values.witness, ['s3', 'directory'] as const),
);
const only = values.fault === undefined ? undefined : new RegExp(values.fault);
const leases = values.leases === true;
const isSupervised = values.supervisor === true;
const isLiveness = values.liveness === true;
orUsage(USAGE, () => {
  if (!isLiveness) return;
  const other = ['supervisor', 'mixed', 'c-member', 'lose-writes'].find(option => option in values);
  if (other !== undefined) throw new UsageError(`--liveness cannot be combined with --${other}`);
  if (nodes % 2 === 0) throw new UsageError('--liveness requires an odd number of nodes');
});

/** Passes the directory to the process inside the namespaces. */
const FOLDER = 'DQLITE_NODE_CHAOS_FOLDER';

async function outside(): Promise<void> {
  const missing = namespacesMissing();
  if (missing !== undefined) {
    console.error(missing);
    process.exit(2);
  }
  // Building a release can need the npm registry, which is unreachable from the namespaces.
  if (isMixed) lastReleaseDirectory();
  const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-chaos-'));
  const code = await inNamespaces({ [FOLDER]: folder });
  if (code === 1 || process.env['KEEP_TEMPORARY'] !== undefined) console.error(`logs and directories: ${folder}`);
  else rmSync(folder, { recursive: true });
  process.exit(code);
}

async function createChaos(): Promise<{ readonly counts: Record<string, number>; run(): Promise<void> }> {
  const { Chaos } = await import('../test/chaos/chaos.ts');
  const { SupervisedChaos } = await import('../test/chaos/supervised.ts');
  const { PairChaos } = await import('../test/chaos/pair.ts');
  const { PairApplicationChaos } = await import('../test/chaos/pair-application.ts');
  const { LivenessChaos } = await import('../test/chaos/liveness.ts');
  // The namespaces and everything in them are destroyed when this process exits.
  const scope = { after(): void {} };
  const common = { seconds, seed, folder: process.env[FOLDER]!, report: console.log };
  if (isLiveness) return new LivenessChaos(scope, { ...common, voters: store ? 2 : nodes, store, leases, only });
  if (store !== undefined)
    return new (isSupervised ? PairApplicationChaos : PairChaos)(scope, { ...common, store, leases, only });
  if (isSupervised) return new SupervisedChaos(scope, { ...common, only });
  return new Chaos(scope, { ...common, nodes, isMixed, hasCMember, losesWrites: values['lose-writes'] === true });
}

async function inside(): Promise<void> {
  endWithOutside(() => console.error('interrupted'));
  const chaos = await createChaos();
  console.log(`seed ${seed}`);
  let failure: unknown;
  try {
    await chaos.run();
  } catch (error) {
    failure = error;
  }
  for (const [what, count] of Object.entries(chaos.counts)) console.log(`${String(count).padStart(8)} ${what}`);
  if (failure !== undefined) {
    console.error(failure);
    const versions = `${isMixed ? ' --mixed' : ''}${hasCMember ? ' --c-member' : ''}`;
    const pair = store === undefined ? '' : ` --witness ${store}`;
    const modes = `${isLiveness ? ' --liveness' : ''}${leases ? ' --leases' : ''}`;
    const faults = only ? ` --fault '${only.source}'` : '';
    const kind = isSupervised ? `--supervisor${pair}` : pair.trim() || `--nodes ${nodes}${versions}`;
    console.error(`a similar run: npm run chaos -- --seed ${seed} --seconds ${seconds} ${kind}${modes}${faults}`);
  }
  process.exit(failure === undefined ? 0 : 1);
}

await (isInside() ? inside() : outside());
