/** `@libsql/client`, unchanged, against three processes, over HTTP and WebSocket; and a client in Go. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { before, describe, test, type TestContext } from 'node:test';
import { run } from '../support/child.ts';
import { httpAddresses, ServedCluster, TestCluster } from '../support/cluster/cluster.ts';
import { load, type Libsql, type LibsqlClient } from '../support/builds/packages.ts';
import { ROOT } from '../support/paths.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { blocksOf } from '../support/docs/readme.ts';

let libsql: Libsql;

before(async () => {
  libsql = await load<Libsql>('@libsql/client');
});

function codeOf(error: unknown): unknown {
  return (error as { code?: unknown }).code;
}

/** The rows of a result as lists of values. */
const values = ({ rows }: Awaited<ReturnType<LibsqlClient['execute']>>): unknown[][] =>
  rows.map(row => Array.from(row));

async function useEverything(db: LibsqlClient): Promise<void> {
  await db.executeMultiple(
    'DROP TABLE IF EXISTS item; CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT UNIQUE, ok BOOLEAN)',
  );
  const first = await db.execute({ sql: 'INSERT INTO item (name, ok) VALUES (?, ?)', args: ['one', null] });
  assert.deepEqual([first.rowsAffected, first.lastInsertRowid], [1, 1n]);
  const second = await db.execute({ sql: 'INSERT INTO item (name) VALUES (:name) RETURNING *', args: { name: 'two' } });
  assert.deepEqual(
    [second.rowsAffected, second.columnTypes, values(second)],
    [1, ['INTEGER', 'TEXT', 'BOOLEAN'], [[2, 'two', null]]],
  );
  await assert.rejects(
    db.execute("INSERT INTO item (name) VALUES ('one')"),
    error => codeOf(error) === 'SQLITE_CONSTRAINT',
  );
  await assert.rejects(db.execute('SELECT * FROM item WHERE "nothing" = 1'), /no such column/);

  const [, count] = await db.batch(["INSERT INTO item (name) VALUES ('three')", 'SELECT count(*) FROM item'], 'write');
  assert.deepEqual(values(count!), [[3]]);
  await assert.rejects(db.batch(["INSERT INTO item (name) VALUES ('four')", 'SELECT nothing'], 'write'));

  const transaction = await db.transaction('write');
  await transaction.execute("INSERT INTO item (name) VALUES ('five')");
  await assert.rejects(transaction.execute('SELECT nothing'));
  await transaction.executeMultiple("SAVEPOINT s; INSERT INTO item (name) VALUES ('six'); ROLLBACK TO s; RELEASE s");
  assert.deepEqual(values(await transaction.execute('SELECT count(*) FROM item')), [[4]]);
  await transaction.commit();
  const undone = await db.transaction('write');
  await undone.execute('DELETE FROM item');
  undone.close();
  const doomed = await db.transaction('write');
  await doomed.execute('SELECT 1');
  const writes = ["INSERT OR ROLLBACK INTO item (name) VALUES ('one')", "INSERT INTO item (name) VALUES ('half')"];
  const settled = await Promise.allSettled(writes.map(sql => doomed.execute(sql)));
  assert.deepEqual(
    settled.map(result => result.status === 'rejected' && codeOf(result.reason)),
    ['SQLITE_CONSTRAINT', 'SQLITE_ABORT'],
  );
  await doomed.rollback();
  await db.migrate(['ALTER TABLE item ADD COLUMN note TEXT']);
  assert.deepEqual(values(await db.execute('SELECT name FROM item ORDER BY id')), [
    ['one'],
    ['two'],
    ['three'],
    ['five'],
  ]);
}

