/**
 * Three application instances that run the transaction mixes. Each embeds a node, or connects to PostgreSQL with two
 * standbys. The first is on the machine of the leader or primary.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/client/index.ts';
import { HEAP_GROWTH, type Route } from './cluster.ts';
import { dqliteDatabase, postgresDatabase, type Database } from './database.ts';
import { startEmbeddedCluster } from './embedded-cluster.ts';
import { LoadProcess } from './load-process.ts';
import { addTotals, type Totals } from './mixes/mix.ts';
import type { MixTurn } from './mixes/runner.ts';
import { postgresPool, startPostgres } from './postgres.ts';
import { scriptPath, startCpuClocks } from './processes.ts';
import { portOf } from './servers.ts';
import type { InstanceRequest, InstanceSetup } from './transactions-load.ts';

/** The callers of each instance under full load. */
export const CALLERS: readonly number[] = [6, 5, 5];
const DATABASE = 'bench.db';
/** Lets the servers finish the background work of a turn. */
const SETTLE_MS = 50;

type Instance = LoadProcess<InstanceRequest, MixTurn>;

export interface System {
  /** For loading and checking. */
  readonly db: Database;
  readonly instances: readonly Instance[];
  /** PostgreSQL's primary and then its standbys. */
  readonly serverPids: readonly number[];
  /** Throws unless the first instance's node leads. */
  checkLeader?(): Promise<void>;
}

/** The calls of all instances. */
export interface Turn extends Omit<MixTurn, 'added'> {
  readonly byInstance: readonly MixTurn[];
  /** The CPU time of all instances and servers. It excludes the relay, which stands for the network. */
  readonly cpuUs: number;
  readonly leaderCpuUs: number;
}

export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export async function runScripts(db: Database, scripts: readonly string[]): Promise<void> {
  for (const sql of scripts) await db.script(sql);
}

function startInstance(position: number, server: InstanceSetup['server'], size: number, password = ''): Instance {
  const firstCaller = sum(CALLERS.slice(0, position));
  const setup: InstanceSetup = { server, database: DATABASE, size, maxCallers: CALLERS[position]!, firstCaller };
  const args = [HEAP_GROWTH, scriptPath('transactions-load'), JSON.stringify(setup)];
  return new LoadProcess(`instance ${position + 1}`, args, { env: { ...process.env, PGPASSWORD: password } });
}

export async function startOurs(
  directory: string,
  route: Route,
  load: readonly string[],
  size: number,
  root: string,
): Promise<System> {
  const { instances, servers, checkLeader } = await startEmbeddedCluster(directory, route, (position, node) =>
    startInstance(position, { root, ...node }, size),
  );
  const db = dqliteDatabase(await connect({ servers, database: DATABASE }));
  await runScripts(db, [...load, 'ANALYZE']);
  return { db, instances, serverPids: [], checkLeader };
}

export async function startTheirs(
  programs: string,
  directory: string,
  route: Route,
  load: readonly string[],
  size: number,
): Promise<System> {
  const server = await startPostgres(programs, directory, {
    route,
    settings: ['shared_buffers=256MB'],
    load: pool => runScripts(postgresDatabase(pool), [...load, 'VACUUM ANALYZE']),
  });
  const [localPort, delayedPort] = [portOf(server), await route(portOf(server))];
  const instances = CALLERS.map((_, position) =>
    startInstance(position, { postgresPort: position === 0 ? localPort : delayedPort }, size, server.secret),
  );
  return {
    db: postgresDatabase(postgresPool(localPort, server.secret, 1)),
    instances,
    serverPids: server.children.map(({ pid }) => pid!),
  };
}

/** Runs the callers of all instances at once, and adds what they have written to `acknowledged`. */
export async function runTurn(
  { instances, serverPids, checkLeader }: System,
  request: Omit<InstanceRequest, 'callers'>,
  acknowledged: Totals,
  callers: readonly number[] = CALLERS,
): Promise<Turn> {
  await checkLeader?.();
  const clocks = startCpuClocks([...instances.map(({ child }) => child.pid!), ...serverPids]);
  const turns = await Promise.all(
    instances.map((instance, position) => instance.ask({ ...request, callers: callers[position]! })),
  );
  await sleep(SETTLE_MS);
  const cpuUs = clocks();
  for (const { added } of turns) addTotals(acknowledged, added);
  return {
    rate: sum(turns.map(({ rate }) => rate)),
    latenciesMs: turns.flatMap(({ latenciesMs }) => latenciesMs),
    retries: sum(turns.map(({ retries }) => retries)),
    byInstance: turns,
    cpuUs: sum(cpuUs),
    leaderCpuUs: cpuUs[0]! + (cpuUs[instances.length] ?? 0),
  };
}
