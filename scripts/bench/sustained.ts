/**
 * Latency and memory under a steady load on a large database, on three nodes and on PostgreSQL with two standbys. The
 * systems take turns and their windows are pooled, because a single pause can decide the p99 of one window.
 */

import { connect } from '../../src/client/index.ts';
import { dqliteDatabase, firstRow, postgresDatabase, type Database } from './database.ts';
import { checkInvariants, type Totals } from './mixes/mix.ts';
import { interleave, type Benchmark, type Plan } from './plan.ts';
import { postgresPool, postgresPrograms, startPostgres } from './postgres.ts';
import { anonymousMib, listProcesses, output, processTree } from './processes.ts';
import { leaderPid, newFolder, portOf, startOurCluster, stop } from './servers.ts';
import { INVARIANTS, loadRows, offerLoad, RATE, ROWS_PER_MEGABYTE, type Timings } from './sustained-workload.ts';
import { number, percentile, type CaptionedTable, type Tables } from './tables.ts';

const CONNECTIONS = 32;
const MEMORY_INTERVAL_MS = 2000;
const PERCENTILES = [0.5, 0.99, 0.999];
const METRICS = [
  'write p50',
  'write p99',
  'write p99.9',
  'read p50',
  'read p99',
  'read p99.9',
  'longest stall',
  "leader's peak MiB",
];

interface Window extends Timings {
  readonly peakMib: number;
}

interface System {
  readonly name: string;
  readonly db: Database;
  afterWarmUp?(): Promise<void>;
  leaderPid(): Promise<number>;
  stop(): Promise<void>;
}

async function startOurs(directory: string, rows: number, baseline?: string): Promise<System> {
  // With this budget, a node has the same 256 MiB of cache as PostgreSQL.
  const server = await startOurCluster(directory, ['--max-memory-bytes', '1GiB'], baseline);
  const pool = { maxConnections: CONNECTIONS, idleTimeoutMs: 3_600_000 };
  const client = await connect({ servers: [server.address], database: 'bench.db', ...pool });
  const db = dqliteDatabase(client);
  await loadRows(db, 'sqlite', rows);
  return {
    name: baseline === undefined ? 'ours' : 'baseline',
    db,
    leaderPid: () => leaderPid(server),
    async stop() {
      await client.close();
      await stop(server);
    },
  };
}

async function startTheirs(programs: string, directory: string, rows: number): Promise<System> {
  const server = await startPostgres(programs, directory, {
    settings: ['shared_buffers=256MB', 'max_wal_size=640MB'],
    load: pool => loadRows(postgresDatabase(pool), 'postgres', rows),
  });
  const pool = postgresPool(portOf(server), server.secret, CONNECTIONS);
  return {
    name: 'PostgreSQL',
    db: postgresDatabase(pool),
    // The measurement then starts with a checkpoint cycle, and includes its full-page writes.
    afterWarmUp: () => server.checkpoint(),
    leaderPid: async () => server.children[0]!.pid!,
    async stop() {
      await pool.end();
      await stop(server);
    },
  };
}

async function startSystems(directory: string, rows: number, plan: Plan): Promise<System[]> {
  const systems: System[] = [];
  if (plan.sides.includes('ours')) systems.push(await startOurs(newFolder(directory, 'ours'), rows));
  if (plan.baseline !== '') systems.push(await startOurs(newFolder(directory, 'baseline'), rows, plan.baseline));
  const programs = plan.sides.includes('postgres') ? postgresPrograms() : undefined;
  if (programs !== undefined) systems.push(await startTheirs(programs, newFolder(directory, 'postgres'), rows));
  return systems;
}

