/** Default transactions of three instances that embed a node, compared with the last release and PostgreSQL in one run. */

import { LAST_RELEASE, lastReleaseDirectory } from '../../test/support/builds/last-release.ts';
import { median } from '../../test/support/median.ts';
import { ROOT } from '../../test/support/paths.ts';
import type { Route } from './cluster.ts';
import { firstRow } from './database.ts';
import { CALLERS, runScripts, runTurn, startOurs, startTheirs, type System, type Turn } from './instances.ts';
import { mixesOf, type MixName } from './mixes/catalog.ts';
import { COUNTERS, INSERTS } from './mixes/counters.ts';
import { checkInvariants, type Totals } from './mixes/mix.ts';
import { mean, measureProgram, ORMS, startSides, type Side as OrmSide, type SideName } from './orm/index.ts';
import { ORM_NAMES } from './orm/programs.ts';
import { describeRounds, interleave, selected, type Benchmark, type Plan } from './plan.ts';
import { postgresPrograms } from './postgres.ts';
import { ROUND_TRIP_MS, startRelay, type Network } from './relay.ts';
import { newFolder } from './servers.ts';
import { medianCell, number, ratioCell, ratioDigits, type Tables } from './tables.ts';

/** The result of a turn, by the name of its unit. */
type Measures = Readonly<Record<string, (turn: Turn) => number>>;

const RATE: Measures = { 'calls/s': ({ rate }) => rate };
const TIME: Measures = { ms: ({ latenciesMs }) => median(latenciesMs) };
const RATE_AND_CPU: Measures = { ...RATE, 'CPU µs per call': ({ cpuUs, latenciesMs }) => cpuUs / latenciesMs.length };
const NEAR_AND_FAR_TIMES: Measures = {
  'ms on the leader': ({ byInstance: [near] }) => median(near!.latenciesMs),
  'ms on a follower': ({ byInstance: [, ...far] }) => median(far.flatMap(({ latenciesMs }) => latenciesMs)),
};

const NEAR = [1, 0, 0];
const FAR = [0, 1, 0];
const NETWORK: Network = { roundTripMs: ROUND_TRIP_MS };
/** Saved round trips gain little here, so added work shows. */
const FAST_NETWORK: Network = { roundTripMs: 0.2 };

type Workload = readonly [label: string, mix: MixName, callers: readonly number[], Network, Measures];

/** In the order in which they run. The large transactions are last, because they leave the most background work. */
const WORKLOADS: Readonly<Record<string, Workload>> = {
  shop: ['shop', 'shop', CALLERS, NETWORK, RATE_AND_CPU],
  'shop-1gbit': ['shop at 1 Gbit/s', 'shop', CALLERS, { ...NETWORK, gigabits: 1 }, RATE],
  'shop-10ms': ['shop', 'shop', CALLERS, { roundTripMs: 10 }, RATE],
  tpcc: ['TPC-C-like', 'tpcc', CALLERS, NETWORK, RATE],
  reads: ['single read at equal load', 'paced-reads', CALLERS, NETWORK, NEAR_AND_FAR_TIMES],
  'twenty-far': ['20 statements on a follower', 'twenty-statements', FAR, NETWORK, TIME],
  'two-near': ['2 statements on the leader', 'ledger', NEAR, FAST_NETWORK, TIME],
  'two-far': ['2 statements on a follower', 'ledger', FAR, FAST_NETWORK, TIME],
  ledger: ['ledger', 'ledger', CALLERS, FAST_NETWORK, RATE],
  'inserts-near': [`${number(INSERTS)} INSERTs on the leader`, 'many-inserts', NEAR, FAST_NETWORK, TIME],
  'inserts-far': [`${number(INSERTS)} INSERTs on a follower`, 'many-inserts', FAR, FAST_NETWORK, TIME],
  'update-near': [`UPDATE of ${number(COUNTERS)} rows on the leader`, 'large-update', NEAR, FAST_NETWORK, TIME],
  'update-far': [`UPDATE of ${number(COUNTERS)} rows on a follower`, 'large-update', FAR, FAST_NETWORK, TIME],
};
const WORKLOAD_NAMES = [...Object.keys(WORKLOADS), 'orm'];
const SIDES = ['ours', 'release', 'postgres'];
/** The shortest warm-up of a workload. It covers the code that a client loads after its first transactions. */
const MIN_WARM_UP_SECONDS = 3;
const ORM_WARM_UP_SECONDS = 9;

type Side = System & { readonly name: SideName };

/** What both groups of workloads run on. */
interface Setup {
  readonly builds: readonly (readonly [name: SideName, root: string])[];
  readonly programs: string | undefined;
  readonly route: Route;
  setNetwork(network: Network): Promise<unknown>;
}

/** `results` returns a side's result in each round, if it has run. */
function rowOf(
  label: string,
  network: Network,
  unit: string,
  results: (side: SideName) => number[] | undefined,
): string[] {
  return [
    label,
    String(network.roundTripMs),
    unit,
    ...(['ours', 'baseline', 'postgres'] as const).map(side => medianCell(results(side), Number)),
    ...(['baseline', 'postgres'] as const).map(side => ratioCell(results('ours'), results(side), ratioDigits(side))),
  ];
}

/** An instance writes its CPU profiles only if it exits by itself. Their file names contain its process id. */
async function endInstances(sides: readonly (Side | OrmSide)[]): Promise<void> {
  for (const { name, instances } of sides) {
    console.error(`process ids of the instances (${name}): ${instances.map(({ child }) => child.pid).join(', ')}`);
    await Promise.all(instances.map(instance => instance.end()));
  }
}

