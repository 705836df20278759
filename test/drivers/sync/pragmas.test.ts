/** The PRAGMAs that applications run at startup work or do nothing, and none falsely reports an effect. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import Database from '../../../src/drivers/sync/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };

const valueOf = (db: Database, pragma: string): unknown => db.pragma(pragma, { simple: true });

/** The name, the value that is set, and the value that is read back. */
const STARTUP: readonly (readonly [string, string, unknown])[] = [
  ['journal_mode', "'WAL'", 'wal'],
  ['main.synchronous', 'NORMAL', 1],
  ['"cache_size"', '- 64000', -64_000],
  ['temp.cache_size', '1000000', 1_000_000],
  ['/* ms */ busy_timeout', '7000', 7000],
  ['temp_store', 'MEMORY', 2],
  ['foreign_keys', 'OFF', 0],
  ['trusted_schema', 'OFF', 0],
  ['analysis_limit', '400', 400],
  ['secure_delete', 'ON', 0],
  ['locking_mode', 'EXCLUSIVE', 'normal'],
  ['read_uncommitted', '1', 0],
  ['page_size', '8192', 4096],
  ['encoding', "'UTF-16'", 'UTF-8'],
  ['soft_heap_limit', '1000', 0],
  ['hard_heap_limit', '1000', 0],
  ['temp_store_directory', "'/tmp'", undefined],
];

test('startup PRAGMAs are accepted, even on a read-only database, and read back their effective values', () => {
  const dbs = [false, true].map(readonly => new Database('startup.db', { ...options, readonly }));
  for (const db of dbs) {
    db.exec(`${STARTUP.map(([name, value]) => `PRAGMA ${name} = ${value};`).join(' -- set\n')} PRAGMA optimize`);
    for (const [name, , expected] of STARTUP) assert.equal(valueOf(db, name), expected, name);
    assert.equal(valueOf(db, 'secure_delete = ON'), 0);
  }
  assert.equal(new Database(':memory:').prepare('SELECT length(randomblob(100000))').pluck().get(), 100_000);
});

test('a read-only database accepts no-op DDL but no other write', () => {
  const writer = new Database('readonly.db', options).exec('CREATE TABLE a (b)');
  const db = new Database('readonly.db', { ...options, readonly: true });
  db.exec('CREATE TABLE IF NOT EXISTS a (b); DROP TABLE IF EXISTS later');
  const drop = db.prepare('DROP TABLE IF EXISTS later');
  writer.exec('CREATE TABLE later (b)');
  assert.throws(() => drop.run(), { code: 'SQLITE_READONLY' });
  for (const sql of ['PRAGMA user_version = 1', 'PRAGMA delete_database', 'VACUUM', 'CREATE TABLE c (d)']) {
    assert.throws(() => db.exec(sql), { code: 'SQLITE_READONLY' }, sql);
  }
});

test('a new database reports itself as empty and accepts auto_vacuum', () => {
  const db = new Database('new.db', options);
  assert.deepEqual([valueOf(db, 'schema_version'), valueOf(db, 'page_count')], [0, 0]);
  db.exec(
    'PRAGMA auto_vacuum = INCREMENTAL; CREATE TABLE a (b); INSERT INTO a VALUES (zeroblob(100000)); DELETE FROM a',
  );
  const other = new Database('new.db', options);
  assert.deepEqual([valueOf(other, 'auto_vacuum'), valueOf(other, 'journal_mode')], [2, 'wal']);
  db.pragma('incremental_vacuum');
  assert.equal(valueOf(other, 'page_count'), 3);
});

test('max_page_count limits writes inside and outside of transactions', () => {
  const db = new Database('limited.db', options).exec('CREATE TABLE a (b); PRAGMA max_page_count = 10');
  const fill = (): unknown => db.exec('INSERT INTO a VALUES (zeroblob(100000))');
  assert.throws(fill, { code: 'SQLITE_FULL' });
  assert.throws(db.transaction(fill), { code: 'SQLITE_FULL' });
});
