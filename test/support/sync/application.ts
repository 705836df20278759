/**
 * An application that uses the synchronous driver of any version. Reads one `SyncOrder` per line of JSON, and prints one
 * `SyncAnswer` per line. Its argument is a `SyncSetup` as JSON.
 */

import { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { readFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { isMainThread, Worker } from 'node:worker_threads';
import type * as Driver from '../../../src/drivers/sync/index.ts';
import type { SyncAnswer, SyncOrder, SyncSetup, SyncStatement } from './client.ts';

type Connection = InstanceType<typeof Driver.default>;

const { folder, options, hasWorker = false } = JSON.parse(process.argv[2]!) as SyncSetup;
// Earlier versions have the driver in another directory.
const { exports } = JSON.parse(readFileSync(`${folder}/package.json`, 'utf8'));
const entry = pathToFileURL(`${folder}/${exports['./sync'].default}`).href;
const { default: Database } = (await import(entry)) as typeof Driver;
const opened = new Map<string, Connection>();
const pause = new Int32Array(new SharedArrayBuffer(4));

function open({ database = 'app.db', reads }: Pick<SyncOrder, 'database' | 'reads'>): Connection {
  const key = `${database} ${reads}`;
  let db = opened.get(key);
  if (db === undefined) {
    db = new Database(database, { ...options, ...(reads && { reads }) });
    db.function('twice', (value: number) => 2 * value);
    opened.set(key, db);
  }
  return db;
}

function execute(db: Connection, [sql, ...values]: SyncStatement): unknown {
  const statement = db.prepare(sql);
  return statement.reader ? statement.raw().all(...values) : statement.run(...values);
}

function answer(order: SyncOrder): SyncAnswer {
  const { statements, isTransaction = false, isScript = false, pauseMs = 0 } = order;
  try {
    const db = open(order);
    const all = (): unknown[] =>
      statements.map((statement, i) => {
        if (i === 1) Atomics.wait(pause, 0, 0, pauseMs);
        return isScript ? void db.exec(statement[0]) : execute(db, statement);
      });
    return { results: isTransaction ? db.transaction(all)() : all() };
  } catch (error) {
    const { code, message, committed } = error as Driver.SqliteError;
    return { error: { code, message, committed } };
  }
}

// The main thread blocks, so it could not forward commands to the worker.
const input = isMainThread ? process.stdin : new Socket({ fd: 3 });
const output = isMainThread ? process.stdout : input;
if (isMainThread) {
  process.on('SIGTERM', () => process.exit());
  if (hasWorker) new Worker(new URL(import.meta.url), { argv: process.argv.slice(2) }).unref();
}
// This starts the node. If no leader responds, the first command fails in the same way.
answer({ statements: [] });
createInterface({ input })
  .on('line', line => output.write(`${JSON.stringify(answer(JSON.parse(line) as SyncOrder))}\n`))
  .on('close', () => process.exit());
