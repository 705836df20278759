/** The latency of two consecutive reads from application instances, over a delayed network, compared with PostgreSQL. */

import { connect } from '../../src/client/index.ts';
import { ROOT } from '../../test/support/paths.ts';
import { HEAP_GROWTH, type Route } from './cluster.ts';
import { startEmbeddedCluster, type EmbeddedNode } from './embedded-cluster.ts';
import type { InstanceSetup, ReadsRequest } from './instance-reads-load.ts';
import { LoadProcess } from './load-process.ts';
import { describeRounds, interleave, selected, type Benchmark, type Plan } from './plan.ts';
import { postgresPrograms, startPostgres } from './postgres.ts';
import { scriptPath } from './processes.ts';
import { startRelay } from './relay.ts';
import { newFolder, portOf } from './servers.ts';
import { medianCell, ratioCell, ratioDigits, type Tables } from './tables.ts';

const DATABASE = 'bench.db';
const ROWS = 10_000;
const LOAD_SQL = `CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT);
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROWS}) INSERT INTO item SELECT i, 'item ' || i FROM n`;

const READERS = {
  embedded: 'embedded client',
  sync: 'synchronous driver',
  secondary: 'synchronous driver under `run --all`',
  separate: 'separate client',
  leader: "embedded client on the leader's machine",
};
type Reader = keyof typeof READERS;

interface Case {
  readonly reader: Reader;
  readonly roundTripMs: number;
  readonly callers: number;
}

const CASES: readonly Case[] = [
  { reader: 'embedded', roundTripMs: 1, callers: 1 },
  { reader: 'embedded', roundTripMs: 10, callers: 8 },
  { reader: 'sync', roundTripMs: 1, callers: 1 },
  { reader: 'sync', roundTripMs: 10, callers: 1 },
  { reader: 'secondary', roundTripMs: 1, callers: 1 },
  { reader: 'secondary', roundTripMs: 10, callers: 1 },
  { reader: 'separate', roundTripMs: 1, callers: 1 },
  { reader: 'leader', roundTripMs: 1, callers: 1 },
];
const WORKLOADS = Object.keys(READERS) as Reader[];

type SideName = 'ours' | 'postgres' | 'baseline';
type Instance = LoadProcess<ReadsRequest, number>;

interface Side {
  readonly name: SideName;
  /** The instances that read at the same time. */
  readonly instances: Readonly<Record<Reader, readonly Instance[]>>;
  /** Throws if the leadership has moved. */
  checkLeaders?(): Promise<unknown>;
}

function startInstance(server: InstanceSetup['server'], env: NodeJS.ProcessEnv = {}): Instance {
  const setup: InstanceSetup = { database: DATABASE, rows: ROWS, server };
  const args = [HEAP_GROWTH, scriptPath('instance-reads-load'), JSON.stringify(setup)];
  return new LoadProcess(`${server.kind} instance`, args, { env: { ...process.env, ...env } });
}

/** Starts one cluster of embedded clients, and one whose followers run the synchronous driver. */
async function startOurs(name: SideName, directory: string, route: Route, root: string): Promise<Side> {
  const nodes: EmbeddedNode[] = [];
  const embedded = await startEmbeddedCluster(newFolder(directory, 'embedded'), route, (_, node) => {
    nodes.push(node);
    return startInstance({ kind: 'embedded', root, node });
  });
  const sync = await startEmbeddedCluster(newFolder(directory, 'sync'), route, (position, node) =>
    startInstance(position === 0 ? { kind: 'embedded', root, node } : { kind: 'sync', root, node }),
  );
  for (const { servers } of [embedded, sync]) {
    await using db = await connect({ servers, database: DATABASE });
    await db.exec(LOAD_SQL);
  }
  // A supervised process reaches its machine's node directly, and not through the relay.
  const startSecondary = (node: EmbeddedNode): Instance =>
    startInstance({ kind: 'sync', root, node: { ...node, address: node.bind } }, { DQLITE_SUPERVISED: '1' });
  const instances = {
    embedded: embedded.instances.slice(1),
    sync: sync.instances.slice(1),
    secondary: nodes.slice(1).map(startSecondary),
    separate: [1, 2].map(() => startInstance({ kind: 'separate', root, servers: embedded.servers })),
    leader: embedded.instances.slice(0, 1),
  };
  return { name, instances, checkLeaders: () => Promise.all([embedded.checkLeader(), sync.checkLeader()]) };
}

