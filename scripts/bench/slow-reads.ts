/** Measures the latency of short reads while endless aggregates run in the same database, compared with PostgreSQL. */

import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { connect } from '../../src/client/index.ts';
import { median } from '../../test/support/median.ts';
import { startCluster } from './cluster.ts';
import { describeRounds, interleave, repeat, type Benchmark } from './plan.ts';
import { postgresPrograms, startPostgres } from './postgres.ts';
import { newFolder, portOf } from './servers.ts';
import { percentileCells } from './tables.ts';

const AGGREGATES = 8;
const REPLACEMENT_INTERVAL_MS = 250;
const SCAN_MS = 50;
const ROWS = 1_000_000;
const DOCUMENTS = 10_000;

const FILL = `CREATE TABLE item AS
  WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < ${ROWS}) SELECT n FROM s`;
const BODIES = `SELECT 'some text with word' || (n % 1000) AS body FROM item LIMIT ${DOCUMENTS}`;
const scanOf = (rows: number): string => `SELECT sum(n % 7), max(n) FROM (SELECT n FROM item LIMIT ${rows}) AS part`;

let aggregateCount = 0;
/** Each has a new SQL string, so that a server cannot know that it is slow. */
const nextAggregate = (): string => `SELECT count(*) FROM item a, item b WHERE a.n + b.n > ${++aggregateCount}`;

const CASES = [
  { name: 'idle', aggregates: 0, isReplacing: false, runsOnce: true },
  { name: 'eight aggregates, threads starting', aggregates: AGGREGATES, isReplacing: false, runsOnce: true },
  { name: 'eight aggregates', aggregates: AGGREGATES, isReplacing: false, runsOnce: false },
  { name: 'new aggregates keep arriving', aggregates: AGGREGATES, isReplacing: true, runsOnce: false },
] as const;

type Cancel = () => Promise<void>;
type Latencies = Record<'search' | 'scan', number[]>;

interface System {
  readonly name: string;
  readonly search: string;
  query(sql: string): Promise<unknown>;
  startAggregate(): Cancel;
}

async function startOurs(name: string, folder: string, args: readonly string[]): Promise<System> {
  const nodes = await startCluster(folder, 3, args);
  const db = await connect({ servers: [nodes[0]!.address], database: 'bench', maxConnections: 2 * AGGREGATES });
  await db.exec(`${FILL}; CREATE VIRTUAL TABLE document USING fts5(body); INSERT INTO document ${BODIES}`);
  return {
    name,
    search: "SELECT body FROM document WHERE document MATCH 'word7'",
    query: sql => db.query(sql),
    startAggregate() {
      const controller = new AbortController();
      const running = db.query(nextAggregate(), [], { signal: controller.signal });
      return cancelable(running, async () => controller.abort());
    },
  };
}

async function startTheirs(programs: string, folder: string): Promise<System> {
  const server = await startPostgres(programs, folder);
  const port = portOf(server);
  const settings = { host: '127.0.0.1', port, user: 'postgres', password: server.secret, database: 'postgres' };
  const open = async (): Promise<{ client: pg.Client; pid: unknown }> => {
    const client = new pg.Client(settings);
    // The server stops before these connections are closed.
    await client.on('error', () => {}).connect();
    // With parallel workers, the aggregates would take more of the machine than eight processes.
    await client.query('SET max_parallel_workers_per_gather = 0');
    const { rows } = await client.query('SELECT pg_backend_pid() AS pid');
    return { client, pid: rows[0]!['pid'] };
  };
  const reader = await open();
  const canceler = await open();
  const idle = await Promise.all(Array.from({ length: AGGREGATES }, open));
  await reader.client.query(`${FILL}; CREATE TABLE document AS ${BODIES}`);
  await reader.client.query("CREATE INDEX ON document USING gin (to_tsvector('simple', body))");
  await reader.client.query('VACUUM ANALYZE');
  return {
    name: 'PostgreSQL',
    search: "SELECT body FROM document WHERE to_tsvector('simple', body) @@ to_tsquery('simple', 'word7')",
    query: sql => reader.client.query(sql),
    startAggregate() {
      const backend = idle.pop()!;
      const running = backend.client.query(nextAggregate()).finally(() => idle.push(backend));
      return cancelable(running, () => canceler.client.query('SELECT pg_cancel_backend($1)', [backend.pid]));
    },
  };
}

/** An aggregate that fails before it is canceled ends the benchmark, because the load would be missing. */
function cancelable(running: Promise<unknown>, cancel: () => Promise<unknown>): Cancel {
  let isCanceled = false;
  const ended = running.catch((error: unknown) => {
    if (!isCanceled) throw error;
  });
  return async () => {
    isCanceled = true;
    await cancel();
    await ended;
  };
}

async function latencyMs(system: System, sql: string): Promise<number> {
  const startMs = performance.now();
  await system.query(sql);
  return performance.now() - startMs;
}

/** Returns a scan that takes about `SCAN_MS` on the idle system. */
async function calibratedScan(system: System): Promise<string> {
  const samples: number[] = [];
  await repeat(1, { calls: 7 }, async () => samples.push(await latencyMs(system, scanOf(ROWS))));
  return scanOf(Math.round((ROWS * SCAN_MS) / median(samples)));
}

async function measureTurn(
  system: System & { readonly scan: string },
  { aggregates, isReplacing }: (typeof CASES)[number],
  seconds: number,
): Promise<Latencies> {
  const running = Array.from({ length: aggregates }, () => system.startAggregate());
  // Let the server begin the aggregates.
  if (aggregates > 0) await sleep(2 * REPLACEMENT_INTERVAL_MS);
  const latencies: Latencies = { search: [], scan: [] };
  const reading = repeat(1, { seconds }, async () => {
    latencies.search.push(await latencyMs(system, system.search));
    latencies.scan.push(await latencyMs(system, system.scan));
  });
  const replacing = repeat(isReplacing ? 1 : 0, { seconds }, async () => {
    await running.shift()!();
    running.push(system.startAggregate());
    await sleep(REPLACEMENT_INTERVAL_MS);
  });
  await Promise.all([reading, replacing]);
  for (const cancel of running) await cancel();
  return latencies;
}

function latencyCell(latencies: readonly number[]): string {
  return percentileCells(latencies, [0.5, 0.99]).join(' / ');
}

export const slowReads: Benchmark = {
  summary: 'Short reads during endless aggregates, compared with PostgreSQL',
  defaults: { rounds: 2, seconds: 3.5 },
  async measure(directory, plan) {
    const started = [
      await startOurs('ours', newFolder(directory, 'ours'), []),
      await startOurs('ours with 512 MiB', newFolder(directory, 'small'), ['--max-memory-bytes', '512MiB']),
    ];
    const programs = postgresPrograms();
    if (programs !== undefined) started.push(await startTheirs(programs, newFolder(directory, 'postgres')));
    const systems = [];
    for (const system of started) systems.push({ ...system, scan: await calibratedScan(system) });
    const table = [['read', ...systems.map(({ name }) => name)]];
    for (const load of CASES) {
      const rounds = load.runsOnce ? 1 : plan.rounds;
      const all = await interleave(systems, rounds, system => measureTurn(system, load, plan.seconds));
      for (const read of ['search', 'scan'] as const) {
        table.push([`${read}, ${load.name}`, ...all.map(turns => latencyCell(turns.flatMap(turn => turn[read])))]);
      }
    }
    return {
      tables: [
        [
          `Median / 99th percentile in ms, of all reads in ${describeRounds(plan)}. The first two cases run once.`,
          table,
        ],
      ],
    };
  },
};
