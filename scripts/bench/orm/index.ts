/**
 * The same programs through Drizzle, Prisma and Kysely, from three application instances over a delayed network. Each
 * instance embeds a node, or connects to PostgreSQL with two standbys. The first is on the machine of the leader or primary.
 */

import { connect } from '../../../src/client/index.ts';
import { ROOT } from '../../../test/support/paths.ts';
import { HEAP_GROWTH, type Route } from '../cluster.ts';
import { dqliteDatabase, postgresDatabase, type Database } from '../database.ts';
import { startEmbeddedCluster } from '../embedded-cluster.ts';
import { LoadProcess } from '../load-process.ts';
import { addTotals, checkInvariants, type Totals } from '../mixes/mix.ts';
import type { InstanceRequest, InstanceSetup, InstanceTurn } from '../orm-load.ts';
import { describeRounds, interleave, selected, type Benchmark, type Plan } from '../plan.ts';
import { postgresPool, postgresPrograms, startPostgres } from '../postgres.ts';
import { scriptPath } from '../processes.ts';
import { ROUND_TRIP_MS, startRelay } from '../relay.ts';
import { newFolder, portOf } from '../servers.ts';
import { medianCell, ratioCell, ratioDigits, type Tables } from '../tables.ts';
import { loadScripts } from './data.ts';
import { ADDED_SQL, CONDITIONS, ORM_NAMES, PROGRAMS, sumsOf, type OrmName } from './programs.ts';
import { createProject } from './project.ts';

const DATABASE = 'bench.db';
export const ORMS: readonly OrmName[] = Object.keys(ORM_NAMES) as OrmName[];
const WORKLOADS = Object.keys(PROGRAMS);

export type SideName = 'ours' | 'postgres' | 'baseline';
type Instance = LoadProcess<InstanceRequest, InstanceTurn>;

export interface Side {
  readonly name: SideName;
  /** For checking. */
  readonly db: Database;
  readonly instances: readonly Instance[];
  /** The sums over the rows of all acknowledged calls. */
  readonly acknowledged: Totals;
  checkLeader?(): Promise<void>;
}

/** The mean time of a call, by ORM and instance. */
type Turn = readonly (readonly number[])[];

export const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value) / values.length;

function startInstance(position: number, server: InstanceSetup['server'], project: string, password = ''): Instance {
  const setup: InstanceSetup = { server, project, database: DATABASE };
  const args = [HEAP_GROWTH, scriptPath('orm-load'), JSON.stringify(setup)];
  // `pg` reads and writes a TIMESTAMP in the local time zone.
  const env = { ...process.env, PGPASSWORD: password, TZ: 'UTC' };
  return new LoadProcess(`instance ${position + 1}`, args, { env });
}

async function startOurs(name: SideName, directory: string, route: Route, root: string): Promise<Side> {
  const project = await createProject(directory, 'sqlite', root);
  const { instances, servers, checkLeader } = await startEmbeddedCluster(directory, route, (position, node) =>
    startInstance(position, node, project),
  );
  const db = dqliteDatabase(await connect({ servers, database: DATABASE }));
  for (const sql of loadScripts('sqlite')) await db.script(sql);
  return { name, db, instances, acknowledged: sumsOf([], []), checkLeader };
}

async function startTheirs(programs: string, directory: string, route: Route): Promise<Side> {
  const project = await createProject(directory, 'postgresql');
  const server = await startPostgres(programs, newFolder(directory, 'servers'), {
    route,
    settings: ['shared_buffers=256MB'],
    async load(pool) {
      for (const sql of loadScripts('postgresql')) await pool.query(sql);
    },
  });
  const [localPort, delayedPort] = [portOf(server), await route(portOf(server))];
  const instances = [localPort, delayedPort, delayedPort].map((postgresPort, position) =>
    startInstance(position, { postgresPort }, project, server.secret),
  );
  const db = postgresDatabase(postgresPool(localPort, server.secret, 1));
  return { name: 'postgres', db, instances, acknowledged: sumsOf([], []) };
}

/** The ORMs divide the turn. All instances call at the same time. */
async function runTurn({ instances, acknowledged }: Side, program: string, seconds: number): Promise<Turn> {
  const turn: number[][] = [];
  for (const orm of ORMS) {
    const request = { program, orm, seconds: seconds / ORMS.length };
    const results = await Promise.all(instances.map(instance => instance.ask(request)));
    for (const { added } of results) addTotals(acknowledged, added);
    turn.push(results.map(({ meanMs }) => meanMs));
  }
  return turn;
}

