/** The API of the `sqlite3` package, in memory and on a node. */

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, test, type TestContext } from 'node:test';
import SyncDatabase from '../../../src/drivers/sync/index.ts';
import sqlite3, { Database, type RunResult } from '../../../src/drivers/sync/sqlite3/index.ts';
import { run as runProgram } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-test-'));
process.env['DQLITE_ADDRESS'] = `127.0.0.1:${await freePort()}`;
process.env['DQLITE_DIRECTORY'] = path.join(directory, 'node');
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));

let count = 0;
const newFile = (): string => path.join(directory, `${++count}.db`);

/** Calls a method with a callback, and resolves with the callback's result and its `this`. */
function call<T = unknown>(target: object, method: string, ...values: unknown[]): Promise<[T, RunResult]> {
  return new Promise((resolve, reject) => {
    function callback(this: RunResult, error: Error | null, result: T): void {
      if (error) reject(error);
      else resolve([result, this]);
    }
    Reflect.apply(Reflect.get(target, method) as () => void, target, [...values, callback]);
  });
}

const result = async (target: object, method: string, ...values: unknown[]): Promise<unknown> =>
  (await call(target, method, ...values))[0];
const NUMBERS = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) SELECT i FROM n';

/** Runs a program with its own node, in which `sqlite3` is defined. */
async function outputOf(t: TestContext, program: string): Promise<string> {
  const source = `const sqlite3 = require(${JSON.stringify(path.join(ROOT, 'dist/lib/drivers/sync/sqlite3/index.js'))}).verbose();`;
  const cwd = temporaryDirectory(t);
  const env = { ...process.env, DQLITE_ADDRESS: `127.0.0.1:${await freePort()}`, DQLITE_DIRECTORY: 'node' };
  const { code, stdout, stderr } = await runProgram(t, process.execPath, ['--eval', source + program], { cwd, env });
  assert.equal(code, 0, stderr);
  return stdout;
}

