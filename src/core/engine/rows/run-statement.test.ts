import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SQLITE_DONE, SQLITE_IOERR } from '../../../base/lib/sqlite-codes.ts';
import { prepare, run, value, World } from '../../sqlite/sqlite.test.helpers.ts';
import { countersOf, runStatement } from './run-statement.ts';

test('reports the disk error of a temporary file that ends the transaction during RELEASE', async () => {
  const world = await World.create();
  const connection = world.connect();
  // As on a runner, the journals are temporary files.
  connection.execute('PRAGMA journal_mode=TRUNCATE');
  run(connection, "CREATE VIRTUAL TABLE t USING fts5(v); INSERT INTO t VALUES ('old'); BEGIN");
  // A full-text table writes its pending terms during RELEASE.
  const statement = prepare(connection, "UPDATE t SET v = 'new'");
  const step = (): void => {
    assert.equal(statement.step(), SQLITE_DONE);
    world.sqlite.vfs.faultHook = (callback, _argument, isMain) =>
      !isMain && callback === 'write' ? SQLITE_IOERR : undefined;
  };
  const { error } = runStatement(statement, countersOf(connection), { maxStepMs: 0 }, () => {}, step, true);
  world.sqlite.vfs.faultHook = undefined;
  assert.deepEqual([error?.code, connection.autocommit], [SQLITE_IOERR, true], error?.message);
  assert.equal(value(connection, 'SELECT v FROM t'), 'old');
  world.closeAndCheck();
});
