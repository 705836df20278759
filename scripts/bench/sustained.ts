/**
 * Latency and memory under a steady load on a large database: first on three nodes, then on PostgreSQL with two
 * standbys. The systems do not take turns, because each one's background work must fall into its measurement.
 */

import { rmSync } from 'node:fs';
import { connect } from '../../src/client/index.ts';
import { dqliteDatabase, firstRow, postgresDatabase, type Database } from './database.ts';
import { checkInvariants, type Totals } from './mixes/mix.ts';
import type { Benchmark, Plan } from './plan.ts';
import { postgresPool, postgresPrograms, startPostgres } from './postgres.ts';
import { anonymousMib, listProcesses, output, processTree } from './processes.ts';
import { leaderPid, newFolder, portOf, startOurCluster, stop } from './servers.ts';
import { INVARIANTS, loadRows, offerLoad, RATE, ROWS_PER_MEGABYTE, type Timings } from './sustained-workload.ts';
import { number, percentileCells, type CaptionedTable, type Tables } from './tables.ts';

const CONNECTIONS = 32;
const MEMORY_INTERVAL_MS = 2000;
const WINDOW_SECONDS = 60;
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

interface System {
  readonly name: string;
  readonly db: Database;
  afterWarmUp?(): Promise<void>;
  leaderPid(): Promise<number>;
  stop(): Promise<void>;
}

type Start = (directory: string, rows: number) => Promise<System>;

interface Run extends Timings {
  readonly name: string;
  readonly memory: readonly { readonly second: number; readonly mib: number }[];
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

/** Throws if a call fails or an acknowledged write is missing. */
async function measureSystem(start: Start, directory: string, plan: Plan): Promise<Run> {
  const rows = plan.size * ROWS_PER_MEGABYTE;
  console.error('loading the data');
  const system = await start(directory, rows);
  const { name, db } = system;
  console.error(`measuring: ${name}`);
  const before = await firstRow<Totals>(db, INVARIANTS.totals);
  const warmUp = await offerLoad(db, rows, plan['warm-up-seconds']);
  await system.afterWarmUp?.();
  // Otherwise, the kernel would write the loaded data to disk during the measurement.
  await output('sync', ['-f', directory]);

  // Listing the processes for each sample would delay the calls.
  const pids = [...processTree(listProcesses(), await system.leaderPid())];
  const startMs = performance.now();
  const sample = () => ({ second: (performance.now() - startMs) / 1000, mib: anonymousMib(pids) });
  const memory = [sample()];
  const sampler = setInterval(() => memory.push(sample()), MEMORY_INTERVAL_MS);
  const timings = await offerLoad(db, rows, plan.seconds).finally(() => clearInterval(sampler));
  memory.push(sample());

  const writes = warmUp.writes.length + timings.writes.length;
  await checkInvariants(name, db, INVARIANTS, { count: before['count']! + writes, edits: before['edits']! + writes });
  await system.stop();
  rmSync(directory, { recursive: true });
  return { name, memory, ...timings };
}

/** Returns the `METRICS` of a time span, which is in seconds. */
function metricCells({ writes, reads, stalls, memory }: Run, from = 0, to = Infinity): string[] {
  const inSpan = (times: Float64Array): number[] => [...times.subarray(from * RATE, to * RATE)];
  const samples = memory.filter(({ second }) => second >= from && second < to);
  return [
    ...percentileCells(inSpan(writes), PERCENTILES),
    ...percentileCells(inSpan(reads), PERCENTILES),
    ...percentileCells(inSpan(stalls), [1]),
    number(Math.max(...samples.map(({ mib }) => mib))),
  ];
}

function windowTable(run: Run, seconds: number): CaptionedTable {
  const table = [['seconds', ...METRICS]];
  for (let from = 0; from < seconds; from += WINDOW_SECONDS) {
    const to = from + WINDOW_SECONDS;
    table.push([`${from}-${Math.min(to, seconds)}`, ...metricCells(run, from, to)]);
  }
  return [`By time window: ${run.name}.`, table];
}

async function measureSustained(directory: string, plan: Plan): Promise<Tables> {
  const runs: Run[] = [];
  if (plan.sides.includes('ours')) runs.push(await measureSystem(startOurs, newFolder(directory, 'ours'), plan));
  if (plan.baseline !== '') {
    const start: Start = (...args) => startOurs(...args, plan.baseline);
    runs.push(await measureSystem(start, newFolder(directory, 'baseline'), plan));
  }
  const programs = plan.sides.includes('postgres') ? postgresPrograms() : undefined;
  if (programs !== undefined) {
    const start: Start = (...args) => startTheirs(programs, ...args);
    runs.push(await measureSystem(start, newFolder(directory, 'postgres'), plan));
  }
  const load = `${RATE} transactions and ${RATE} reads per second on ${number(plan.size)} MB`;
  const table = [['system', ...METRICS], ...runs.map(run => [run.name, ...metricCells(run)])];
  return {
    tables: [[`${load}, in one run of ${plan.seconds} s. Times are in ms.`, table]],
    details: runs.map(run => windowTable(run, plan.seconds)),
  };
}

export const sustained: Benchmark = {
  summary: 'Latency and memory under a steady load on --size MB, compared with PostgreSQL',
  defaults: { seconds: 120, 'warm-up-seconds': 10, size: 1000, sides: ['ours', 'postgres'], baseline: '' },
  sides: ['ours', 'postgres'],
  limitSeconds: 720,
  measure: measureSustained,
};