describe('@libsql/client on three nodes', { timeout: 120_000 }, () => {
  test('all client features work through each node, over HTTP and WebSocket', async t => {
    const cluster = await ServedCluster.start(t, 3, ['--http', '127.0.0.1:0']);
    for (const address of await httpAddresses(cluster)) {
      for (const url of [`http://${address}/app.db/`, `ws://${address}/app.db`]) {
        const db = libsql.createClient({ url });
        await useEverything(db);
        db.close();
      }
    }
    const [address] = await httpAddresses(cluster);
    const wrong = libsql.createClient({ url: `http://${address}/app.db` });
    await assert.rejects(wrong.execute('SELECT 1'), /start the path with the name and a trailing slash/);
  });

  test('behind a load balancer, killing the leader fails a transaction once and leaves no lock', async t => {
    const cluster = await ServedCluster.start(t, 3, ['--http', '127.0.0.1:0']);
    const db = await balanced(t, cluster);
    await db.execute('CREATE TABLE t (a)');
    const transaction = await db.transaction('write');
    for (let i = 0; i < 5; i++) await transaction.execute('INSERT INTO t VALUES (1)');
    const leader = await cluster.leader();
    await leader.server.kill();
    gone.add((await httpAddresses(cluster))[cluster.members.indexOf(leader)]!);
    // Once there is a new leader, the nodes know that their connections to the old one are closed. A request on one of those
    // would have an unknown outcome.
    await cluster.leader();
    await assert.rejects(transaction.execute('INSERT INTO t VALUES (1)'), error => codeOf(error) === 'STREAM_EXPIRED');
    await db.execute('INSERT INTO t VALUES (2)');
    const next = await db.transaction('write');
    await next.execute('INSERT INTO t VALUES (3)');
    await next.commit();
    assert.deepEqual(values(await db.execute('SELECT a FROM t')), [[2], [3]]);
  });
});

test('the Go client reads BLOBs and infinity', { timeout: 240_000 }, async t => {
  needPrograms('go');
  const cluster = await ServedCluster.start(t, 1, ['--http', '127.0.0.1:0']);
  const [address] = await httpAddresses(cluster);
  const args = ['run', path.join(ROOT, 'test/interop/hrana.go'), `http://${address}/go/`];
  const { code, stderr } = await run(t, 'go', args, { deadlineMs: 200_000 });
  assert.equal(code, 0, stderr);
});

test("a custom fetch lets a client read from any node's replica with read-your-writes consistency", async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const leader = await cluster.leader();
  const followers = cluster.members.filter(member => member !== leader).map(({ node }) => node.httpAddress!);
  const [code] = blocksOf('docs/reference/http-api.md').filter(({ text }) => text.includes("'dqlite-reads', 'local'"));
  let turn = 0;
  const balance = (request: Request): Promise<Response> =>
    fetch(new Request(request.url.replace('127.0.0.1:8081', followers[turn++ % 2]!), request));
  // oxlint-disable-next-line typescript/no-implied-eval, typescript/no-unsafe-call -- the documentation is what is tested
  const db = new Function('createClient', 'fetch', `${code!.text}; return db;`)(
    libsql.createClient,
    balance,
  ) as LibsqlClient;
  t.after(() => db.close());
  await db.execute('CREATE TABLE t (a)');
  const hasAsked = leader.net.await('count(*)');
  for (let i = 1; i <= 50; i++) {
    await db.execute('INSERT INTO t VALUES (1)');
    assert.deepEqual(values(await db.execute('SELECT count(*) FROM t')), [[i]]);
  }
  assert.equal(hasAsked(), false);
});

/** Nodes that the balancer knows to be dead. */
const gone = new Set<string>();

/** A client that sends its requests to the nodes in round-robin order. */
async function balanced(t: TestContext, cluster: ServedCluster): Promise<LibsqlClient> {
  const addresses = await httpAddresses(cluster);
  let turn = 0;
  const send = (request: Request): Promise<Response> => {
    const alive = addresses.filter(address => !gone.has(address));
    const address = alive[turn++ % alive.length]!;
    return fetch(new Request(request.url.replace('balancer.test', address), request));
  };
  const db = libsql.createClient({ url: 'http://balancer.test/app/', fetch: send });
  t.after(() => db.close());
  return db;
}