/** Adds the window's writes to `acknowledged`. Throws if a call fails. */
async function measureWindow(system: System, acknowledged: Totals, rows: number, seconds: number): Promise<Window> {
  // Listing the processes for each sample would delay the calls.
  const pids = [...processTree(listProcesses(), await system.leaderPid())];
  const memory = [anonymousMib(pids)];
  const sampler = setInterval(() => memory.push(anonymousMib(pids)), MEMORY_INTERVAL_MS);
  const timings = await offerLoad(system.db, rows, seconds).finally(() => clearInterval(sampler));
  for (const total of Object.keys(acknowledged)) acknowledged[total]! += timings.writes.length;
  return { ...timings, peakMib: Math.max(...memory, anonymousMib(pids)) };
}

/** Returns the `METRICS` of all calls in `windows`. */
function pooledMetrics(windows: readonly Window[]): number[] {
  const percentilesMs = (kind: keyof Timings, parts: readonly number[]): number[] => {
    const sorted = windows.flatMap(window => [...window[kind]]).sort((a, b) => a - b);
    return parts.map(part => percentile(sorted, part) / 1000);
  };
  return [
    ...percentilesMs('writes', PERCENTILES),
    ...percentilesMs('reads', PERCENTILES),
    ...percentilesMs('stalls', [1]),
    Math.max(...windows.map(({ peakMib }) => peakMib)),
  ];
}

/** Returns a cell for each metric: its pooled value, and its range in single windows. */
function pooledCells(windows: readonly Window[]): string[] {
  const byWindow = windows.map(window => pooledMetrics([window]));
  return pooledMetrics(windows).map((pooled, metric) => {
    const values = byWindow.map(metrics => metrics[metric]!);
    return `${number(pooled)} (${number(Math.min(...values))}-${number(Math.max(...values))})`;
  });
}

function windowTable({ name }: System, windows: readonly Window[]): CaptionedTable {
  const rows = windows.map((window, index) => [String(index + 1), ...pooledMetrics([window]).map(number)]);
  return [`By window: ${name}.`, [['window', ...METRICS], ...rows]];
}

/** Throws if a call fails or an acknowledged write is missing. */
async function measureSustained(directory: string, plan: Plan): Promise<Tables> {
  const rows = plan.size * ROWS_PER_MEGABYTE;
  console.error('loading the data');
  const systems = await startSystems(directory, rows, plan);
  const acknowledged = new Map<System, Totals>();
  for (const system of systems) {
    acknowledged.set(system, { ...(await firstRow<Totals>(system.db, INVARIANTS.totals)) });
    await measureWindow(system, acknowledged.get(system)!, rows, plan['warm-up-seconds']);
    await system.afterWarmUp?.();
  }
  // Otherwise, the kernel would write the loaded data to disk during the measurement.
  await output('sync', ['-f', directory]);
  const windows = await interleave(systems, plan.rounds, system => {
    console.error(`measuring: ${system.name}`);
    return measureWindow(system, acknowledged.get(system)!, rows, plan.seconds);
  });
  for (const [system, totals] of acknowledged) {
    await checkInvariants(system.name, system.db, INVARIANTS, totals);
    await system.stop();
  }
  const load = `${RATE} transactions and ${RATE} reads per second on ${number(plan.size)} MB`;
  const caption = `${load}. Pooled over ${plan.rounds} alternating windows of ${plan.seconds} s, with the range of single windows. Times are in ms.`;
  const cells = windows.map(pooledCells);
  const table = [
    ['metric', ...systems.map(({ name }) => name)],
    ...METRICS.map((name, metric) => [name, ...cells.map(side => side[metric]!)]),
  ];
  return { tables: [[caption, table]], details: systems.map((system, side) => windowTable(system, windows[side]!)) };
}

export const sustained: Benchmark = {
  summary: 'Latency and memory under a steady load on --size MB, compared with PostgreSQL',
  defaults: { rounds: 10, seconds: 24, 'warm-up-seconds': 10, size: 1000, sides: ['ours', 'postgres'], baseline: '' },
  sides: ['ours', 'postgres'],
  limitSeconds: 960,
  measure: measureSustained,
};
