/**
 * One instance of the application that `orm/index.ts` measures. Its argument is an `InstanceSetup` in JSON. It embeds a
 * node or connects to PostgreSQL, and then answers each `InstanceRequest`. A failed call or a wrong result ends the process.
 */

import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { load } from '../../test/support/builds/packages.ts';
import type * as PrismaAdapter from '../../src/drivers/prisma/index.ts';
import type * as NodeModule from '../../src/node/index.ts';
import type { EmbeddedNode } from './embedded-cluster.ts';
import { answerRequests } from './load-process.ts';
import { addTotals, type Totals } from './mixes/mix.ts';
import { drizzleOnOurs, drizzleOnTheirs } from './orm/drizzle.ts';
import { kyselyOnOurs, kyselyOnTheirs } from './orm/kysely.ts';
import { prismaOn, type GeneratedClient } from './orm/prisma.ts';
import { PROGRAMS, type Call, type OrmName, type Repository } from './orm/programs.ts';
import { postgresPool } from './postgres.ts';

export interface InstanceSetup {
  /** PostgreSQL's password is in PGPASSWORD. */
  readonly server: EmbeddedNode | { readonly postgresPort: number };
  readonly project: string;
  readonly database: string;
}

export interface InstanceRequest {
  readonly program: string;
  readonly orm: OrmName;
  readonly seconds: number;
}

export interface InstanceTurn {
  readonly meanMs: number;
  readonly added: Totals;
}

type Repositories = Record<OrmName, Repository>;

const { server, project, database } = JSON.parse(process.argv[2]!) as InstanceSetup;

const fromProject = async <Exports>(file: string): Promise<Exports> =>
  (await import(pathToFileURL(path.join(project, file)).href)) as Exports;
const fromPackage = <Exports>(entry: string): Promise<Exports> =>
  fromProject(`node_modules/dqlite-node/dist/lib/${entry}/index.js`);
const generated = await fromProject<GeneratedClient>('generated/index.js');

async function onEmbeddedNode({ id, join, ...location }: EmbeddedNode): Promise<Repositories> {
  const { Node } = await fromPackage<typeof NodeModule>('node');
  const membership = { id: BigInt(id), roles: {}, ...(join.length > 0 && { join }) };
  const node = await Node.start({ ...location, ...membership, stderrLevel: 'error' });
  const client = await node.connect(database, { idleTimeoutMs: 3_600_000 });
  const { PrismaDqlite } = await fromPackage<typeof PrismaAdapter>('drivers/prisma');
  return {
    drizzle: drizzleOnOurs(await fromPackage('drivers/drizzle'), client),
    prisma: prismaOn(generated, new PrismaDqlite(client)),
    kysely: kyselyOnOurs(await fromPackage('drivers/kysely'), client),
  };
}

async function onPostgres(port: number): Promise<Repositories> {
  const password = process.env['PGPASSWORD']!;
  const pool = postgresPool(port, password, 1);
  const { PrismaPg } = await load<{ PrismaPg: new (settings: object) => unknown }>('@prisma/adapter-pg');
  return {
    drizzle: drizzleOnTheirs(pool),
    // This adapter has its own copy of `pg`, whose pools are of another class.
    prisma: prismaOn(generated, new PrismaPg({ ...pool.options, password })),
    kysely: kyselyOnTheirs(pool),
  };
}

const repositories = 'postgresPort' in server ? await onPostgres(server.postgresPort) : await onEmbeddedNode(server);

/** Checks only the last result, because a check takes the cores from the other instances' calls. */
async function runTurn({ program, orm, seconds }: InstanceRequest): Promise<InstanceTurn> {
  const endMs = performance.now() + 1000 * seconds;
  const added: Totals = {};
  let [calls, totalMs] = [0, 0];
  let call: Call;
  let result: unknown;
  do {
    call = PROGRAMS[program]!.newCall();
    const startMs = performance.now();
    result = await call.run(repositories[orm]);
    totalMs += performance.now() - startMs;
    calls++;
    addTotals(added, { ...call.added });
  } while (performance.now() < endMs);
  call.check(result);
  return { meanMs: totalMs / calls, added };
}

await answerRequests(runTurn);
process.exit();