for (const place of ['in memory', 'replicated']) {
  const open = (): Database =>
    new Database(place === 'replicated' ? newFile() : ':memory:').exec(
      'CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE, b BOOLEAN)',
    );

  describe(place, () => {
    test('the sqlite3 API converts parameter and result values', async () => {
      const db = open();
      const values = [1, 2 ** 31, true, new Date(5), /a/g, {}, undefined, 2n ** 53n, Uint8Array.of(7), Number.NaN];
      const rows = await Promise.all(values.map(value => result(db, 'get', 'SELECT typeof(?1) t, ?1 v', [value])));
      assert.deepEqual(
        rows.map(row => Object.values(row as object)),
        [
          ['integer', 1],
          ['real', 2 ** 31],
          ['integer', 1],
          ['real', 5],
          ['text', '/a/g'],
          ['text', '[object Object]'],
          ['null', null],
          ['integer', 2 ** 53],
          ['blob', Buffer.of(7)],
          ['null', null],
        ],
      );
      db.run('INSERT INTO t (v, b) VALUES ("text", $b)', { $b: true });
      assert.deepEqual(await result(db, 'all', 'SELECT v, b, ? AS missing FROM t'), [
        { v: 'text', b: 1, missing: null },
      ]);
      assert.deepEqual(await result(db, 'get', 'PRAGMA foreign_keys'), { foreign_keys: 0 });
      await assert.rejects(call(db, 'get', 'SELECT $a', { $b: 1 }), { code: 'SQLITE_RANGE' });
    });

    test("the sqlite3 API reports the connection's change counters, and errors carry their primary result code", async () => {
      const db = open();
      const counters = async (sql: string): Promise<number[]> => {
        const [, { lastID, changes }] = await call(db, 'run', sql);
        return [lastID, changes];
      };
      assert.deepEqual(await counters('INSERT INTO t (v) VALUES (1), (2), (3)'), [3, 3]);
      assert.deepEqual(await counters('DELETE FROM t WHERE v = 3; DELETE FROM t'), [3, 1]);
      const message = 'SQLITE_CONSTRAINT: UNIQUE constraint failed: t.v';
      await assert.rejects(counters('INSERT INTO t (v) VALUES (1)'), { message, code: 'SQLITE_CONSTRAINT', errno: 19 });
      await assert.rejects(call(db, 'prepare', 'DELETE FROM u'), { message: 'SQLITE_ERROR: no such table: u' });
      const [error] = (await once(db.exec('SELEC'), 'error')) as [Error];
      assert.equal(error.message, 'SQLITE_ERROR: near "SELEC": syntax error');
    });

    test("get() steps through a statement's rows, and each() streams them", async () => {
      const db = open();
      const statement = db.prepare(NUMBERS, 2);
      const steps = [1, 2, 3, 4].map(() => result(statement, 'get'));
      assert.deepEqual(await Promise.all(steps), [{ i: 1 }, { i: 2 }, undefined, undefined]);
      assert.deepEqual(await result(statement.reset(), 'get'), { i: 1 });
      assert.deepEqual(await result(statement, 'map', 1), { 1: undefined });
      statement.finalize();
      await assert.rejects(call(statement, 'run'), /already finalized/);
      let sum = 0;
      const add = (_: unknown, { i }: { i: number }): void => void (sum += i);
      assert.equal(await result(db, 'each', NUMBERS, 2500, add), 2500);
      assert.equal(sum, (2500 * 2501) / 2);
      const errors: unknown[] = [];
      await call(db, 'each', NUMBERS, -1, (error: Error | null) =>
        error ? errors.push(error.message) : db.interrupt(),
      );
      assert.deepEqual(errors, ['SQLITE_INTERRUPT: interrupted']);
    });

    test('serialize() runs statements in order, and calls made from callbacks run before a pending close()', async () => {
      const db = open();
      const traced: string[] = [];
      await call(db, 'wait');
      db.on('trace', (sql: string) => traced.push(sql));
      db.serialize(() => {
        db.run('BEGIN');
        const insert = db.prepare('INSERT INTO t (v) VALUES (?)', () => insert.run('c').finalize());
        insert.run('a').run("b'");
        db.run('COMMIT');
      });
      db.get('SELECT 1', () => db.get('SELECT 2'));
      await call(db, 'close');
      const inserts = ["'a'", "'b'''", "'c'"].map(value => `INSERT INTO t (v) VALUES (${value})`);
      assert.deepEqual(traced, ['BEGIN', ...inserts, 'COMMIT', 'SELECT 1', 'SELECT 2']);
      await assert.rejects(call(db, 'run', 'SELECT 1'), { message: 'SQLITE_MISUSE: Database is closed' });
    });

    test('on an idle database, statements nested in the first serialized call run before the second call', async () => {
      const db = open();
      await call(db, 'wait');
      const insert = (then = (): unknown => undefined): unknown => db.run('INSERT INTO t (v) VALUES (NULL)', then);
      await new Promise(resolve =>
        db.serialize(() => db.run('BEGIN', () => insert(() => insert())).run('ROLLBACK', resolve)),
      );
      await call(db, 'wait');
      assert.deepEqual(await result(db, 'all', 'SELECT v FROM t'), []);
    });

    test('statements issued from the callback of exec(), wait() or serialize() run before a pending close()', async () => {
      const starts: ((db: Database, then: () => void) => unknown)[] = [
        (db, then) => db.exec('SELECT 1', then),
        (db, then) => db.exec('SELEC', then),
        (db, then) => db.run('SELECT 1').wait(then),
        (db, then) => db.serialize(() => db.run('SELECT 1', then)),
      ];
      for (const start of starts) {
        const db = open();
        await call(db, 'wait');
        const errors: unknown[] = [];
        start(db, () => db.run('INSERT INTO t (v) VALUES (1)', error => errors.push(error)));
        await call(db, 'close');
        assert.deepEqual(errors, [null], String(start));
      }
    });

    test("runs callbacks in the caller's asynchronous context", async () => {
      const [db, storage] = [open(), new AsyncLocalStorage<number>()];
      const inContext = (id: number): Promise<unknown> =>
        new Promise(resolve => storage.run(id, () => db.get('SELECT 1', () => resolve(storage.getStore()))));
      assert.deepEqual(await Promise.all([1, 2, 3].map(inContext)), [1, 2, 3]);
    });

    test('backup() writes a copy of the database', async () => {
      const [db, file] = [open().run("INSERT INTO t (v) VALUES ('kept')"), newFile()];
      assert.equal(await result(db.backup(file), 'step', -1), true);
      assert.equal(new SyncDatabase(readFileSync(file)).prepare('SELECT v FROM t').pluck().get(), 'kept');
    });
  });
}

