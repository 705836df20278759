/** Interactive transactions over a delayed network, on three nodes and on PostgreSQL with two standbys. */

import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/client/index.ts';
import type { Route } from './cluster.ts';
import { dqliteDatabase, firstRow, postgresDatabase, type Database } from './database.ts';
import { checkInvariants, type Mix, type Totals } from './mixes/mix.ts';
import { MixRunner, type MixTurn } from './mixes/runner.ts';
import { withFullTextIndex } from './mixes/shop-fts.ts';
import { shopMix } from './mixes/shop.ts';
import { tpccMix } from './mixes/tpcc.ts';
import { describeRounds, interleave, type Benchmark, type Plan } from './plan.ts';
import { postgresPool, postgresPrograms, startPostgres } from './postgres.ts';
import { startCpuClocks } from './processes.ts';
import { ROUND_TRIP_MS, startRelay } from './relay.ts';
import { leaderPid, newFolder, portOf, startOurCluster } from './servers.ts';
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
const WORKLOADS = ['shop', 'tpcc', 'shop-fts'];
const CALLERS = 16;
/** Long enough to open the connections and prepare the statements. */
const SHORT_WARM_UP_SECONDS = 1;
/** After the shop, only the code for the index is cold. */
const FTS_WARM_UP_SECONDS = 10;
/** Lets the servers finish the background work of a turn. */
const SETTLE_MS = 50;

interface System {
  readonly name: 'ours' | 'baseline' | 'PostgreSQL';
  /** For loading and checking. */
  readonly db: Database;
  readonly sides: Partial<Record<Side, Database>>;
  leaderPid(): Promise<number>;
}

type TurnsBySide = ReadonlyMap<Side, readonly (MixTurn & { readonly leaderCpuUs: number })[]>;

async function runScripts(db: Database, scripts: readonly string[]): Promise<void> {
  for (const sql of scripts) await db.script(sql);
}

async function startOurs(directory: string, route: Route, load: readonly string[], root?: string): Promise<System> {
  const server = await startOurCluster(directory, [], root, route);
  const servers = [`127.0.0.1:${await route(portOf(server))}`];
  const options = { servers, database: 'bench.db', maxConnections: CALLERS, idleTimeoutMs: 3_600_000 };
  const client = await connect(options);
  const db = dqliteDatabase(client, {}, { mode: 'deferred' });
  const optimistic = dqliteDatabase(await connect({ ...options, optimistic: true }));
  const sides = { default: db, retries: dqliteDatabase(client, { retries: 10 }), optimistic };
  await runScripts(db, [...load, 'ANALYZE']);
  return { name: 'ours', db, sides, leaderPid: () => leaderPid(server) };
}

async function startTheirs(
  programs: string,
  directory: string,
  route: Route,
  load: readonly string[],
): Promise<System> {
  const server = await startPostgres(programs, directory, {
    route,
    settings: ['shared_buffers=256MB'],
    load: pool => runScripts(postgresDatabase(pool), [...load, 'VACUUM ANALYZE']),
  });
  const pool = postgresPool(await route(portOf(server)), server.secret, CALLERS);
  const db = postgresDatabase(pool);
  return {
    name: 'PostgreSQL',
    db,
    sides: { 'read-committed': db, serializable: postgresDatabase(pool, 'SERIALIZABLE') },
    leaderPid: async () => server.children[0]!.pid!,
  };
}

