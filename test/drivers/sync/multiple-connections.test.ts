/** Several connections to one database: their locks, and what secondary processes can do. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import Database from '../../../src/drivers/sync/index.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
/** Only the applications' timeouts end a wait for the lock. */
const engine = { busyTimeoutMs: 3_600_000, transactionIdleTimeoutMs: 0 };
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node'), engine };

test("a statement waits for another client's lock for as long as the timeout option allows", () => {
  const holder = new Database('lock.db', options);
  holder.exec('CREATE TABLE a (b); BEGIN IMMEDIATE');
  for (const timeout of [0, 200]) {
    const other = new Database('lock.db', { ...options, timeout });
    assert.throws(() => other.exec('BEGIN IMMEDIATE'), { code: 'SQLITE_BUSY' });
    assert.throws(() => other.prepare('INSERT INTO a VALUES (1)').run(), { code: 'SQLITE_BUSY' });
    assert.deepEqual(other.prepare('SELECT * FROM a').all(), []);
    other.close();
  }
  holder.exec('COMMIT');
  new Database('lock.db', { ...options, timeout: 0 }).exec('INSERT INTO a VALUES (1)');
});

/** Far longer than the test may run. */
const FOREVER = { ...options, timeout: 3_600_000 };
const OWN_LOCK = { code: 'SQLITE_BUSY', committed: false, message: /another connection of this thread/ };

test('no call waits for the write lock of another connection of its thread', () => {
  const [holder, other] = [new Database('own.db', FOREVER), new Database('own.db', FOREVER)];
  holder.exec('CREATE TABLE a (b); BEGIN');
  const statements = ['BEGIN IMMEDIATE', 'SAVEPOINT s', 'INSERT INTO a VALUES (1)', 'PRAGMA user_version = 1'];
  for (const sql of [...statements, 'CREATE TABLE c (d); CREATE TABLE e (f)', 'DELETE FROM a RETURNING b'])
    assert.throws(() => other.exec(sql), OWN_LOCK, sql);
  assert.throws(() => other.lock('job', () => assert.fail('the function was called')), OWN_LOCK);
  assert.equal(other.pragma('user_version', { simple: true }), 0);
  new Database('unrelated.db', FOREVER).exec('CREATE TABLE a (b)');
  other.exec('BEGIN');
  assert.throws(() => other.exec('INSERT INTO a VALUES (1)'), OWN_LOCK);
  holder.exec('COMMIT');
  other.exec('INSERT INTO a VALUES (2); COMMIT');
  assert.deepEqual(holder.prepare('SELECT b FROM a').pluck().all(), [2]);
});

/** Long enough to tell a wait from an immediate failure by its message. */
const BRIEF = { ...options, timeout: 1000 };

test('the commit of an optimistic transaction does not wait for another connection of its thread', () => {
  const [holder, other] = [new Database('optimistic.db', BRIEF), new Database('optimistic.db', BRIEF)];
  holder.exec('CREATE TABLE a (b); CREATE TABLE c (d); BEGIN; INSERT INTO c VALUES (1)');
  other.exec('BEGIN CONCURRENT; SELECT * FROM a; COMMIT');
  other.exec('BEGIN CONCURRENT; INSERT INTO a VALUES (1)');
  assert.throws(() => other.exec('COMMIT'), OWN_LOCK);
  assert.equal(other.inTransaction, true);
  holder.exec('COMMIT');
  other.exec('COMMIT');
  assert.deepEqual(holder.prepare('SELECT b FROM a').pluck().all(), [1]);
});

test('with temporary tables, a write to a main table does not wait for its thread, and one to a temporary table succeeds', () => {
  const [holder, other] = [new Database('temporary.db', BRIEF), new Database('temporary.db', BRIEF)];
  holder.exec('CREATE TABLE a (b)');
  // An optimistic transaction runs on the leader, so the temporary tables live there.
  other.exec('BEGIN CONCURRENT; CREATE TEMP TABLE t (v); COMMIT');
  other.exec('CREATE TEMP TABLE u (v); ALTER TABLE u RENAME TO w');
  holder.exec('BEGIN');
  const mainWrites = ['INSERT INTO a VALUES (1)', 'INSERT INTO a SELECT v FROM t', 'UPDATE main.a SET b = 1'];
  for (const sql of [...mainWrites, 'CREATE TABLE c (d)', 'DROP TABLE a', 'PRAGMA user_version = 1'])
    assert.throws(() => other.exec(sql), OWN_LOCK, sql);
  other.exec(`INSERT INTO t VALUES (1); INSERT INTO "T" SELECT count(*) FROM a; UPDATE temp.t SET v = v + 1;
    WITH a AS (SELECT 3) INSERT INTO t SELECT * FROM a; CREATE INDEX i ON t (v); DROP INDEX i;
    CREATE TEMP TABLE x (v); DELETE FROM w; DROP TABLE w`);
  assert.deepEqual(other.prepare('SELECT v FROM t').pluck().all(), [2, 1, 3]);
  holder.exec('COMMIT');
  other.exec('INSERT INTO a SELECT v FROM t');
});

test('lock() rejects a name that its thread holds, and its release does not wait for a transaction of that thread', async () => {
  const [first, second] = [new Database('named.db', FOREVER), new Database('named.db', FOREVER)];
  const { promise, resolve } = Promise.withResolvers<void>();
  const held = first.lock('job', () => promise);
  assert.throws(() => second.lock('job', () => {}), /already holds the lock job/);
  second.exec('BEGIN IMMEDIATE');
  resolve();
  const startMs = performance.now();
  await held;
  assert.ok(performance.now() - startMs < 4000);
  second.exec('COMMIT');
  assert.equal(
    second.lock('job', () => 1),
    1,
  );
});

test('a secondary process can mirror the database and call its own SQL functions on it', () => {
  new Database('at.db', options).exec('CREATE TABLE a (b); INSERT INTO a VALUES (42)');
  const file = path.join(directory, 'nightly.db');
  const program = `import Database from ${JSON.stringify(path.join(ROOT, 'dist/lib/drivers/sync/index.js'))};
    const db = new Database('at.db', ${JSON.stringify(options)});
    await db.backup(${JSON.stringify(file)});
    console.log(new Database(db.serialize()).prepare('SELECT b FROM a').pluck().get());
    db.function('twice', value => 2 * value);
    console.log(db.prepare('SELECT twice(b) FROM a').pluck().get());`;
  const printed = execFileSync(process.execPath, ['--input-type=module', '-e', program], { encoding: 'utf8' });
  assert.equal(printed, '42\n84\n');
  assert.equal(new Database(readFileSync(file)).prepare('SELECT b FROM a').pluck().get(), 42);
});
