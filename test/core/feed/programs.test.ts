/** The change feed of the synchronous driver and of `dqlite-node watch`. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import Database from '../../../src/drivers/sync/index.ts';
import { Child } from '../../support/child.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

test('the synchronous driver emits every change made after changes() returns, and the process exits once the feed is closed', async t => {
  const options = JSON.stringify({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
  const source = `import Database, { DatabaseSync } from '${pathToFileURL(path.join(ROOT, 'dist/lib/drivers/sync/index.js')).href}';
    const [db, other] = [new Database('app.db', ${options}), new DatabaseSync('app.db')];
    db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, yes BOOLEAN, body)');
    let count = 0;
    db.changes({ tables: ['t'] }).on('change', ({ changes }) => {
      if (count === 0 && changes.length > 0) console.log(changes[0].key, changes[0].after);
      if ((count += changes.length) < 50) return;
      db.close();
      const watcher = other.changes({ initial: true }).on('change', ({ reset, changes }) => {
        console.log(reset, changes.length, changes[0].after.body);
        watcher.close();
      });
    });
    for (let id = 1; id <= 50; id++) db.prepare("INSERT INTO t VALUES (?, 1, x'ff')").run(id);
    try { db.changes({ table: 't' }); } catch (error) { console.log(error.name); }`;
  const child = new Child(t, process.execPath, ['--input-type=module', '-e', source]);
  assert.equal((await child.end()).code, 0, child.stderr);
  assert.equal(child.stdout, 'TypeError\n[ 1 ] { id: 1, yes: 1, body: <Buffer ff> }\ntrue 50 Uint8Array(1) [ 255 ]\n');
  assert.throws(() => new Database(':memory:').changes(), /requires a replicated database/);
});

test('dqlite-node watch prints events as JSON lines, and warns of a missing table', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, body)');
  const args = ['watch', '-s', cluster.servers.join(), 'app', '--table', 't', '--table', 'typo'];
  const child = new Child(t, process.execPath, [MAIN, ...args]);
  await child.line(/"changes":\[\]/);
  await db.exec("INSERT INTO t VALUES (9007199254740993, x'ff')");
  const id = { integer: '9007199254740993' };
  assert.deepEqual((JSON.parse(await child.line(/insert/)) as { changes: unknown }).changes, [
    { table: 't', kind: 'insert', key: [id], before: null, after: { id, body: { base64: '/w==' } } },
  ]);
  child.signal('SIGINT');
  await child.end();
  assert.equal(child.stderr, 'app has no table "typo": waiting for it to be created\n');
  const { code, stderr } = await dqliteNode(t, ...args, '--after', 'noon');
  assert.ok(code === 2 && stderr.startsWith('--after must be the position of an earlier event'), stderr);
});
