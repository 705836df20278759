/** An instance for the benchmark `instance-reads`. Its argument is an `InstanceSetup` in JSON, and it answers each `ReadsRequest`. */

import path from 'node:path';
import { setImmediate as nextCallback } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type * as ClientModule from '../../src/client/index.ts';
import type * as SyncModule from '../../src/drivers/sync/index.ts';
import type * as NodeModule from '../../src/node/index.ts';
import { dqliteDatabase, postgresDatabase, type Statements } from './database.ts';
import type { EmbeddedNode } from './embedded-cluster.ts';
import { answerRequests } from './load-process.ts';
import { repeat } from './plan.ts';
import { postgresPool } from './postgres.ts';

export interface InstanceSetup {
  readonly database: string;
  readonly rows: number;
  /** `root` is the build to run. PostgreSQL's password is in PGPASSWORD. */
  readonly server:
    | { readonly kind: 'postgres'; readonly port: number }
    | { readonly kind: 'embedded'; readonly root: string; readonly node: EmbeddedNode }
    | { readonly kind: 'separate'; readonly root: string; readonly servers: string[] }
    | { readonly kind: 'sync'; readonly root: string; readonly node: EmbeddedNode };
}

export interface ReadsRequest {
  readonly callers: number;
  readonly seconds: number;
}

type Lookup = (id: number) => Promise<unknown>;

const SQL = 'SELECT id, name FROM item WHERE id = ?';
const MAX_POSTGRES_CONNECTIONS = 8;
const { database, rows, server } = JSON.parse(process.argv[2]!) as InstanceSetup;

const importFrom = <Module>(root: string, entry: string): Promise<Module> =>
  import(pathToFileURL(path.join(root, 'dist/src', entry, 'index.js')).href) as Promise<Module>;

const nodeOptionsOf = ({ id, join, ...location }: EmbeddedNode) =>
  ({ ...location, id: BigInt(id), roles: {}, stderrLevel: 'error', ...(join.length > 0 && { join }) }) as const;

const lookupOn =
  (db: Statements): Lookup =>
  async id =>
    (await db.query(SQL, id))[0];

async function open(): Promise<Lookup> {
  switch (server.kind) {
    case 'postgres':
      return lookupOn(
        postgresDatabase(postgresPool(server.port, process.env['PGPASSWORD']!, MAX_POSTGRES_CONNECTIONS)),
      );
    case 'embedded': {
      const { Node } = await importFrom<typeof NodeModule>(server.root, 'node');
      const node = await Node.start(nodeOptionsOf(server.node));
      return lookupOn(dqliteDatabase(await node.connect(database)));
    }
    case 'separate': {
      const { connect } = await importFrom<typeof ClientModule>(server.root, 'client');
      return lookupOn(dqliteDatabase(await connect({ servers: server.servers, database })));
    }
    case 'sync': {
      const { default: Database } = await importFrom<typeof SyncModule>(server.root, 'drivers/sync');
      const db = new Database(database, nodeOptionsOf(server.node));
      let statement: SyncModule.default.Statement<[number]> | undefined;
      // Each read gets its own callback, because the reads of one callback share a confirmation.
      return id => nextCallback().then(() => (statement ??= db.prepare<[number]>(SQL)).get(id));
    }
  }
}

const lookUp = await open();

async function readTwoRows(_caller: number, call: number): Promise<void> {
  for (const id of [1 + ((call * 7919) % rows), 1 + ((call * 104_729) % rows)]) {
    const row = (await lookUp(id)) as { readonly name: string } | undefined;
    if (row?.name !== `item ${id}`) throw new Error(`row ${id} is wrong: ${JSON.stringify(row)}`);
  }
}

// Answers with the mean time of a call in milliseconds.
await answerRequests(async ({ callers, seconds }: ReadsRequest): Promise<number> => {
  const { rate } = await repeat(callers, { seconds }, readTwoRows);
  return (1000 * callers) / rate;
});
process.exit();
