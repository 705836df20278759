/** SQLite's limits, as the synchronous driver, the client and HTTP report them. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { SqlError } from '../../../src/core/sqlite/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { failureOf } from '../../../src/node/http/failure.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = {
  address: `127.0.0.1:${await freePort()}`,
  directory: path.join(directory, 'node'),
  engine: { sqlite: { maxTriggers: 5000 } },
};

test('a transaction honors a raised maxTriggers', () => {
  const db = new Database('triggers.db', options).exec(`CREATE TABLE t (a); CREATE TABLE log (a);
    CREATE TRIGGER g AFTER INSERT ON t BEGIN ${'INSERT INTO log VALUES (1);'.repeat(1200)} END`);
  const insert = db.prepare('INSERT INTO t VALUES (1)');
  insert.run();
  db.transaction(() => insert.run())();
  assert.equal(db.prepare('SELECT count(*) FROM log').pluck().get(), 2400);
});

test('the error for a long LIKE pattern states the limit and an alternative', async () => {
  const hint = /limited to 1,000 bytes.*instr\(\)/;
  const db = new Database('patterns.db', options);
  const like = db.prepare("SELECT 'a' LIKE ?").pluck();
  assert.equal(like.get('x'.repeat(1000)), 0);
  const pattern = 'x'.repeat(1001);
  assert.throws(() => like.get(pattern), { code: 'SQLITE_ERROR', message: hint });
  assert.throws(
    db.transaction(() => like.get(pattern)),
    { code: 'SQLITE_ERROR', message: hint },
  );
  await using client = await connect({ servers: [options.address], database: 'patterns.db' });
  const message = 'LIKE or GLOB pattern too complex';
  await assert.rejects(client.query("SELECT 'a' GLOB ?", [pattern]).result(), { message, hint });
  assert.match(failureOf(new SqlError(1, message)).message, hint);
});

test('the error for an oversized value names the limit', async () => {
  const hint = /limited to 128 MiB by default \(sqlite.maxValueBytes\)/;
  const db = new Database('values.db', options);
  db.exec('CREATE TABLE t (x)');
  const sql = 'INSERT INTO t VALUES (zeroblob(200000000))';
  assert.throws(() => db.exec(sql), { code: 'SQLITE_TOOBIG', message: hint });
  assert.throws(
    db.transaction(() => db.exec(sql)),
    { code: 'SQLITE_TOOBIG', message: hint },
  );
  await using client = await connect({ servers: [options.address], database: 'values.db' });
  const message = 'string or blob too big';
  await assert.rejects(client.exec(sql), { message, hint });
  assert.match(failureOf(new SqlError(18, message)).message, hint);
});
