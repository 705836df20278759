/** Replicated databases behave like those of better-sqlite3 and node:sqlite, except in the `onlyInMemory` cases. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import Database, * as sync from '../../../src/drivers/sync/index.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { CASES as BETTER_SQLITE3 } from './better-sqlite3-cases.ts';
import { CASES as NODE_SQLITE } from './node-sqlite-cases.ts';
import { outcomeOf, type Outcome } from './outcome.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };

const expected = (library: string): Record<string, Outcome> =>
  JSON.parse(readFileSync(path.join(ROOT, `test/fixtures/sync/${library}.json`), 'utf8')) as Record<string, Outcome>;

/** There are fewer tests than cases, because each replicated database costs a few milliseconds. */
test('the driver matches better-sqlite3 in a cluster', async t => {
  const outcomes = expected('better-sqlite3');
  for (const [i, { name, onlyInMemory, run }] of BETTER_SQLITE3.entries()) {
    if (onlyInMemory === true) continue;
    await t.test(`matches the original driver: ${name}`, async () => {
      const db = new Database(`better-${i}.db`, options);
      assert.deepEqual(await outcomeOf(note => run(db, note, Database)), outcomes[name]);
    });
  }
});

test('the driver matches node:sqlite in a cluster', async t => {
  const outcomes = expected('node-sqlite');
  for (const [i, { name, onlyInMemory, run }] of NODE_SQLITE.entries()) {
    if (onlyInMemory === true) continue;
    await t.test(`matches the original driver: ${name}`, async () => {
      const db = new sync.DatabaseSync(`node-${i}.db`, options);
      assert.deepEqual(await outcomeOf(note => run(db, note, sync)), outcomes[name]);
    });
  }
});

test('the error of a script does not claim that its committed statements were rolled back', () => {
  const db = new Database('script.db', options).exec('CREATE TABLE t (a UNIQUE)');
  const twice = (a: number): string => `INSERT INTO t VALUES (${a}); INSERT INTO t VALUES (${a})`;
  assert.throws(() => db.exec(twice(1)), { code: 'SQLITE_CONSTRAINT_UNIQUE', committed: 'unknown' });
  // With a user function, the statements are sent one by one.
  db.function('unused', () => 0);
  assert.throws(() => db.exec(twice(2)), { code: 'SQLITE_CONSTRAINT_UNIQUE', committed: 'unknown' });
  assert.throws(() => db.exec(twice(2)), { code: 'SQLITE_CONSTRAINT_UNIQUE', committed: false });
});

test('writes and transactions do not wait for a result that the application is still reading', () => {
  using db = new sync.DatabaseSync('reading.db', { ...options, reads: 'leader' });
  db.exec(`CREATE TABLE log (a); CREATE TABLE big AS
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000) SELECT zeroblob(1000) AS bytes FROM n`);
  for (const write of ['INSERT INTO log VALUES (1)', 'BEGIN; INSERT INTO log VALUES (2); COMMIT']) {
    const rows = db.prepare('SELECT bytes FROM big').iterate();
    rows.next();
    // After a second the driver renews its tag before the write.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100);
    db.exec(write);
    assert.equal([...rows].length, 9999);
  }
});

test('each statement sees the latest schema', () => {
  const db = new Database('schema.db', options).exec('CREATE TABLE t (a)');
  const add = db.transaction(() => db.exec('ALTER TABLE t ADD COLUMN b'));
  for (let i = 0; i < 3; i++) {
    add();
    // SQLite does not look for a newer schema before these.
    db.exec('ALTER TABLE t RENAME COLUMN b TO c');
    db.exec('ALTER TABLE t DROP COLUMN c');
  }
  assert.equal((db.pragma('table_info(t)') as unknown[]).length, 1);
  assert.throws(() => new Database('..', options), { code: 'SQLITE_CANTOPEN' });
});

