/** Interactive transactions of three application instances over a delayed network, in each transaction mode. */

import { ROOT } from '../../test/support/paths.ts';
import type { Route } from './cluster.ts';
import { firstRow } from './database.ts';
import { CALLERS, runScripts, runTurn, startOurs, startTheirs, sum, type System, type Turn } from './instances.ts';
import { mixesOf } from './mixes/catalog.ts';
import { checkInvariants, type Totals } from './mixes/mix.ts';
import { describeRounds, interleave, type Benchmark, type Plan } from './plan.ts';
import { postgresPrograms } from './postgres.ts';
import { ROUND_TRIP_MS, startRelay } from './relay.ts';
import { newFolder } from './servers.ts';
import { medianCell, number, percentileCells, ratioCell, ratioDigits, type Tables } from './tables.ts';

const SIDE_NAMES = {
  'read-committed': 'PostgreSQL READ COMMITTED',
  serializable: 'PostgreSQL SERIALIZABLE',
  default: 'default',
  retries: '`retries`',
  optimistic: '`optimistic`',
  baseline: '`optimistic` on the baseline',
};
type Side = keyof typeof SIDE_NAMES;
const SIDES = Object.keys(SIDE_NAMES) as Side[];
const MIX_NAMES = {
  shop: 'shop',
  tpcc: 'TPC-C-like',
  ledger: 'ledger',
  'shop-fts': 'shop with FTS5',
};
type MixName = keyof typeof MIX_NAMES;
const WORKLOADS = Object.keys(MIX_NAMES);
/** Long enough to open the connections and prepare the statements. */
const SHORT_WARM_UP_SECONDS = 1;
/** After the shop, little of the code is cold. */
const LATE_WARM_UP_SECONDS = 10;

interface Contender extends System {
  readonly name: 'ours' | 'baseline' | 'PostgreSQL';
  readonly sides: readonly Side[];
}

type TurnsBySide = ReadonlyMap<Side, readonly Turn[]>;

/** Throws if a call fails or the data is inconsistent afterwards. */
async function measureMix(mixName: MixName, systems: readonly Contender[], plan: Plan): Promise<TurnsBySide> {
  const mix = mixesOf(plan.size)[mixName];
  const acknowledged = new Map<Contender, Totals>();
  for (const system of systems) acknowledged.set(system, { ...(await firstRow<Totals>(system.db, mix.totals)) });
  const sides = SIDES.flatMap(side => {
    const system = systems.find(candidate => candidate.sides.includes(side));
    const isWanted = plan.sides.includes(side) || (side === 'optimistic' && plan.sides.includes('baseline'));
    if (system === undefined || !isWanted) return [];
    const mode = side === 'baseline' ? 'optimistic' : side;
    const run = (seconds: number): Promise<Turn> =>
      runTurn(system, { mix: mixName, mode, seconds }, acknowledged.get(system)!);
    return { side, system, run };
  });
  // Our sides share a cluster, so only its last one needs to warm up the JIT compiler.
  for (const { side, system, run } of sides) {
    const isLast = side === sides.findLast(other => other.system === system)!.side;
    const limit = isLast && !isPostgres(side) ? Infinity : SHORT_WARM_UP_SECONDS;
    await run(Math.min(limit, plan['warm-up-seconds']));
  }
  const turns = await interleave(sides, plan.rounds, ({ run }) => run(plan.seconds));
  for (const [system, totals] of acknowledged) {
    await system.checkLeader?.();
    await checkInvariants(system.name, system.db, mix, totals);
  }
  return new Map(sides.map(({ side }, position) => [side, turns[position]!]));
}

const REFERENCES = ['read-committed', 'serializable', 'default', 'baseline'] as const;
const HEADINGS = [
  'mix',
  'transactions',
  'calls/s',
  'ours : READ COMMITTED',
  'ours : SERIALIZABLE',
  'ours : default',
  'ours : baseline',
  'retries per call',
  'p99 ms',
  "leader machine's CPU µs per call",
];