/** Throws if a call fails, a result is wrong, or the stored rows differ from the acknowledged ones. */
export async function measureProgram(
  program: string,
  sides: readonly Side[],
  plan: Plan,
): Promise<Map<SideName, Turn[]>> {
  // The callers mostly wait for the network, so all sides can warm up at once.
  await Promise.all(sides.map(side => runTurn(side, program, plan['warm-up-seconds'])));
  const turns = await interleave(sides, plan.rounds, side => runTurn(side, program, plan.seconds));
  for (const { name, db, acknowledged, checkLeader } of sides) {
    await checkLeader?.();
    await checkInvariants(name, db, { totals: ADDED_SQL, conditions: CONDITIONS }, acknowledged);
  }
  return new Map(sides.map(({ name }, position) => [name, turns[position]!]));
}

const HEADINGS = ['program', 'ORM', 'ours', 'PostgreSQL', 'baseline', 'ours : PostgreSQL', 'ours : baseline'];

/** `timeOf` reduces the instances' times to one. */
function tableOf(results: ReadonlyMap<string, Map<SideName, Turn[]>>, timeOf: (ms: readonly number[]) => number) {
  const rows = [...results].flatMap(([program, turns]) =>
    ORMS.map((orm, position) => {
      const times = (side: SideName): number[] | undefined => turns.get(side)?.map(turn => timeOf(turn[position]!));
      return [
        PROGRAMS[program]!.label,
        ORM_NAMES[orm],
        ...(['ours', 'postgres', 'baseline'] as const).map(side => medianCell(times(side), Number)),
        ...(['postgres', 'baseline'] as const).map(side => ratioCell(times('ours'), times(side), ratioDigits(side))),
      ];
    }),
  );
  return [HEADINGS, ...rows];
}

/** `builds` has the directories of the builds to run. PostgreSQL runs if `programs` is set. */
export async function startSides(
  directory: string,
  route: Route,
  builds: readonly (readonly [name: SideName, root: string])[],
  programs: string | undefined,
): Promise<Side[]> {
  const sides: Side[] = [];
  for (const [name, root] of builds) sides.push(await startOurs(name, newFolder(directory, name), route, root));
  if (programs !== undefined) sides.push(await startTheirs(programs, newFolder(directory, 'postgres'), route));
  return sides;
}

async function measureOrms(directory: string, plan: Plan): Promise<Tables> {
  const relay = startRelay(directory);
  const route: Route = target => relay.ask({ target });
  console.error('loading the data');
  const builds: [SideName, string][] = [['ours', ROOT]];
  if (plan.sides.includes('baseline')) builds.push(['baseline', plan.baseline]);
  const programs = plan.sides.includes('postgres') ? postgresPrograms() : undefined;
  const sides = await startSides(directory, route, builds, programs);
  await relay.ask({ roundTripMs: ROUND_TRIP_MS });

  const results = new Map<string, Map<SideName, Turn[]>>();
  for (const program of selected(WORKLOADS, plan.workloads)) {
    console.error(`measuring: ${PROGRAMS[program]!.label}`);
    results.set(program, await measureProgram(program, sides, plan));
  }
  const caption =
    `Time per call in ms (lower is better), as the mean of three instances with one caller each. ` +
    `A round trip between machines takes ${ROUND_TRIP_MS} ms. Measured in ${describeRounds(plan)}, which the ORMs divide.`;
  return {
    tables: [[caption, tableOf(results, mean)]],
    details: [
      ["The instance on the leader's machine.", tableOf(results, ([near]) => near!)],
      ['The other two instances.', tableOf(results, ([, ...far]) => mean(far))],
    ],
  };
}

export const orm: Benchmark = {
  summary: 'Programs in Drizzle, Prisma and Kysely on three instances, compared with PostgreSQL',
  defaults: { rounds: 4, seconds: 2, 'warm-up-seconds': 6, sides: ['postgres'], workloads: WORKLOADS, baseline: '' },
  sides: ['postgres', 'baseline'],
  workloads: WORKLOADS,
  limitSeconds: 200,
  measure: measureOrms,
};
