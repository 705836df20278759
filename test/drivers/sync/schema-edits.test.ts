/** `PRAGMA writable_schema` (design rules, "Schema edits"), and VACUUM INTO. */

import assert from 'node:assert/strict';
import { lstatSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { connect } from '../../../src/client/index.ts';
import { Node } from '../../../src/node/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import sqlite3 from '../../../src/drivers/sync/sqlite3/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const root = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(root, 'node'), timeout: 60_000 };

const SCHEMA = `CREATE TABLE t (kind CHECK (kind IN ('a', 'b')), name UNIQUE); INSERT INTO t VALUES ('a', NULL)`;
const edit = (from: string, to: string): string =>
  `UPDATE sqlite_master SET sql = replace(sql, '${from}', '${to}') WHERE name = 't'`;
const WIDEN = edit("''b''", "''b'', ''c''");
/** The index does not exist, so the integrity check itself fails. */
const ADD_UNIQUE = edit('name UNIQUE', 'name UNIQUE, other UNIQUE');
const INSERT = `INSERT INTO t (kind) VALUES ('c')`;
const REJECTED: readonly (readonly [string, RegExp])[] = [
  [edit('CHECK (', 'CHECK '), /was undone.*malformed database schema/],
  [edit('name UNIQUE', 'name UNIQUE NOT NULL'), /was undone.*NULL value in t\.name/],
  [edit(' UNIQUE', ''), /was undone.*orphan index/],
  [edit('TABLE t', 'TABLE other'), /was undone/],
  [edit("''a'', ", ''), /was undone.*CHECK constraint failed/],
  ['UPDATE sqlite_master SET rootpage = 1', /not authorized/],
  ['DELETE FROM sqlite_schema', /not authorized/],
  ['INSERT INTO sqlite_master SELECT * FROM sqlite_master', /not authorized/],
];

for (const [where, maxFastWriteMs] of [
  ['the main thread', 60_000],
  ['a runner', 0],
] as const) {
  test(`the leader validates direct edits of the schema table on ${where}`, async t => {
    const address = `127.0.0.1:${await freePort()}`;
    await using _node = await Node.start({ address, directory: temporaryDirectory(t), engine: { maxFastWriteMs } });
    for (const inTransaction of [false, true]) {
      await using client = await connect({ servers: [address], database: `db-${inTransaction}` });
      await using db = await client.reserve();
      await client.exec(SCHEMA);
      await assert.rejects(client.exec(INSERT), /CHECK/);
      await db.exec('PRAGMA writable_schema = ON');
      await assert.rejects(db.exec(WIDEN), /may not be modified/);
      await using editor = await client.reserve();
      await editor.exec('PRAGMA dqlite_writable_schema = ON');
      await assert.rejects(editor.exec(ADD_UNIQUE), /was undone/);
      await client.exec('UPDATE t SET name = NULL');
      if (inTransaction) await editor.exec('BEGIN');
      for (const [sql, message] of REJECTED) await assert.rejects(editor.exec(sql), message, sql);
      await assert.rejects(editor.exec(INSERT), /CHECK/);
      await editor.exec(WIDEN);
      await editor.exec(INSERT);
      if (inTransaction) await editor.exec('COMMIT');
      await editor.exec('PRAGMA dqlite_writable_schema = OFF');
      await assert.rejects(editor.exec(WIDEN), /may not be modified/);
      await client.exec(INSERT);
    }
  });
}

test('the synchronous driver allows validated edits of the schema table only with DQLITE_WRITABLE_SCHEMA', () => {
  for (const inTransaction of [false, true]) {
    const open = (): Database => new Database(`edits-${inTransaction}.db`, options);
    const [db, other] = [open().exec(SCHEMA), open()];
    delete process.env['DQLITE_WRITABLE_SCHEMA'];
    assert.throws(() => db.exec(`PRAGMA writable_schema = ON; ${WIDEN}`), /may not be modified/);
    process.env['DQLITE_WRITABLE_SCHEMA'] = '1';
    assert.throws(() => other.transaction(() => other.exec(INSERT))(), /CHECK/);
    if (inTransaction) {
      assert.throws(() => db.exec(`BEGIN; PRAGMA writable_schema = 1; ${ADD_UNIQUE}`), /was undone/);
      db.exec('ROLLBACK; BEGIN');
    }
    db.pragma('writable_schema = 1');
    for (const [sql, message] of REJECTED) assert.throws(() => db.exec(sql), message, sql);
    db.exec(`${WIDEN}; ${edit('name UNIQUE', 'title UNIQUE')}`);
    assert.equal(db.prepare('SELECT title FROM t').pluck().get(), null);
    if (inTransaction) {
      db.exec('ROLLBACK');
      assert.throws(() => db.transaction(() => db.exec(INSERT))(), /CHECK/);
      db.exec(`BEGIN; ${WIDEN}`);
    }
    db.exec(`PRAGMA writable_schema = RESET; ${INSERT}`);
    assert.throws(() => db.exec(WIDEN), /may not be modified/);
    if (inTransaction) db.exec('COMMIT');
    other.transaction(() => other.exec(INSERT))();
    other.exec(INSERT);
  }
});

test('VACUUM INTO writes a compact copy on the machine of the application', t => {
  const directory = temporaryDirectory(t);
  const file = path.join(directory, 'copy.db');
  const db = new Database('vacuum.db', options).exec(
    `${SCHEMA}; CREATE TABLE big AS SELECT zeroblob(1e6); DROP TABLE big`,
  );
  db.prepare('VACUUM main INTO ?').run(file);
  assert.equal(readFileSync(file).length, 3 * 4096);
  assert.equal(new Database(readFileSync(file)).prepare('SELECT kind FROM t').pluck().get(), 'a');
  assert.throws(() => db.exec(`DELETE FROM t; vacuum into '${file}'`), /output file already exists/);
  assert.throws(() => db.exec(`VACUUM INTO '${directory}' || '/missing/copy.db'`), { code: 'SQLITE_CANTOPEN' });
  assert.throws(() => db.exec('VACUUM INTO NULL'), /non-text filename/);
  assert.throws(() => db.exec(`BEGIN; VACUUM INTO '${file}2'`), /within a transaction/);
  db.exec('ROLLBACK');
  assert.deepEqual(readdirSync(directory), ['copy.db']);
});

test("a copy goes to the target of a symbolic link, but not beside another database's journal", async t => {
  const db = new Database('linked.db', options).exec(SCHEMA);
  const source = new sqlite3.Database(':memory:').exec(SCHEMA);
  const copiers: ((file: string) => Promise<unknown>)[] = [
    async file => db.prepare('VACUUM INTO ?').run(file),
    file => db.backup(file),
    file => {
      const backup = source.backup(file);
      return promisify(backup.step.bind(backup))(-1);
    },
  ];
  for (const copyTo of copiers) {
    const directory = temporaryDirectory(t);
    const [link, target] = [path.join(directory, 'link.db'), path.join(directory, 'target.db')];
    symlinkSync('target.db', link);
    for (const journal of [`${target}-wal`, `${target}-journal`]) {
      writeFileSync(journal, Buffer.from('d9d505f920a163d7', 'hex'));
      await assert.rejects(copyTo(link), { code: 'SQLITE_CANTOPEN', message: /would apply .*target\.db-/ });
      rmSync(journal);
    }
    assert.deepEqual(readdirSync(directory), ['link.db']);
    await copyTo(link);
    assert.ok(lstatSync(link).isSymbolicLink());
    assert.equal(new Database(readFileSync(target)).prepare('SELECT kind FROM t').pluck().get(), 'a');
  }
});
