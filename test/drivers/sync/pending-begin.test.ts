/** A plain BEGIN succeeds while another connection has the write lock, and no statement after it commits by itself. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import Database, { DatabaseSync, SqliteError } from '../../../src/drivers/sync/index.ts';
import { Database as Libsql } from '../../../src/drivers/sync/libsql/index.ts';
import { fc } from '../../support/fast-check.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node'), timeout: 0 };
const BUSY = { code: 'SQLITE_BUSY' };
const SCHEMA = 'CREATE TABLE t (v)';

type Connection = InstanceType<typeof Database>;

let count = 0;

/** Opens two connections to a new database. `holder` has the write lock. */
function openLocked(setup = ''): { readonly db: Connection; readonly holder: Connection; readonly name: string } {
  const name = `${++count}.db`;
  const db = new Database(name, options).exec(`${SCHEMA}; ${setup}`);
  return { db, holder: new Database(name, options).exec('BEGIN'), name };
}

const valuesOf = (db: Connection): unknown[] => db.prepare('SELECT v FROM t').pluck().all();

test('every kind of statement tries a pending BEGIN again, and none commits by itself', () => {
  const statements: readonly ((db: Connection) => unknown)[] = [
    db => db.prepare('INSERT INTO t VALUES (1)').run(),
    db => db.prepare('INSERT INTO t VALUES (1) RETURNING v').get(),
    db => [...db.prepare('INSERT INTO t VALUES (1) RETURNING v').iterate()],
    db => db.prepare('SELECT * FROM t').all(),
    db => [...db.prepare('SELECT * FROM t').iterate()],
    db => db.exec('INSERT INTO t VALUES (1)'),
    db => db.exec('INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)'),
    db => db.pragma('user_version = 1'),
    db => db.transaction(() => db.exec('INSERT INTO t VALUES (1)'))(),
  ];
  const { db, holder } = openLocked();
  for (const statement of statements) {
    db.exec('BEGIN');
    assert.throws(() => statement(db), BUSY, String(statement));
    assert.equal(db.inTransaction, true);
    holder.exec('COMMIT');
    statement(db);
    assert.throws(() => holder.exec('BEGIN IMMEDIATE'), BUSY, String(statement));
    db.exec('ROLLBACK');
    assert.deepEqual([valuesOf(db), db.pragma('user_version', { simple: true })], [[], 0]);
    holder.exec('BEGIN');
  }
});

test('only a plain BEGIN is postponed', () => {
  const { db } = openLocked();
  for (const begin of ['BEGIN', 'begin transaction;', '/* first */ BEGIN DEFERRED TRANSACTION']) {
    db.prepare(begin).run();
    assert.equal(db.inTransaction, true, begin);
    db.exec('END');
  }
  for (const begin of ['BEGIN IMMEDIATE', 'BEGIN EXCLUSIVE', 'SAVEPOINT s']) assert.throws(() => db.exec(begin), BUSY);
  assert.throws(() => db.exec('BEGIN DEFERRED WORK'), /syntax error/);
  assert.equal(db.inTransaction, false);
});

test('a script that would end its transaction fails at BEGIN, and leaves none open', () => {
  const { db } = openLocked();
  for (const end of ['COMMIT', 'ROLLBACK']) {
    assert.throws(() => db.exec(`BEGIN; INSERT INTO t VALUES (1); ${end}`), { ...BUSY, committed: false });
    assert.equal(db.inTransaction, false);
  }
  assert.throws(() => db.exec('BEGIN; INSERT INTO t VALUES (1)'), { ...BUSY, committed: false });
  assert.equal(db.inTransaction, true);
});

test('transaction() never calls its function without the write lock', () => {
  const { db, name } = openLocked();
  const libsql = new Libsql(name, { database: name, SqliteError });
  for (const owner of [db, libsql]) {
    assert.throws(owner.transaction(() => assert.fail('the function was called')) as () => void, BUSY);
    assert.equal(owner.inTransaction, false);
  }
});

test('a nested transaction() completes a pending BEGIN before it calls its function', () => {
  const { db, holder, name } = openLocked();
  const libsql = new Libsql(name, { database: name, SqliteError });
  for (const owner of [db, libsql]) {
    owner.exec('BEGIN');
    assert.throws(owner.transaction(() => assert.fail('the function was called')) as () => void, BUSY);
    assert.equal(owner.inTransaction, true);
    holder.exec('COMMIT');
    (owner.transaction(() => assert.throws(() => holder.exec('BEGIN IMMEDIATE'), BUSY)) as () => void)();
    owner.exec('COMMIT');
    holder.exec('BEGIN');
  }
});

