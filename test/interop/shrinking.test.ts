/**
 * Directories whose logs had entries that C dqlite cannot apply, and that C dqlite gets back.
 *
 * C dqlite 1.11.1 takes no snapshot any more once it has applied an entry that makes a database smaller, and does not
 * start at its second restart (raft and disk spec section 4.4). So a directory that our node leaves has no such entry.
 */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { before, test, type TestContext } from 'node:test';
import { parseFileName } from '../../src/core/disk-format/index.ts';
import { Child } from '../support/child.ts';
import { Connection } from '../support/client/connection.ts';
import { compileCNode, needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { dqliteNode, serve } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const THRESHOLD = 16;
const DEADLINE_MS = 20_000;
const PAGES = 'INSERT INTO t (b) VALUES (zeroblob(400000))';

before(() => needPrograms('gcc'));

/** Ways to shrink a database. Each runs in a separate database, after `PAGES`. */
const WAYS: Readonly<Record<string, { readonly first?: readonly string[]; readonly last: readonly string[] }>> = {
  vacuum: { last: ['DELETE FROM t', 'VACUUM'] },
  'auto-vacuum': { first: ['PRAGMA auto_vacuum = 1', 'VACUUM'], last: ['DELETE FROM t'] },
  'incremental-vacuum': {
    first: ['PRAGMA auto_vacuum = 2', 'VACUUM'],
    last: ['DELETE FROM t', 'PRAGMA incremental_vacuum'],
  },
  'delete-database': { last: ['BEGIN IMMEDIATE', 'PRAGMA delete_database', 'COMMIT'] },
};

async function shrinkAll(address: string): Promise<void> {
  for (const [database, { first = [], last }] of Object.entries(WAYS)) {
    const client = await Connection.open(address, database);
    for (const sql of [...first, 'CREATE TABLE t (id INTEGER PRIMARY KEY, b BLOB)', PAGES, ...last]) {
      await client.exec(sql);
    }
    client.close();
  }
}

/** More than 1000 pages, so that C dqlite checkpoints, in databases that stay smaller than they were. */
async function writeAll(address: string): Promise<void> {
  for (const database of Object.keys(WAYS)) {
    const client = await Connection.open(address, database);
    await client.exec('CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, b BLOB)');
    for (let i = 0; i < 24; i++) await client.exec('INSERT OR REPLACE INTO t VALUES (1, zeroblob(200000))');
    assert.deepEqual(await client.values('PRAGMA integrity_check'), [['ok']]);
    client.close();
  }
}

function newestSnapshot(directory: string): number {
  const names = readdirSync(directory).map(parseFileName);
  return Math.max(0, ...names.map(name => (name?.kind === 'snapshot' ? name.index : 0)));
}

/** Whether `inspect` reports that C dqlite can use the directory. */
async function mayReturn(t: TestContext, directory: string): Promise<boolean> {
  const { code, stdout } = await dqliteNode(t, 'inspect', directory);
  assert.equal(code, 0, stdout);
  if (stdout.includes('smaller')) assert.match(stdout, /Do not start C dqlite before 1\.18\.3 or cowsql/);
  return !stdout.includes('Do not start C dqlite');
}

test('C dqlite runs on databases that dqlite-node has shrunk, across two restarts', async t => {
  const program = await compileCNode(t, temporaryDirectory(t));
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const killed = await serve(t, { directory, address });
  await shrinkAll(address);
  await killed.kill();
  assert.ok(!(await mayReturn(t, directory)), 'a snapshot is not taken at once each time');
  await (await serve(t, { directory, address })).stop();
  assert.ok(await mayReturn(t, directory));

  for (let turn = 1; turn <= 3; turn++) {
    const node = new Child(t, program, [directory, '1', address, String(THRESHOLD)]);
    await node.line(/^ready$/, DEADLINE_MS);
    const before = newestSnapshot(directory);
    await writeAll(address);
    await until(() => newestSnapshot(directory) >= before + 2 * THRESHOLD, `snapshots in turn ${turn}`, DEADLINE_MS);
    node.input('');
    const { code } = await node.end(DEADLINE_MS);
    assert.equal(code, 0, node.stderr);
  }
});

test('C dqlite runs on a directory after dqlite-node logged a multi-part transaction', async t => {
  const program = await compileCNode(t, temporaryDirectory(t));
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const killed = await serve(t, { directory, address });
  const client = await Connection.open(address, 'x.db');
  await client.exec('CREATE TABLE t (b BLOB)');
  const rows = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000) SELECT i FROM n';
  await client.exec(`INSERT INTO t SELECT zeroblob(4000) FROM (${rows})`);
  client.close();
  await killed.kill();
  assert.ok(!(await mayReturn(t, directory)));

  // C dqlite does not misinterpret the parts: it fails to start, and leaves the log unchanged.
  const refusing = new Child(t, program, [directory, '1', address, String(THRESHOLD)]);
  assert.equal((await refusing.end(DEADLINE_MS)).code, 1);
  await (await serve(t, { directory, address })).stop();
  assert.ok(await mayReturn(t, directory));
  const node = new Child(t, program, [directory, '1', address, String(THRESHOLD)]);
  await node.line(/^ready$/, DEADLINE_MS);
  const reader = await Connection.open(address, 'x.db');
  assert.deepEqual(await reader.values('SELECT count(*) FROM t'), [[3000n]]);
  assert.deepEqual(await reader.values('PRAGMA integrity_check'), [['ok']]);
  reader.close();
  node.input('');
  assert.equal((await node.end(DEADLINE_MS)).code, 0, node.stderr);
});
