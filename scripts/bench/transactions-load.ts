/**
 * One instance of the application that `instances.ts` starts. Its argument is an `InstanceSetup` in JSON. It embeds
 * a node or connects to PostgreSQL, and then answers each `InstanceRequest`. A failed call ends the process.
 */

import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as NodeModule from '../../src/node/index.ts';
import { dqliteDatabase, postgresDatabase, type Database } from './database.ts';
import type { EmbeddedNode } from './embedded-cluster.ts';
import { answerRequests } from './load-process.ts';
import { mixesOf, type MixName } from './mixes/catalog.ts';
import { MixRunner, type MixTurn } from './mixes/runner.ts';
import { postgresPool } from './postgres.ts';

export type Mode = 'read-committed' | 'serializable' | 'default' | 'retries' | 'optimistic';

interface NodeOfBuild extends EmbeddedNode {
  /** The build that it runs. */
  readonly root: string;
}

export interface InstanceSetup {
  /** PostgreSQL's password is in PGPASSWORD. */
  readonly server: NodeOfBuild | { readonly postgresPort: number };
  readonly database: string;
  readonly size: number;
  readonly maxCallers: number;
  readonly firstCaller: number;
}

export interface InstanceRequest {
  readonly mix: MixName;
  readonly mode: Mode;
  readonly callers: number;
  readonly seconds: number;
}

type Databases = Partial<Record<Mode, Database>>;

const { server, database, size, maxCallers, firstCaller } = JSON.parse(process.argv[2]!) as InstanceSetup;

async function onEmbeddedNode({ root, id, join, ...location }: NodeOfBuild): Promise<Databases> {
  const entry = pathToFileURL(path.join(root, 'dist/src/node/index.js')).href;
  const { Node } = (await import(entry)) as typeof NodeModule;
  const membership = { id: BigInt(id), roles: {}, ...(join.length > 0 && { join }) };
  const node = await Node.start({ ...location, ...membership, stderrLevel: 'error' });
  const options = { idleTimeoutMs: 3_600_000 };
  const client = await node.connect(database, options);
  return {
    default: dqliteDatabase(client, {}, { mode: 'deferred' }),
    retries: dqliteDatabase(client, { retries: 10 }),
    optimistic: dqliteDatabase(await node.connect(database, { ...options, optimistic: true })),
  };
}

function onPostgres(port: number): Databases {
  const pool = postgresPool(port, process.env['PGPASSWORD']!, maxCallers);
  return { 'read-committed': postgresDatabase(pool), serializable: postgresDatabase(pool, 'SERIALIZABLE') };
}

const databases = 'postgresPort' in server ? onPostgres(server.postgresPort) : await onEmbeddedNode(server);
const mixes = mixesOf(size);
const runners: Record<string, MixRunner> = {};

await answerRequests(({ mix, mode, callers, seconds }: InstanceRequest): Promise<MixTurn> => {
  const runner = (runners[`${mix} ${mode}`] ??= new MixRunner(mixes[mix], databases[mode]!));
  return runner.run(callers, firstCaller, seconds);
});
process.exit();
