/** Connections that the application drops without closing them. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import Database, { DatabaseSync } from '../../../src/drivers/sync/index.ts';
import sqlite3 from '../../../src/drivers/sync/sqlite3/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

setFlagsFromString('--expose-gc');
const gc = runInNewContext('gc') as () => void;

const observer = new Database('app.db', {
  address: `127.0.0.1:${await freePort()}`,
  directory: temporaryDirectory({ after: work => process.once('exit', () => void work()) }),
  engine: { transactionIdleTimeoutMs: 0 },
  timeout: 0,
}).exec('CREATE TABLE t (a)');
const MEMORY = 'file:lifetimes?mode=memory&cache=shared';
const OBSERVERS = { 'app.db': observer, [MEMORY]: new Database(MEMORY).exec('CREATE TABLE t (a)') };
const WRITE = 'BEGIN IMMEDIATE; INSERT INTO t VALUES (1), (2)';

function collectUntilUnlocked(db: typeof observer): Promise<void> {
  const isUnlocked = (): boolean => {
    gc();
    try {
      db.exec('BEGIN IMMEDIATE; COMMIT');
      return true;
    } catch (error) {
      assert.equal((error as { code: string }).code, 'SQLITE_BUSY');
      return false;
    }
  };
  return until(isUnlocked, 'the dropped connection has released the write lock');
}

const ABANDON: Readonly<Record<string, (name: string) => unknown>> = {
  'better-sqlite3': name =>
    new Database(name)
      .function('one', () => 1)
      .exec(WRITE)
      .prepare('SELECT one() FROM t')
      .iterate()
      .next(),
  'node:sqlite': name => new DatabaseSync(name).exec(WRITE),
  sqlite3: name => {
    const db = new sqlite3.Database(name, sqlite3.OPEN_READWRITE | sqlite3.OPEN_URI);
    return promisify(db.exec.bind(db))(WRITE);
  },
};

for (const [api, abandon] of Object.entries(ABANDON)) {
  for (const [name, db] of Object.entries(OBSERVERS)) {
    test(`a collected ${api} connection to ${name} rolls back`, async () => {
      await abandon(name);
      await collectUntilUnlocked(db);
      assert.deepEqual(db.prepare('SELECT * FROM t').all(), []);
    });
  }
}

test('statements, iterators and change feeds keep their connection open', async () => {
  const SQL = 'SELECT 1 UNION ALL SELECT 2';
  const prepare = (name: string) => [new Database(name).prepare(SQL), new DatabaseSync(name).prepare(SQL)];
  const statements = Object.keys(OBSERVERS).flatMap(prepare);
  const iterators = Object.keys(OBSERVERS).flatMap(name => prepare(name).map(statement => statement.iterate()));
  const watcher = new Database('app.db').changes();
  const changed = once(watcher as never, 'change');
  ABANDON['node:sqlite']!('app.db');
  await collectUntilUnlocked(observer);
  for (const statement of statements) assert.equal(statement.all().length, 2);
  for (const iterator of iterators) assert.equal([...iterator].length, 2);
  observer.exec('INSERT INTO t VALUES (3)');
  await changed;
  watcher.close();
});

test('open connections share the memory for their page caches', () => {
  observer
    .exec('CREATE TABLE item (body)')
    .prepare('INSERT INTO item SELECT zeroblob(4000) FROM json_each(?)')
    .run(JSON.stringify(Array(1250)));
  const before = process.memoryUsage.rss();
  const connections = Array.from({ length: 70 }, () => new Database('app.db'));
  for (const db of connections) assert.equal(db.prepare('SELECT count(*) FROM item').pluck().get(), 1250);
  const mib = (process.memoryUsage.rss() - before) / 2 ** 20;
  assert.ok(mib < 200, `${mib} MiB`);
});