function rowsOf(label: string, turnsBySide: TurnsBySide): string[][] {
  const rates = (side: Side): number[] | undefined => turnsBySide.get(side)?.map(({ rate }) => rate);
  return [...turnsBySide].map(([side, turns]) => {
    const latenciesMs = turns.flatMap(turn => turn.latenciesMs);
    const perCall = (field: 'retries' | 'leaderCpuUs'): number =>
      sum(turns.map(turn => turn[field])) / latenciesMs.length;
    return [
      label,
      SIDE_NAMES[side],
      medianCell(rates(side), Number),
      ...REFERENCES.map(other =>
        isPostgres(side) || other === side ? '' : ratioCell(rates(side), rates(other), ratioDigits(other)),
      ),
      perCall('retries').toFixed(2),
      ...percentileCells(latenciesMs, [0.99]),
      number(perCall('leaderCpuUs')),
    ];
  });
}

function isPostgres(side: string): boolean {
  return side === 'read-committed' || side === 'serializable';
}

async function measureTransactions(directory: string, plan: Plan): Promise<Tables> {
  const has = (workload: MixName): boolean => plan.workloads.includes(workload);
  const mixes = mixesOf(plan.size);
  const loaded = (['tpcc', 'shop', 'ledger'] as const).filter(
    name => has(name) || (name === 'shop' && has('shop-fts')),
  );
  const load = loaded.flatMap(name => mixes[name].load);
  const relay = startRelay(directory);
  const route: Route = target => relay.ask({ target });
  console.error('loading the data');
  const ours = await startOurs(newFolder(directory, 'ours'), route, load, plan.size, ROOT);
  const systems: Contender[] = [{ ...ours, name: 'ours', sides: ['default', 'retries', 'optimistic'] }];
  if (plan.sides.includes('baseline')) {
    const baseline = await startOurs(newFolder(directory, 'baseline'), route, load, plan.size, plan.baseline);
    systems.push({ ...baseline, name: 'baseline', sides: ['baseline'] });
  }
  const programs = plan.sides.some(isPostgres) && (has('shop') || has('tpcc')) ? postgresPrograms() : undefined;
  const theirs: Contender[] = [];
  if (programs !== undefined) {
    const postgres = await startTheirs(programs, newFolder(directory, 'postgres'), route, load, plan.size);
    theirs.push({ ...postgres, name: 'PostgreSQL', sides: ['read-committed', 'serializable'] });
  }
  await relay.ask({ roundTripMs: ROUND_TRIP_MS });

  const measure = async (name: MixName, on: readonly Contender[], changes: Partial<Plan> = {}): Promise<string[][]> => {
    if (!has(name)) return [];
    console.error(`measuring: ${MIX_NAMES[name]}`);
    return rowsOf(MIX_NAMES[name], await measureMix(name, on, { ...plan, ...changes }));
  };
  const afterShop = {
    sides: plan.sides.filter(side => side !== 'retries'),
    'warm-up-seconds': Math.min(plan['warm-up-seconds'], has('shop') ? LATE_WARM_UP_SECONDS : Infinity),
  };
  const tpccRows = await measure('tpcc', [...systems, ...theirs]);
  const shopRows = await measure('shop', [...systems, ...theirs]);
  const ledgerRows = await measure('ledger', systems, afterShop);
  // This mix must run last, because its triggers stay on the shop's table.
  if (has('shop-fts')) await runScripts(ours.db, mixes['shop-fts'].load);
  const indexedRows = await measure('shop-fts', systems.slice(0, 1), afterShop);
  const [near, ...far] = CALLERS;
  const caption =
    `Three instances, with ${near} callers on the leader's machine and ${far.join(' and ')} on the others. ` +
    `A round trip between machines takes ${ROUND_TRIP_MS} ms. Measured in ${describeRounds(plan)}.`;
  return { tables: [[caption, [HEADINGS, ...shopRows, ...tpccRows, ...indexedRows, ...ledgerRows]]] };
}

export const transactions: Benchmark = {
  summary: 'Transaction mixes of three instances, compared with PostgreSQL; --size scales the data, in percent',
  defaults: {
    rounds: 5,
    seconds: 3,
    'warm-up-seconds': 35,
    size: 100,
    sides: SIDES.filter(side => side !== 'baseline'),
    workloads: WORKLOADS,
    baseline: '',
  },
  sides: SIDES,
  workloads: WORKLOADS,
  limitSeconds: 600,
  measure: measureTransactions,
};