test('invalid transaction control fails, and leaves a pending BEGIN as it was', () => {
  const { db, holder } = openLocked();
  db.exec('BEGIN; SAVEPOINT a');
  for (const sql of ['COMMIT nonsense', 'ROLLBACK nonsense', 'SAVEPOINT a b c', 'RELEASE a a', 'ROLLBACK TO a a']) {
    assert.throws(() => db.exec(sql), /syntax error/, sql);
    assert.equal(db.inTransaction, true, sql);
  }
  holder.exec('COMMIT');
  db.exec('INSERT INTO t VALUES (1); ROLLBACK TO a; COMMIT');
  assert.deepEqual(valuesOf(holder), []);
});

test('the node:sqlite and libsql APIs report a pending BEGIN as a transaction', () => {
  const { name } = openLocked();
  const [builtIn, libsql] = [new DatabaseSync(name, options), new Libsql(name, { database: name, SqliteError })];
  for (const db of [builtIn, libsql]) {
    db.exec('BEGIN DEFERRED');
    assert.throws(() => db.prepare('INSERT INTO t VALUES (1)').run(), /database is locked/);
  }
  assert.deepEqual([builtIn.isTransaction, libsql.inTransaction], [true, true]);
});

test('a postponed transaction has the functions, temporary tables and deferred foreign keys of its connection', () => {
  const { db, holder } = openLocked(`CREATE TABLE parent (id INTEGER PRIMARY KEY);
    CREATE TABLE child (parent REFERENCES parent);
    CREATE TEMP TABLE source (v);
    INSERT INTO source VALUES (21)`);
  db.function('twice', (value: number) => 2 * value).exec('PRAGMA defer_foreign_keys = ON; BEGIN');
  const copy = db.prepare('INSERT INTO t SELECT twice(v) FROM source');
  assert.throws(() => copy.run(), BUSY);
  assert.throws(() => db.lock('name', () => {}), /inside a transaction/);
  holder.exec('COMMIT');
  copy.run();
  db.exec('INSERT INTO child VALUES (1); INSERT INTO parent VALUES (1); COMMIT');
  assert.deepEqual(valuesOf(holder), [42]);
});

const CONTROL = ['BEGIN', 'COMMIT', 'ROLLBACK'];
const SAVEPOINTS = ['a', 'B'].flatMap(name => ['SAVEPOINT', 'RELEASE', 'ROLLBACK TO'].map(verb => `${verb} ${name}`));

test('transactions behave as in SQLite, apart from the statements that fail with SQLITE_BUSY', async () => {
  const { db, holder } = openLocked();
  const outcomeOf = (on: Connection, sql: string): string => {
    try {
      on.exec(sql);
      return 'ok';
    } catch (error) {
      return (error as SqliteError).code === BUSY.code ? BUSY.code : (error as SqliteError).message;
    }
  };
  const step = fc.constantFrom(...CONTROL, ...SAVEPOINTS, 'INSERT INTO t SELECT count(*) FROM t');
  const steps = fc.array(step, { maxLength: 8 });
  const property = fc.property(steps, steps, (whileLocked, afterwards) => {
    const reference = new Database(':memory:').exec(SCHEMA);
    const compare = (sql: string): void => {
      const outcome = outcomeOf(db, sql);
      // An outermost SAVEPOINT and a write need the lock. So does the report of SQLite's error.
      const mayBeBusy = sql.startsWith('INSERT') || (sql.startsWith('SAVEPOINT') && !db.inTransaction);
      if (outcome !== BUSY.code) assert.equal(outcome, outcomeOf(reference, sql), sql);
      else if (!mayBeBusy) assert.notEqual(outcomeOf(reference, sql), 'ok', sql);
      assert.equal(db.inTransaction, reference.inTransaction, sql);
    };
    try {
      ['BEGIN', ...whileLocked].forEach(compare);
      holder.exec('COMMIT');
      [...afterwards, 'COMMIT'].forEach(compare);
      assert.deepEqual(valuesOf(holder), valuesOf(reference));
    } finally {
      for (const connection of [db, holder]) if (connection.inTransaction) connection.exec('ROLLBACK');
      holder.exec('DELETE FROM t; BEGIN');
      reference.close();
    }
  });
  await fc.assert(property, { numRuns: 200 });
});