/** Throws if a call fails, the leadership moves, or the data is inconsistent afterwards. */
async function measureWorkload(workload: Workload, sides: readonly Side[], plan: Plan): Promise<string[][]> {
  const [label, mixName, callers, network, measures] = workload;
  const mix = mixesOf(plan.size)[mixName];
  const acknowledged = new Map<Side, Totals>();
  for (const side of sides) acknowledged.set(side, { ...(await firstRow<Totals>(side.db, mix.totals)) });
  // The ledger is wrong at READ COMMITTED.
  const isolation = mixName === 'ledger' ? 'serializable' : 'read-committed';
  const run = (side: Side, seconds: number): Promise<Turn> => {
    const mode = side.name === 'postgres' ? isolation : 'default';
    return runTurn(side, { mix: mixName, mode, seconds }, acknowledged.get(side)!, callers);
  };
  // PostgreSQL would take the cores from the nodes, whose JIT compiler needs the long warm-up.
  const warmUpSeconds = ({ name }: Side): number => (name === 'postgres' ? 0 : plan['warm-up-seconds']);
  await Promise.all(sides.map(side => run(side, Math.max(MIN_WARM_UP_SECONDS, warmUpSeconds(side)))));
  const turns = await interleave(sides, plan.rounds, side => run(side, plan.seconds));
  for (const [side, totals] of acknowledged) {
    await side.checkLeader?.();
    await checkInvariants(side.name, side.db, mix, totals);
  }
  return Object.entries(measures).map(([unit, resultOf]) =>
    rowOf(label, network, unit, name => turns[sides.findIndex(side => side.name === name)]?.map(resultOf)),
  );
}

async function measureMixes(directory: string, setup: Setup, plan: Plan): Promise<string[][]> {
  const names = selected(Object.keys(WORKLOADS), plan.workloads);
  if (names.length === 0) return [];
  const { builds, programs, route } = setup;
  const mixes = mixesOf(plan.size);
  const scripts = [...new Set(names.flatMap(name => mixes[WORKLOADS[name]![1]].load))];
  // Statistics of the ledger's single row would make its check quadratic, so it is created after ANALYZE.
  const ledger = scripts.filter(sql => mixes.ledger.load.includes(sql));
  const load = scripts.filter(sql => !ledger.includes(sql));
  console.error('loading the data');
  const sides: Side[] = [];
  for (const [name, root] of builds) {
    sides.push({ name, ...(await startOurs(newFolder(directory, name), route, load, plan.size, root)) });
  }
  if (programs !== undefined) {
    const postgres = await startTheirs(programs, newFolder(directory, 'postgres'), route, load, plan.size);
    sides.push({ name: 'postgres', ...postgres });
  }
  for (const { db } of sides) await runScripts(db, ledger);
  const rows: string[][] = [];
  for (const name of names) {
    console.error(`measuring: ${name}`);
    const workload = WORKLOADS[name]!;
    await setup.setNetwork(workload[3]);
    rows.push(
      ...(await measureWorkload(workload, sides, name === names[0] ? plan : { ...plan, 'warm-up-seconds': 0 })),
    );
  }
  await endInstances(sides);
  return rows;
}

async function measureOrms(directory: string, setup: Setup, plan: Plan): Promise<string[][]> {
  if (!plan.workloads.includes('orm')) return [];
  console.error('measuring: orm');
  await setup.setNetwork({ roundTripMs: 0 });
  const sides = await startSides(directory, setup.route, setup.builds, setup.programs);
  await setup.setNetwork(NETWORK);
  const turns = await measureProgram('nested-create', sides, { ...plan, 'warm-up-seconds': ORM_WARM_UP_SECONDS });
  await endInstances(sides);
  return ORMS.map((orm, position) =>
    rowOf(`nested create in ${ORM_NAMES[orm]}`, NETWORK, 'ms', side =>
      turns.get(side)?.map(turn => mean(turn[position]!)),
    ),
  );
}

async function measure(directory: string, plan: Plan): Promise<Tables> {
  const builds: [SideName, string][] = [];
  if (plan.sides.includes('ours')) builds.push(['ours', ROOT]);
  if (plan.sides.includes('release')) builds.push(['baseline', plan.baseline || lastReleaseDirectory()]);
  const relay = startRelay(directory);
  const setup: Setup = {
    builds,
    programs: plan.sides.includes('postgres') ? postgresPrograms() : undefined,
    route: (target, isFar) => relay.ask({ target, isFar }),
    setNetwork: network => relay.ask(network),
  };
  const rows = [
    ...(await measureMixes(newFolder(directory, 'mixes'), setup, plan)),
    ...(await measureOrms(newFolder(directory, 'orm'), setup, plan)),
  ];
  const other = plan.baseline ? 'baseline' : LAST_RELEASE.version;
  const headings = [
    'workload',
    'round trip ms',
    'unit',
    'ours',
    other,
    'PostgreSQL',
    `ours : ${other}`,
    'ours : PostgreSQL',
  ];
  const caption = `Three instances. Higher is better for calls/s, and lower for times. Measured in ${describeRounds(plan)}.`;
  return { tables: [[caption, [headings, ...rows]]] };
}

export const defaultTransactions: Benchmark = {
  summary: 'Default transactions of three instances, compared with the last release or --baseline, and with PostgreSQL',
  defaults: {
    rounds: 5,
    seconds: 2,
    'warm-up-seconds': 30,
    size: 100,
    sides: SIDES,
    // With a round trip for each INSERT, one call takes several seconds.
    workloads: WORKLOAD_NAMES.filter(name => name !== 'inserts-far'),
    baseline: '',
  },
  sides: SIDES,
  workloads: WORKLOAD_NAMES,
  limitSeconds: 600,
  measure,
};
