/**
 * An application that reads `app.db` over HTTP, with settings from the environment. Its argument is the port. With
 * `worker` as a second argument, a worker thread serves the requests.
 */

import http from 'node:http';
import { isMainThread, Worker } from 'node:worker_threads';
import Database, { type SqliteError } from '../../../src/drivers/sync/index.ts';

export interface ReaderAnswer {
  readonly value?: unknown;
  readonly code?: string;
  readonly elapsedMs: number;
}

const [port, thread] = process.argv.slice(2);
const options = { database: 'app.db', bind: process.env['READER_BIND'] };
const db = new Database('app.db', options);
const local = new Database('app.db', { ...options, reads: 'local' });
db.exec('CREATE TABLE IF NOT EXISTS login (id INTEGER PRIMARY KEY)');
const NEWEST = 'SELECT coalesce(max(id), 0) FROM login';
const newest = db.prepare(NEWEST).pluck();
const newestLocal = local.prepare(NEWEST).pluck();

/** Returns every value that a user function was called with. */
function observed(): unknown[] {
  const values: unknown[] = [];
  db.function('observe', (value: unknown) => values.push(value));
  db.prepare('SELECT observe(max(id)) FROM login').get();
  return values;
}

/** Reads with a user function while another connection of this thread holds the write lock. */
function observedUnderLock(): unknown[] {
  local.exec('BEGIN IMMEDIATE');
  try {
    return observed();
  } finally {
    local.exec('ROLLBACK');
  }
}

const ROUTES: Record<string, (argument: string) => unknown> = {
  login: () => db.prepare('INSERT INTO login VALUES (NULL)').run().lastInsertRowid,
  newest: () => newest.get(),
  local: () => newestLocal.get(),
  iterate: () => [...db.prepare('SELECT id FROM login').pluck().iterate()].at(-1),
  serialize: () => new Database(db.serialize()).prepare(NEWEST).pluck().get(),
  columns: () => db.prepare('SELECT * FROM login').columns().length,
  pragma: () => db.pragma('user_version', { simple: true }),
  transaction: db.transaction(() => newest.get()),
  open: () => new Database('app.db', { database: 'app.db' }).close().name,
  begin() {
    db.exec('BEGIN');
    try {
      return newest.get();
    } catch (error) {
      return [(error as SqliteError).code, db.inTransaction];
    } finally {
      db.exec('ROLLBACK');
    }
  },
  observed,
  observedUnderLock,
  poll(id) {
    console.log('polling');
    while (newest.get() !== Number(id));
  },
};

function answer(url: string): ReaderAnswer {
  const [, route = '', argument = ''] = url.split('/');
  const startMs = performance.now();
  try {
    return { value: ROUTES[route]!(argument), elapsedMs: performance.now() - startMs };
  } catch (error) {
    return { code: (error as SqliteError).code ?? String(error), elapsedMs: performance.now() - startMs };
  }
}

if (isMainThread && thread === 'worker') new Worker(new URL(import.meta.url), { argv: [port] }).ref();
else {
  http
    .createServer(({ url }, response) => response.end(JSON.stringify(answer(url!))))
    .listen(Number(port), '127.0.0.1', () => console.log('ready'));
}