/** Throws if a call fails or the data is inconsistent afterwards. */
async function measureMix(mix: Mix, systems: readonly System[], plan: Plan): Promise<TurnsBySide> {
  const acknowledged = new Map<System, Totals>();
  for (const system of systems) acknowledged.set(system, { ...(await firstRow<Totals>(system.db, mix.totals)) });
  const sides = SIDES.flatMap(side => {
    const system = systems.find(candidate => side in candidate.sides);
    const isWanted = plan.sides.includes(side) || (side === 'optimistic' && plan.sides.includes('baseline'));
    if (system === undefined || !isWanted) return [];
    return { side, system, runner: new MixRunner(mix, system.sides[side]!, acknowledged.get(system)!) };
  });
  // Our sides share a cluster, so only its last one needs to warm up the JIT compiler.
  for (const { side, system, runner } of sides) {
    const isLast = side === sides.findLast(other => other.system === system)!.side;
    const limit = isLast && !isPostgres(side) ? Infinity : SHORT_WARM_UP_SECONDS;
    await runner.run(CALLERS, Math.min(limit, plan['warm-up-seconds']));
  }
  const turns = await interleave(sides, plan.rounds, async ({ system, runner }) => {
    const cpuUs = startCpuClocks([await system.leaderPid()]);
    const turn = await runner.run(CALLERS, plan.seconds);
    await sleep(SETTLE_MS);
    return { ...turn, leaderCpuUs: cpuUs()[0]! };
  });
  for (const [{ name, db }, totals] of acknowledged) await checkInvariants(name, db, mix, totals);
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
  'leader CPU µs per call',
];

function rowsOf(label: string, turnsBySide: TurnsBySide): string[][] {
  const rates = (side: Side): number[] | undefined => turnsBySide.get(side)?.map(({ rate }) => rate);
  return [...turnsBySide].map(([side, turns]) => {
    const latenciesMs = turns.flatMap(turn => turn.latenciesMs);
    const perCall = (field: 'retries' | 'leaderCpuUs'): number =>
      turns.reduce((sum, turn) => sum + turn[field], 0) / latenciesMs.length;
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
  const has = (workload: string): boolean => plan.workloads.includes(workload);
  const shop = shopMix(plan.size);
  const tpcc = tpccMix(plan.size);
  const load = [...(has('tpcc') ? tpcc.load : []), ...(has('shop') || has('shop-fts') ? shop.load : [])];
  const relay = startRelay(directory);
  const route: Route = target => relay.ask({ target });
  console.error('loading the data');
  const ours = await startOurs(newFolder(directory, 'ours'), route, load);
  const systems = [ours];
  if (plan.sides.includes('baseline')) {
    const baseline = await startOurs(newFolder(directory, 'baseline'), route, load, plan.baseline);
    systems.push({ ...baseline, name: 'baseline', sides: { baseline: baseline.sides.optimistic! } });
  }
  const programs = plan.sides.some(isPostgres) && (has('shop') || has('tpcc')) ? postgresPrograms() : undefined;
  if (programs !== undefined) systems.push(await startTheirs(programs, newFolder(directory, 'postgres'), route, load));
  await relay.ask({ roundTripMs: ROUND_TRIP_MS });

  const measure = async (label: string, mix: Mix, on = systems, changes: Partial<Plan> = {}): Promise<string[][]> => {
    console.error(`measuring: ${label}`);
    return rowsOf(label, await measureMix(mix, on, { ...plan, ...changes }));
  };
  const tpccRows = has('tpcc') ? await measure('TPC-C-like', tpcc) : [];
  const shopRows = has('shop') ? await measure('shop', shop) : [];
  const table = [HEADINGS, ...shopRows, ...tpccRows];
  // This mix must run last, because its triggers stay on the shop's table.
  if (has('shop-fts')) {
    const indexed = withFullTextIndex(shop);
    await runScripts(ours.db, indexed.load);
    const rows = await measure('shop with FTS5', indexed, [ours], {
      sides: plan.sides.filter(side => side !== 'retries'),
      'warm-up-seconds': Math.min(plan['warm-up-seconds'], has('shop') ? FTS_WARM_UP_SECONDS : Infinity),
    });
    table.push(...rows);
  }
  const caption = `${CALLERS} callers and a round trip of ${ROUND_TRIP_MS} ms on every link, in ${describeRounds(plan)}.`;
  return { tables: [[caption, table]] };
}

export const transactions: Benchmark = {
  summary: 'Transaction mixes over a network, compared with PostgreSQL; --size scales the data, in percent',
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