test('node:sqlite options take effect in a cluster', () => {
  const own = { ...options, enableForeignKeyConstraints: false, timeout: -1 };
  using db = new sync.DatabaseSync('options.db', own);
  db.exec('CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (a REFERENCES a); INSERT INTO b VALUES (5)');
  assert.deepEqual(db.prepare('SELECT a FROM b', { returnArrays: true }).get(), [5]);
});

test('concurrently open results return their own rows, even in a transaction', () => {
  const db = new Database('merged.db', options);
  const numbers = 'WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r WHERE i < 12000)';
  db.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY); INSERT INTO t ${numbers} SELECT i FROM r`);
  const up = db.prepare<[], number>('SELECT id FROM t ORDER BY id').pluck();
  const down = db.prepare<[], number>('SELECT -id FROM t ORDER BY id').pluck();
  const merge = (): number => {
    const [ups, downs] = [up.iterate(), down.iterate()];
    let rows = 0;
    for (const id of ups) assert.deepEqual([id, downs.next().value], [++rows, -rows]);
    assert.ok(downs.next().done);
    return rows;
  };
  assert.equal(merge(), 12_000);
  assert.equal(db.transaction(merge)(), 12_000);
});

test('reads run in-process with user-defined functions, even with concurrent writers and temporary tables', () => {
  const db = new Database('near.db', options);
  const other = new Database('near.db', options);
  const numbers = 'WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r WHERE i < 12000)';
  db.exec(
    `CREATE TABLE weather (at INTEGER PRIMARY KEY, temp REAL); INSERT INTO weather ${numbers} SELECT i, 1 FROM r`,
  );
  let writes = 0;
  db.function('twice', (value: number) => {
    if (writes > 0) other.exec(`UPDATE weather SET temp = 1 WHERE at = ${writes--}`);
    return 2 * value;
  });
  const sum = db.prepare('SELECT sum(twice(temp)) FROM weather').pluck();
  assert.equal(sum.get(), 24_000);
  // A write invalidates each attempt, until the reader blocks the writers.
  writes = 3;
  assert.equal(sum.get(), 24_000);
  const values = [...db.prepare('SELECT twice(at) FROM weather').pluck().iterate()];
  assert.deepEqual([values.length, values.at(-1)], [12_000, 24_000]);

  db.exec(
    'CREATE TABLE cart (a); INSERT INTO cart VALUES (1); CREATE TEMP TABLE cart (a); INSERT INTO temp.cart VALUES (2)',
  );
  assert.deepEqual(db.prepare('SELECT a FROM cart').all(), [{ a: 2 }]);
  assert.deepEqual(db.prepare('SELECT a FROM main.cart').all(), [{ a: 1 }]);
  assert.equal(sum.get(), 24_000);
  assert.equal(Buffer.from(db.serialize().subarray(0, 15)).toString(), 'SQLite format 3');
});

test('a database opened with timeout: 0 can still write and read', () => {
  const db = new Database('now.db', { ...options, timeout: 0 });
  db.exec('CREATE TABLE a (b); INSERT INTO a VALUES (1)');
  assert.deepEqual(db.prepare('SELECT * FROM a').all(), [{ b: 1 }]);
});

test('a transaction covers only its own database', () => {
  const [orders, audit] = [new Database('orders.db', options), new Database('audit.db', options)];
  for (const db of [orders, audit]) db.exec('CREATE TABLE entry (a)');
  const fail = orders.transaction(() => {
    orders.exec('INSERT INTO entry VALUES (1)');
    audit.exec('INSERT INTO entry VALUES (1)');
    orders.exec('INSERT INTO entry VALUES (2)');
    assert.deepEqual([orders.inTransaction, audit.inTransaction], [true, false]);
    throw new Error('no stock');
  });
  assert.throws(fail, /no stock/);
  assert.equal(orders.inTransaction, false);
  const rows = [orders, audit].map(db => db.prepare('SELECT count(*) FROM entry').pluck().get());
  assert.deepEqual(rows, [0, 1]);
  new Database('orders.db', options).exec('INSERT INTO entry VALUES (3)');
});

test('a transaction can delete its database only if it contains no other statement', () => {
  const db = new Database('deleted.db', options).exec('CREATE TABLE a (b)');
  const remove = (): unknown => db.pragma('delete_database');
  assert.throws(
    () => db.transaction(() => (db.exec('INSERT INTO a VALUES (1)'), remove()))(),
    /must be the only one in its transaction/,
  );
  assert.equal(db.prepare('SELECT count(*) FROM a').pluck().get(), 0);
  db.transaction(remove)();
  assert.deepEqual(db.prepare('SELECT name FROM sqlite_schema').all(), []);
});

test('busy_timeout sets how long a statement waits for locks', () => {
  const [db, other] = [new Database('busy.db', options), new Database('busy.db', options)];
  db.exec('CREATE TABLE a (b)');
  assert.equal(db.pragma('busy_timeout = 100', { simple: true }), 100);
  other.exec('BEGIN');
  for (const sql of ['INSERT INTO a VALUES (1)', 'BEGIN IMMEDIATE'])
    assert.throws(() => db.exec(sql), { code: 'SQLITE_BUSY' });
  other.exec('COMMIT');
  db.exec('INSERT INTO a VALUES (1)');
});

test('PRAGMAs that configure the database file are emulated and read back the value that was set', () => {
  const db = new Database('settings.db', options);
  assert.deepEqual(db.pragma('journal_mode = WAL'), [{ journal_mode: 'wal' }]);
  assert.equal(db.pragma('journal_mode = OFF', { simple: true }), 'wal');
  assert.equal(db.unsafeMode().pragma('journal_mode = OFF', { simple: true }), 'off');
  db.unsafeMode(false).pragma('journal_mode = WAL');
  assert.equal(db.pragma('journal_mode', { simple: true }), 'wal');
  assert.deepEqual(db.pragma('wal_checkpoint(TRUNCATE)'), [{ busy: 0, log: 0, checkpointed: 0 }]);
  db.exec('PRAGMA synchronous = NORMAL; PRAGMA journal_mode = WAL; CREATE TABLE a (b)');
  assert.deepEqual(db.prepare('SELECT * FROM a').all(), []);
});

test('an existing file is not replaced by an empty database', () => {
  const file = path.join(directory, 'full.db');
  writeFileSync(file, 'content');
  const isRefused = { name: 'SqliteError', code: 'SQLITE_CANTOPEN', message: /dqlite-node import .* full\.db/ };
  assert.throws(() => new Database(file, options), isRefused);
  assert.throws(() => new Database('absent.db', { ...options, fileMustExist: true }), { code: 'SQLITE_CANTOPEN' });
});

test('a readonly database refuses writes', () => {
  new Database('shared.db', options).exec('CREATE TABLE a (b); INSERT INTO a VALUES (1)');
  const db = new Database('shared.db', { ...options, readonly: true });
  assert.deepEqual(db.prepare('SELECT * FROM a').all(), [{ b: 1 }]);
  assert.throws(() => db.prepare('INSERT INTO a VALUES (1)').run(), { code: 'SQLITE_READONLY' });
  assert.throws(() => db.exec('DELETE FROM a'), { code: 'SQLITE_READONLY' });
});

test('the synchronous driver rejects unsupported features with the reason', () => {
  const db = new Database('refused.db', options);
  assert.throws(
    () => new Database('refused.db', { ...options, dial: () => {} } as object),
    /dial: the callback runs on the application's thread/,
  );
  assert.throws(() => new Database('refused.db', { ...options, server: {} } as object), /server: the HTTPS server/);
  assert.throws(() => new Database('refused.db', { ...options, address: '127.0.0.1:1' }), /a different address/);
  assert.throws(() => db.loadExtension('a'), /WebAssembly/);
});