async function startTheirs(programs: string, directory: string, route: Route): Promise<Side> {
  const server = await startPostgres(programs, directory, {
    route,
    settings: [],
    load: async pool => void (await pool.query(LOAD_SQL)),
  });
  const start = (port: number): Instance => startInstance({ kind: 'postgres', port }, { PGPASSWORD: server.secret });
  const delayedPort = await route(portOf(server));
  const far = [start(delayedPort), start(delayedPort)];
  const instances = { embedded: far, sync: far, secondary: far, separate: far, leader: [start(portOf(server))] };
  return { name: 'postgres', instances };
}

/** Returns the mean of the instances' times in milliseconds. */
async function runTurn({ instances }: Side, { reader, callers }: Case, seconds: number): Promise<number> {
  const times = await Promise.all(instances[reader].map(instance => instance.ask({ callers, seconds })));
  return times.reduce((sum, ms) => sum + ms) / times.length;
}

async function measureCase(one: Case, sides: readonly Side[], plan: Plan): Promise<string[]> {
  // The callers mostly wait for the network, so all sides can warm up at once.
  await Promise.all(sides.map(side => runTurn(side, one, plan['warm-up-seconds'])));
  const turns = await interleave(sides, plan.rounds, side => runTurn(side, one, plan.seconds));
  for (const side of sides) await side.checkLeaders?.();
  const times = (name: SideName): number[] | undefined => turns[sides.findIndex(side => side.name === name)];
  return [
    READERS[one.reader],
    String(one.roundTripMs),
    String(one.callers),
    ...(['ours', 'postgres', 'baseline'] as const).map(side => medianCell(times(side), Number)),
    ...(['postgres', 'baseline'] as const).map(side => ratioCell(times('ours'), times(side), ratioDigits(side))),
  ];
}

const HEADINGS = [
  ...['reader', 'round trip ms', 'callers per instance'],
  ...['ours', 'PostgreSQL', 'baseline', 'ours : PostgreSQL', 'ours : baseline'],
];

async function measure(directory: string, plan: Plan): Promise<Tables> {
  const relay = startRelay(directory);
  const route: Route = target => relay.ask({ target });
  const sides = [await startOurs('ours', newFolder(directory, 'ours'), route, ROOT)];
  const programs = plan.sides.includes('postgres') ? postgresPrograms() : undefined;
  if (programs !== undefined) sides.push(await startTheirs(programs, newFolder(directory, 'postgres'), route));
  if (plan.sides.includes('baseline')) {
    sides.push(await startOurs('baseline', newFolder(directory, 'baseline'), route, plan.baseline));
  }
  const readers = selected(WORKLOADS, plan.workloads);
  const rows: string[][] = [];
  for (const one of CASES.filter(({ reader }) => readers.includes(reader))) {
    console.error(`measuring: ${READERS[one.reader]}, ${one.roundTripMs} ms`);
    await relay.ask({ roundTripMs: one.roundTripMs });
    rows.push(await measureCase(one, sides, plan));
  }
  const caption = `Time of two consecutive reads in ms (lower is better), on three nodes, in ${describeRounds(plan)}.`;
  return { tables: [[caption, [HEADINGS, ...rows]]] };
}

export const instanceReads: Benchmark = {
  summary: 'Reads from application instances over a delayed network, compared with PostgreSQL',
  defaults: { rounds: 3, seconds: 2, 'warm-up-seconds': 5, sides: ['postgres'], workloads: WORKLOADS, baseline: '' },
  sides: ['postgres', 'baseline'],
  workloads: WORKLOADS,
  limitSeconds: 170,
  measure,
};
