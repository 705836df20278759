/** The drop-in drivers bind `$2 … $1` as their originals do, on every route, although their internal client could reorder arrays. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Node } from '../../../src/node/index.ts';
import { run } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const PROGRAM = `
import assert from 'node:assert/strict';
import { promisify } from 'node:util';
import Database, { DatabaseSync } from 'dqlite-node/sync';
import sqlite3 from 'dqlite-node/sqlite3';

const VALUES = { $1: 'one', $2: 'two' };
const EXPECTED = [{ a: 'two', b: 'one' }];
const copies = rows => [...rows].map(row => ({ ...row }));
// A temporary table keeps a statement on the leader connection, and a user function keeps it in this thread.
const PLACES = [['main.t', '$2'], ['temp.u', '$2'], ['main.t', 'same($2)']];
const SCHEMA = 'CREATE TABLE IF NOT EXISTS t (a, b); CREATE TEMP TABLE u (a, b)';

for (const reads of [undefined, 'local', 'leader']) {
  for (const Driver of [Database, DatabaseSync]) {
    const values = Driver === Database ? { 1: 'one', 2: 'two' } : VALUES;
    for (const [table, second] of PLACES) {
      for (const begin of ['', 'BEGIN', 'BEGIN IMMEDIATE']) {
        const db = new Driver('app.db', reads && { reads });
        const where = [reads, Driver.name, table, second, begin].join();
        db.function('same', value => value);
        db.exec(table === 'main.t' ? SCHEMA.split(';')[0] : SCHEMA);
        if (begin) db.exec(begin);
        const insert = 'INSERT INTO ' + table + ' VALUES (' + second + ', $1)';
        db.prepare(insert).run(values);
        const select = db.prepare('SELECT * FROM ' + table + ' WHERE a = ' + second + ' AND b = $1');
        assert.deepEqual(copies(select.all(values)), EXPECTED, where);
        assert.deepEqual(copies(select.iterate(values)), EXPECTED, where);
        assert.deepEqual(copies([select.get(values)]), EXPECTED, where);
        assert.deepEqual(copies(db.prepare(insert + ' RETURNING *').all(values)), EXPECTED, where);
        assert.deepEqual(copies(db.prepare('DELETE FROM ' + table + ' RETURNING *').all()), [...EXPECTED, ...EXPECTED], where);
        if (begin) db.exec('COMMIT');
        db.close();
      }
    }
  }
}

const db = new sqlite3.Database('app.db');
const [exec, write, all] = ['exec', 'run', 'all'].map(name => promisify(db[name].bind(db)));
// In this API, an array follows the order of appearance.
for (const values of [VALUES, ['two', 'one']]) {
  for (const begin of ['', 'BEGIN']) {
    if (begin) await exec(begin);
    assert.deepEqual(await all('SELECT $2 AS a, $1 AS b', values), EXPECTED);
    await write('INSERT INTO t VALUES ($2, $1)', values);
    assert.deepEqual(await all('DELETE FROM t RETURNING *'), EXPECTED);
    if (begin) await exec('COMMIT');
  }
}
process.exit();
`;

for (const isSecondary of [false, true]) {
  test(`$2 and $1 get their own values in a ${isSecondary ? 'secondary process' : 'process with the node'}`, async t => {
    const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
    if (isSecondary) {
      const node = await Node.start(options);
      t.after(() => node.close());
    }
    const env = { ...process.env, DQLITE_ADDRESS: options.address, DQLITE_DIRECTORY: options.directory };
    const { code, stderr } = await run(t, process.execPath, ['--input-type=module', '-e', PROGRAM], { cwd: ROOT, env });
    assert.equal(code, 0, stderr);
  });
}
