/** Quotas through the command line, the clients, HTTP, imports, forks and undo, under a leader that did not set them. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { administer } from '../../../src/client/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { UndoScene } from '../../support/archive/undo.ts';
import { CommandLine } from '../../support/cli/command-line.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const TABLE = 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)';
const LARGE = 'INSERT INTO t (v) VALUES (zeroblob(200000))';
const MESSAGE = /would exceed its quota of 100kB/;
const FULL = { sqliteName: 'SQLITE_FULL', message: MESSAGE, committed: false };

test('the next leader enforces a quota for every kind of client', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const { admin } = cluster;
  const commandLine = new CommandLine(t);
  const command = (name: string, ...args: string[]): ReturnType<CommandLine['run']> =>
    commandLine.run([name, '-s', cluster.servers.join(), ...args]);
  await (await cluster.client('model')).exec(`${TABLE}; ${LARGE}`);
  const scene = await UndoScene.play(cluster, `${TABLE}; ${LARGE}`, 'DELETE FROM t');
  assert.equal((await command('cluster', 'quota', '*-*', '100kB')).code, 0);
  await admin.transfer((await cluster.follower()).id);
  assert.deepEqual(JSON.parse((await command('cluster', 'quotas', '--json')).stdout), [
    { pattern: '*-*', bytes: 100_000 },
  ]);

  const db = await cluster.client('tenant-1');
  await db.exec(TABLE);
  await assert.rejects(db.exec(LARGE), FULL);
  await assert.rejects(db.query(`${LARGE} RETURNING id`), FULL);
  await assert.rejects(
    db.once('key', tx => tx.exec(LARGE)),
    FULL,
  );
  for (const mode of ['immediate', 'deferred', 'concurrent'] as const) {
    await assert.rejects(
      db.transaction(tx => tx.exec(LARGE), { mode }),
      FULL,
      mode,
    );
  }
  await assert.rejects(scene.undo({ tables: ['t'] }), MESSAGE);
  await assert.rejects(scene.undo(), MESSAGE);
  assert.match((await command('fork', 'model', '--as', 'tenant-2')).stderr, MESSAGE);

  const url = `http://${(await cluster.follower()).node.httpAddress}`;
  const file = await (await fetch(`${url}/model/file`)).arrayBuffer();
  for (const [method, route, body] of [
    ['POST', 'tenant-1/execute', JSON.stringify({ sql: LARGE })],
    ['PUT', 'tenant-1/file?replace', file],
    ['PUT', 'tenant-3/file', file],
  ] as const) {
    assert.match(await (await fetch(`${url}/${route}`, { method, body })).text(), MESSAGE, route);
  }
  const quota = { bytes: 100_000, usedBytes: 8192 };
  const limited = (await admin.databases()).filter(database => database.quota !== undefined);
  assert.deepEqual(
    limited.map(database => [database.name, database.quota]),
    [
      // `once` has added its table and an index.
      ['tenant-1', { ...quota, usedBytes: 16_384 }],
      ['undo-0', quota],
    ],
  );

  assert.equal((await command('cluster', 'quota', '*-*', 'off')).code, 0);
  await db.exec(LARGE);
});

test('a quota rejects the pages of the synchronous driver, except those of a delete', async () => {
  // The driver's node outlives the test.
  const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
  const address = `127.0.0.1:${await freePort()}`;
  const db = new Database('tenant.db', { address, directory: path.join(directory, 'node') });
  try {
    db.exec(`${TABLE}; CREATE VIEW v AS SELECT 1; CREATE TRIGGER g INSTEAD OF DELETE ON v BEGIN ${LARGE}; END`);
    await administer({ servers: [address] }).setQuota('*', 100_000);
    // Only this thread has the function, so the statements cannot run on the leader.
    db.function('local', (value: unknown) => value);
    const insert = db.prepare('INSERT INTO t (v) VALUES (zeroblob(local(?)))');
    const remove = db.prepare('DELETE FROM v WHERE local(1)');
    for (const bytes of [200_000, 20_000_000]) {
      assert.throws(() => insert.run(bytes), { code: 'SQLITE_FULL', message: MESSAGE });
      assert.throws(
        db.transaction(() => insert.run(bytes)),
        { code: 'SQLITE_FULL', message: MESSAGE },
      );
    }
    remove.run();
    db.transaction(() => remove.run())();
    assert.throws(() => insert.run(10_000), MESSAGE);
    assert.equal(db.prepare('SELECT count(*) FROM t').pluck().get(), 2);
  } finally {
    db.close();
  }
});
