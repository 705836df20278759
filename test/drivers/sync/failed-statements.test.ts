/** A statement that fails leaves the connection as SQLite would: no open transaction, no lock, no stale state. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import Database from '../../../src/drivers/sync/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };

const SCHEMA = `
  CREATE TABLE parent (id INTEGER PRIMARY KEY);
  CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
  CREATE TABLE note (id INTEGER PRIMARY KEY);
  INSERT INTO parent VALUES (1);
  INSERT INTO child VALUES (1)`;

/** A user function or DROP makes each of these run in the application's thread. The last value: the notes it leaves. */
const FAILURES: readonly (readonly [sql: string, error: RegExp, notes: readonly number[]])[] = [
  ['INSERT INTO child VALUES (same(7))', /FOREIGN KEY/, []],
  ['INSERT INTO child VALUES (same(7)) RETURNING parent', /FOREIGN KEY/, []],
  ['DROP TABLE parent', /FOREIGN KEY/, []],
  ['INSERT INTO note VALUES (same(1)), (1)', /UNIQUE/, []],
  ['INSERT OR ROLLBACK INTO note VALUES (same(1)), (1)', /UNIQUE/, []],
  ['INSERT OR FAIL INTO note VALUES (same(1)), (1)', /UNIQUE/, [1]],
  ['INSERT INTO note VALUES (1), (broken())', /broken/, []],
];

for (const [i, [sql, error, notes]] of FAILURES.entries()) {
  test(`later writes are committed after a failed ${sql}`, () => {
    const db = new Database(`failed-${i}.db`, options).exec(SCHEMA);
    db.function('same', (value: number) => value).function('broken', () => assert.fail('broken'));
    const statement = db.prepare(sql);
    assert.throws(() => (statement.reader ? statement.get() : statement.run()), error);
    assert.equal(db.inTransaction, false);
    db.exec('INSERT INTO note VALUES (2)');
    const other = new Database(`failed-${i}.db`, { ...options, reads: 'leader', timeout: 0 });
    other.exec('INSERT INTO note VALUES (3)');
    assert.deepEqual(other.prepare('SELECT id FROM note').pluck().all(), [...notes, 2, 3]);
    assert.deepEqual(other.prepare('SELECT parent FROM child').pluck().all(), [1]);
  });
}
