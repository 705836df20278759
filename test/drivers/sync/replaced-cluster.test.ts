/** A secondary process can outlive its cluster. It may hold ids from the lost history, so it must not use the next cluster. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import Database, { DatabaseSync } from '../../../src/drivers/sync/index.ts';
import sqlite3 from '../../../src/drivers/sync/sqlite3/index.ts';
import { Node } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const CREATE = 'CREATE TABLE t (a)';
const INSERT = 'INSERT INTO t VALUES (1)';

test('no call of the drop-in drivers accepts a replaced cluster', async t => {
  const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
  Object.assign(process.env, { DQLITE_ADDRESS: options.address, DQLITE_DIRECTORY: options.directory });
  const first = await Node.start(options);
  const db = new Database('app.db');
  db.exec(CREATE);
  const builtIn = new DatabaseSync('app.db');
  const withCallbacks = new sqlite3.Database('app.db');
  const exec = promisify(withCallbacks.exec.bind(withCallbacks));
  await exec(INSERT);
  await first.close();
  rmSync(options.directory, { recursive: true });
  const second = await Node.start(options);
  await (await second.connect('app.db')).exec(CREATE);

  let timeoutMs = 100;
  const calls: Record<string, () => unknown> = {
    'node:sqlite': () => builtIn.exec(INSERT),
    sqlite3: () => exec(INSERT),
    read: () => db.prepare('SELECT * FROM t').all(),
    backup: () => db.backup(path.join(temporaryDirectory(t), 'copy.db')),
    'new connection': () => new Database('app.db').exec(INSERT),
    'new lock timeout': () => db.exec(`PRAGMA busy_timeout = ${++timeoutMs}; ${INSERT}`),
  };
  const checkCalls = async (when: string) => {
    for (const [name, call] of Object.entries(calls))
      await t.test(`${name}, ${when}`, () => assert.rejects(async () => call(), { clusterChanged: true }));
  };
  await checkCalls('in a secondary process');
  await second.close();
  await checkCalls('after a takeover');
});
