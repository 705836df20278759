/** SQLite's internal tables in the dumps and schemas that sqlite3 writes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EngineWorld } from '../../support/engine/engine-world.ts';

const DUMP = `BEGIN TRANSACTION;
  CREATE TABLE task (id INTEGER PRIMARY KEY AUTOINCREMENT, title TEXT);
  INSERT INTO task VALUES (7, 'seven');
  PRAGMA writable_schema=ON;
  CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);
  DELETE FROM sqlite_sequence;
  INSERT INTO sqlite_sequence VALUES ('task', 12);
  PRAGMA writable_schema=OFF;
  COMMIT;
  INSERT INTO task VALUES (NULL, 'next');`;

test('a client may create the sqlite_sequence table', async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  assert.equal(world.exec(client, DUMP).kind, 'result');
  assert.deepEqual(world.query(client, 'SELECT max(id) FROM task'), [[13]]);
  // A schema creates it without IF NOT EXISTS, followed by another statement.
  const schema = 'create table "a" (x); CREATE TABLE sqlite_sequence(name,seq); CREATE TABLE b (x)';
  assert.equal(world.exec(client, schema).kind, 'result');
  assert.deepEqual(world.query(client, "SELECT count(*) FROM sqlite_schema WHERE name IN ('a', 'b')"), [[2]]);
  world.close();
});

test('SQLite uses a client-created sqlite_sequence table for later AUTOINCREMENT tables', async () => {
  const world = await EngineWorld.create();
  const [client, other] = [world.connect('x'), world.connect('x')];
  for (const sql of [
    'CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq)',
    'CREATE TABLE sqlite_stat1(tbl,idx,stat);',
    'CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE INDEX i ON t (id); INSERT INTO t VALUES (4)',
    'ANALYZE',
  ]) {
    assert.equal(world.exec(client, sql).kind, 'result', sql);
  }
  assert.deepEqual(world.query(other, 'SELECT * FROM sqlite_sequence'), [['t', 4]]);
  assert.deepEqual(world.query(other, 'SELECT * FROM sqlite_stat1'), [['t', 'i', '1 1']]);
  assert.deepEqual(world.query(other, 'PRAGMA integrity_check'), [['ok']]);
  world.close();
});

test("changes to SQLite's internal tables are rejected, except for creating sqlite_sequence", async () => {
  const world = await EngineWorld.create();
  const client = world.connect('x');
  world.exec(client, 'PRAGMA writable_schema=ON; CREATE VIRTUAL TABLE f USING fts5(a)');
  for (const sql of [
    'CREATE TABLE sqlite_sequence(name,seq,more)',
    'CREATE TABLE sqlite_other(name,seq)',
    'CREATE TABLE sqlite_sequence(name,seq) STRICT',
    'CREATE TEMP TABLE sqlite_sequence(name,seq)',
    'CREATE VIEW sqlite_sequence AS SELECT 1',
    'CREATE TABLE sqlite_sequence(name,seq); DELETE FROM sqlite_schema',
    'CREATE TABLE sqlite_sequence(name,seq); DELETE FROM f_data',
  ]) {
    const answer = world.exec(client, sql);
    assert.ok(answer.kind === 'failure', sql);
  }
  world.close();
});
