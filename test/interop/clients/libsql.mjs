/** The package `libsql`, which keeps its stream: rows that are read in part, and transactions. Usage: node libsql.mjs <url of a database> */

import assert from 'node:assert/strict';
import Database from 'libsql';
import { pause } from './pause.mjs';

const db = new Database(process.argv[2]);
db.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, cover BLOB)');
const insert = db.prepare('INSERT INTO item (cover) VALUES (?)');
for (const length of [1, 2, 3]) insert.run([Buffer.alloc(length, 7)]);
const many = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 20000) SELECT n, 9e999 FROM s';
const count = db.prepare('SELECT count(*) AS count FROM item');
assert.equal(db.prepare(many).get()['9e999'], null);
assert.equal(count.get().count, 3);
assert.deepEqual(
  db
    .prepare('SELECT cover FROM item')
    .all()
    .map(({ cover }) => cover.byteLength),
  [1, 2, 3],
);
db.prepare('BEGIN').run();
assert.throws(() => insert.run([null]), /prepare statements after BEGIN/);
db.prepare('BEGIN').run();
db.prepare('INSERT INTO item (cover) VALUES (?)').run([null]);
assert.equal(db.prepare(many).get().n, 1);
db.prepare('ROLLBACK').run();
assert.equal(count.get().count, 3);
// The error is that of the COMMIT, because the ROLLBACK after it succeeds.
db.exec('CREATE TABLE part (item REFERENCES item DEFERRABLE INITIALLY DEFERRED)');
assert.throws(
  db.transaction(() => db.prepare('INSERT INTO part VALUES (99)').run()),
  /FOREIGN KEY constraint failed/,
);
// The failed COMMIT has closed the stream, so the missing parent must not commit without its child.
// `prepare` gets a new baton, which `libsql` sends again after the request for `run` has failed.
for (const [run, commitError] of [
  [sql => db.exec(sql), /rolled back/],
  [sql => db.prepare(sql).run(), /BATON_REUSED/],
]) {
  db.exec('BEGIN');
  db.exec('INSERT INTO part VALUES (99)');
  assert.throws(() => db.exec('COMMIT'), /FOREIGN KEY constraint failed/);
  assert.throws(() => run('INSERT INTO item (id) VALUES (99)'), /closed after a failed COMMIT/);
  assert.throws(() => db.exec('COMMIT'), commitError);
  db.exec('ROLLBACK');
}

await pause();
assert.equal(count.get().count, 3);
db.transaction(() => db.prepare('INSERT INTO item DEFAULT VALUES').run())();
assert.equal(count.get().count, 4);
db.close();
