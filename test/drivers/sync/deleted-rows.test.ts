/** The copies that the drop-in drivers make hold no deleted rows. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import Database, { backup, DatabaseSync } from '../../../src/drivers/sync/index.ts';
import sqlite3 from '../../../src/drivers/sync/sqlite3/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const options = {
  address: `127.0.0.1:${await freePort()}`,
  directory: temporaryDirectory({ after: work => process.once('exit', () => void work()) }),
};
const DELETED = 'deleted card';
const FILL = `CREATE TABLE card (number); INSERT INTO card VALUES ('${DELETED}'), ('kept'), (printf('%.9000c', 'x') || '${DELETED}');
  DELETE FROM card WHERE number <> 'kept'`;

function assertScrubbed(content: Buffer, name: string): void {
  assert.ok(!content.includes(DELETED), name);
  const copy = new Database(content);
  assert.deepEqual(copy.prepare('SELECT number FROM card').pluck().all(), ['kept'], name);
  assert.equal(copy.pragma('integrity_check', { simple: true }), 'ok', name);
}

test('serialize and backup hold no deleted row', async t => {
  const file = path.join(temporaryDirectory(t), 'copy.db');
  const db = new Database('cards.db', options).exec(`PRAGMA secure_delete = ON; ${FILL}`);
  assertScrubbed(db.serialize(), 'serialize');
  await db.backup(file);
  assertScrubbed(readFileSync(file), 'better-sqlite3');
  await backup(new DatabaseSync('cards.db', options), file);
  assertScrubbed(readFileSync(file), 'node:sqlite');
  const other = new sqlite3.Database('cards.db', options);
  await new Promise(resolve => other.backup(file).step(-1, resolve));
  assertScrubbed(readFileSync(file), 'sqlite3');
  await new Promise(resolve => other.close(resolve));
});

test('VACUUM INTO holds no deleted row, even if the copy cannot be compacted', t => {
  const file = path.join(temporaryDirectory(t), 'copy.db');
  const db = new Database('large.db', options);
  db.exec(
    'CREATE TABLE filler (x); INSERT INTO filler VALUES (zeroblob(34e6)); INSERT INTO filler VALUES (zeroblob(34e6))',
  );
  db.exec(FILL).prepare('VACUUM INTO ?').run(file);
  assertScrubbed(readFileSync(file), 'VACUUM INTO');
});
