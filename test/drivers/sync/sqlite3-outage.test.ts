/** The `sqlite3` API without a leader: the calls that need no lock in SQLite succeed, and take effect after the outage. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { Database, OPEN_READWRITE } from '../../../src/drivers/sync/sqlite3/index.ts';
import { ServedCluster } from '../../support/cluster/cluster.ts';

const BUSY = { code: 'SQLITE_BUSY' };

const call = (db: Database, method: 'run' | 'get' | 'all' | 'exec', sql: string): Promise<unknown> =>
  promisify(db[method]).call(db, sql as never);

test('connections and transactions that begin during an outage work after it', async t => {
  const cluster = await ServedCluster.start(t, 3);
  const { address, directory } = cluster.members[0]!;
  const others = cluster.members.slice(1);
  const open = async (name: string, mode?: number): Promise<Database> => {
    const db = new Database(name, { address, directory, ...(mode !== undefined && { mode }) });
    await once(db, 'open');
    return db;
  };
  const openApp = (): Promise<Database> => open('app.db');
  const [postponed, empty, script, traced, configured] = await Promise.all([
    openApp(),
    openApp(),
    openApp(),
    openApp(),
    openApp(),
  ]);
  const [queried, mistyped, malformed] = await Promise.all([openApp(), openApp(), openApp()]);
  await call(postponed, 'exec', 'CREATE TABLE t (v)');
  for (const { server } of others) await server.kill();

  // The first open of a file blocks this thread, so it cannot overlap with the other calls.
  const [created, missing] = [await open('new.db'), await open('missing.db', OPEN_READWRITE)];
  await call(created, 'run', 'PRAGMA foreign_keys = ON');
  await assert.rejects(call(created, 'run', 'PRAGMA nosuch.foreign_keys = OFF'), /unknown database nosuch/);
  const reopen = async (): Promise<Database> => {
    const db = await openApp();
    await call(db, 'run', 'BEGIN');
    return db;
  };
  const postpone = async (): Promise<void> => {
    for (const sql of ['BEGIN', 'SAVEPOINT s']) await call(postponed, 'run', sql);
    await assert.rejects(call(postponed, 'run', "INSERT INTO t VALUES ('busy')"), BUSY);
  };
  const endEmpty = async (): Promise<void> => {
    for (const sql of ['BEGIN', 'COMMIT', 'BEGIN', 'ROLLBACK']) await call(empty, 'exec', sql);
  };
  const failScript = (db: Database): Promise<void> =>
    assert.rejects(call(db, 'exec', "BEGIN; INSERT INTO t VALUES ('busy'); COMMIT"), BUSY);
  const [reopened] = await Promise.all([
    reopen(),
    postpone(),
    endEmpty(),
    failScript(script),
    failScript(traced.on('trace', () => {})),
    call(configured, 'run', 'PRAGMA foreign_keys = ON'),
    call(queried, 'all', 'PRAGMA foreign_keys = ON').then(rows => assert.deepEqual(rows, [])),
    assert.rejects(call(mistyped, 'run', 'PRAGMA nosuch.foreign_keys = ON'), /unknown database nosuch/),
    assert.rejects(call(malformed, 'run', 'BEGIN DEFERRED WORK'), /syntax error/),
  ]);

  for (const member of others) await cluster.restart(member);
  const observer = await cluster.client('app.db');
  const committed = async (): Promise<unknown[]> => (await observer.query('SELECT v FROM t')).map(({ v }) => v);
  assert.deepEqual(await committed(), []);

  await t.test('a postponed transaction keeps its savepoints, and commits only at COMMIT', async () => {
    await call(postponed, 'exec', "INSERT INTO t VALUES ('undone'); INSERT INTO t VALUES ('undone')");
    await call(postponed, 'exec', "ROLLBACK TO s; INSERT INTO t VALUES ('kept')");
    assert.deepEqual(await committed(), []);
    await call(postponed, 'run', 'COMMIT');
    assert.deepEqual(await committed(), ['kept']);
  });
  await t.test('a query begins the postponed transaction of a connection that has not opened yet', async () => {
    const before = await call(reopened, 'get', 'SELECT count(*) FROM t');
    await observer.exec("INSERT INTO t VALUES ('later')");
    assert.deepEqual(await call(reopened, 'all', 'SELECT count(*) FROM t'), [before]);
    await call(reopened, 'run', 'ROLLBACK');
  });
  await t.test('an ended transaction or a failed script leaves no transaction open', async () => {
    for (const db of [empty, script, traced, mistyped, malformed])
      await assert.rejects(call(db, 'run', 'COMMIT'), /no transaction is active/);
  });
  await t.test('PRAGMA foreign_keys takes effect', async () => {
    for (const db of [created, configured, queried])
      assert.deepEqual(await call(db, 'get', 'PRAGMA foreign_keys'), { foreign_keys: 1 });
    assert.deepEqual(await call(reopened, 'get', 'PRAGMA foreign_keys'), { foreign_keys: 0 });
  });
  await t.test('each statement reports that its database cannot be opened', async () => {
    for (const sql of ['BEGIN', 'CREATE TABLE t (v)'])
      await assert.rejects(call(missing, 'run', sql), { code: 'SQLITE_CANTOPEN' });
    await promisify(missing.close).call(missing);
  });
});
