/** Connections that the application drops without closing them, and functions that it replaces. */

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

/** Each entry defines something that refers to `request`, and returns the query that reads `request.user` through it. */
const DEFINE: Readonly<Record<string, (db: typeof observer, name: string, request: { user: number }) => string>> = {
  function(db, name, request) {
    db.function(name, () => request.user);
    return `SELECT ${name}()`;
  },
  aggregate(db, name, request) {
    db.aggregate(name, { start: () => request, step: state => state, result: () => request.user });
    return `SELECT ${name}()`;
  },
  'table function'(db, name, request) {
    db.table(name, {
      columns: ['user'],
      *rows() {
        yield [request.user];
      },
    });
    return `SELECT user FROM ${name}`;
  },
};

for (const [kind, define] of Object.entries(DEFINE)) {
  for (const file of Object.keys(OBSERVERS)) {
    test(`a replaced ${kind} of ${file} is released`, async t => {
      const db = new Database(file);
      t.after(() => db.close());
      const requests = ['who', 'WHO', 'Who', 'who'].map((name, user) => {
        const request = { user };
        const sql = define(db, name, request);
        assert.equal(db.prepare(sql).pluck().get(), user);
        return new WeakRef(request);
      });
      const areReleased = (): boolean => {
        gc();
        return requests.slice(0, -1).every(request => request.deref() === undefined);
      };
      await until(areReleased, 'only the last definition remains');
    });
  }
}

test('a definition replaces neither a function with another number of arguments nor a table function', t => {
  const db = new Database('app.db');
  t.after(() => db.close());
  DEFINE['table function']!(db, 'who', { user: 1 });
  db.function('who', () => 2).function('who', (value: unknown) => value);
  // A schema change makes the driver register all definitions again.
  db.exec('CREATE TABLE overload (a)');
  assert.deepEqual(db.prepare('SELECT user, who(), who(3) FROM who').raw().get(), [1, 2, 3]);
});