test("a connection waits for another connection's transaction without blocking that transaction", async () => {
  const file = newFile();
  const [first, second] = [new Database(file), new Database(file)];
  await call(first, 'exec', 'CREATE TABLE t (v); BEGIN');
  // A deferred transaction holds no lock yet.
  await call(second, 'run', 'INSERT INTO t VALUES (1)');
  await call(first, 'run', 'INSERT INTO t VALUES (2)');
  const waiting = call(second, 'run', 'INSERT INTO t VALUES (4)');
  await call(first, 'exec', 'INSERT INTO t VALUES (3); COMMIT');
  await waiting;
  assert.deepEqual(new SyncDatabase(file).prepare('SELECT v FROM t').pluck().all(), [1, 2, 3, 4]);
  await call(first, 'run', 'BEGIN IMMEDIATE');
  await assert.rejects(call(second.configure('busyTimeout', 0), 'run', 'DELETE FROM t'), { code: 'SQLITE_BUSY' });
  await call(first, 'close');
  await call(second.configure('busyTimeout', 30_000), 'run', 'DELETE FROM t');
});

test('a statement prepared in a transaction that the leader has aborted reports the loss once, then works', async t => {
  const program = `const open = () => new sqlite3.Database('app.db', { engine: { transactionIdleTimeoutMs: 1000 } });
    const [db, other] = [open(), open().configure('busyTimeout', 60000)];
    const log = (error, row) => console.log(error?.code ?? row?.v ?? 'ok');
    // Like a failover, the idle timeout ends the transaction on the leader.
    db.exec('CREATE TABLE t (v); BEGIN IMMEDIATE', () => other.run('INSERT INTO t VALUES (1)', () => db.serialize(() => {
      const insert = db.prepare('INSERT INTO t VALUES (?)').run(2, log);
      db.run('ROLLBACK', () => insert.run(4, log)).get('SELECT sum(v) AS v FROM t', log);
    })));`;
  assert.equal(await outputOf(t, program), 'SQLITE_ABORT\nok\n5\n');
});

test('honors the open mode and query_only, and emulates file-level PRAGMAs', async () => {
  const file = newFile();
  const [error] = (await once(new Database(file, sqlite3.OPEN_READWRITE), 'error')) as [{ code: string }];
  assert.equal(error.code, 'SQLITE_CANTOPEN');
  const db = sqlite3.cached.Database(file);
  assert.equal(sqlite3.cached.Database(file), db);
  await call(db, 'exec', 'PRAGMA synchronous = OFF; CREATE TABLE t (v); PRAGMA cache_size = 5; PRAGMA query_only = 1');
  assert.deepEqual(await result(db, 'all', 'PRAGMA journal_mode = WAL'), [{ journal_mode: 'wal' }]);
  const reader = new Database(file, sqlite3.OPEN_READONLY).exec('PRAGMA query_only = 0');
  for (const target of [db, reader])
    await assert.rejects(call(target, 'run', 'INSERT INTO t VALUES (1)'), { code: 'SQLITE_READONLY' });
  assert.deepEqual(await result(reader, 'all', 'SELECT * FROM t'), []);
});

test('a program runs until its last callback and exits without calling close', async t => {
  const program = `const db = new sqlite3.Database('app.db');
    process.on('uncaughtException', error => console.log(error.message));
    db.serialize(() => db.run('CREATE TABLE t (v)', () => { throw new Error('thrown'); })
      .get('SELECT count(*) AS n FROM t', (_, row) => console.log(row.n))
      .run('SELEC', error => console.log(/--> in Database#run.'SELEC'/.test(error.stack))));`;
  assert.equal(await outputOf(t, program), 'thrown\n0\ntrue\n');
});

test('the sqlite3 API reports its SQLite version', async () => {
  const row = await result(new Database(':memory:'), 'get', 'SELECT sqlite_version() a, sqlite_source_id() b');
  assert.deepEqual(row, { a: sqlite3.VERSION, b: sqlite3.SOURCE_ID });
  assert.equal(
    sqlite3.VERSION_NUMBER,
    sqlite3.VERSION.split('.').reduce((sum, part) => 1000 * sum + Number(part), 0),
  );
});
