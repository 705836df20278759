/** Each INTERRUPT gets one EMPTY, which replaces an interrupted response or follows a completed one (wire spec section 5.9). */

import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import { responseType } from '../../src/protocol/wire/index.ts';
import { requests, type Connection } from '../support/client/connection.ts';
import { NODE_ID, TestNode } from '../support/cluster/node.ts';
import { turns, until } from '../support/wait.ts';

let server: TestNode;
before(async () => {
  server = await TestNode.start({ engine: { busyTimeoutMs: 1e9 } });
});
// Disk writes that a failed test still holds would block later tests.
afterEach(() => server.host.files.release());
after(() => server.close());

let names = 0;
async function fresh(count: number): Promise<{ readonly name: string; readonly clients: Connection[] }> {
  const name = `interrupt ${names++}`;
  const clients = await server.connectMany(name, count);
  await clients[0]!.exec('CREATE TABLE t (a)');
  return { name, clients };
}

const values = async (connection: Connection): Promise<unknown[]> =>
  (await connection.query('SELECT a FROM t ORDER BY rowid')).map(([value]) => value);

const MANY =
  'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 200000) SELECT x, zeroblob(200) FROM c';

/** Checks that the connection is in sync: the next response belongs to the next request. */
async function expectInStep(client: Connection): Promise<void> {
  const server = await client.call(requests.leader);
  assert.ok(server.kind === 'server' && server.id === NODE_ID);
}

test('an INTERRUPT with nothing to stop is answered with EMPTY', async () => {
  const none = await server.raw();
  none.send(requests.interrupt, requests.interrupt);
  await none.empty();
  await none.empty();
  const { clients } = await fresh(1);
  const [client] = clients as [Connection];
  client.send(requests.querySql('SELECT 1'), requests.interrupt, requests.execSql('INSERT INTO t VALUES (1)'));
  assert.equal((await client.rows()).rows.length, 1);
  await client.empty();
  await client.result();
  client.send({ kind: 'interrupt', database: 77 });
  await client.empty();
  await expectInStep(client);
});

test('INTERRUPT removes a write that waits for the lock', async () => {
  const { name, clients } = await fresh(2);
  const [holder, client] = clients as [Connection, Connection];
  await holder.exec('BEGIN IMMEDIATE');
  const { statement } = await client.prepare('INSERT INTO t VALUES (3)');
  const queued = [
    requests.execSql('INSERT INTO t VALUES (1)'),
    requests.querySql('INSERT INTO t VALUES (2) RETURNING a'),
    requests.exec(statement),
    requests.execSql('BEGIN IMMEDIATE'),
  ];
  for (const request of queued) {
    // Send INTERRUPT in the same write as the request, and then separately.
    client.send(request, requests.interrupt);
    await client.empty();
    client.send(request);
    await server.queued(name, 1);
    client.send(requests.interrupt);
    await client.empty();
    await server.queued(name, 0);
    await expectInStep(client);
  }
  await holder.exec('COMMIT');
  assert.deepEqual(await values(client), []);
  await client.exec('INSERT INTO t VALUES (4)');
  assert.deepEqual(await values(client), [4]);
});

test('an INTERRUPT that arrives while a script yields stops its later wait for the lock', async () => {
  const { name, clients } = await fresh(2);
  const [holder, client] = clients as [Connection, Connection];
  await holder.exec('BEGIN IMMEDIATE');
  const slowStart = 'PRAGMA foreign_keys = ON;'.repeat(10_000);
  client.send(requests.execSql(`${slowStart} INSERT INTO t VALUES (1)`), requests.interrupt);
  await client.empty();
  await server.queued(name, 0);
  await holder.exec('COMMIT');
  assert.deepEqual(await values(client), []);
});

test('a statement that has already run gets its response before the response to a following INTERRUPT', async () => {
  const { clients } = await fresh(2);
  const [client, other] = clients as [Connection, Connection];
  for (const returning of [false, true]) {
    server.host.files.hold();
    const sql = 'INSERT INTO t VALUES (1)';
    client.send(returning ? requests.querySql(`${sql} RETURNING a`) : requests.execSql(sql), requests.interrupt);
    await server.host.files.stuck();
    await turns(20);
    assert.equal(client.arrived, 0);
    server.host.files.release();
    if (returning) assert.equal((await client.rows()).rows.length, 1);
    else assert.equal((await client.result()).changes, 1);
    await client.empty();
    await expectInStep(client);
  }
  assert.deepEqual(await values(other), [1, 1]);
});

test('INTERRUPT stops a result between two messages', async () => {
  const { clients } = await fresh(1);
  const [client] = clients as [Connection];
  client.pause();
  client.send(requests.querySql(MANY));
  await until(() => server.host.net.pendingBytes > 0, 'more than the client reads');
  client.send(requests.interrupt);
  await turns(50);
  client.resume();
  let parts = 0;
  for (;;) {
    const { type, body } = await client.next();
    if (type === responseType.empty) break;
    assert.equal(type, responseType.rows);
    assert.equal(body[body.length - 1], 0xee, 'never the last part');
    parts++;
  }
  assert.ok(parts > 0);
  await expectInStep(client);
  assert.equal(server.engine.sqlite.connections.size > 0, true);
});

test('an INTERRUPT sent together with its query stops the query early', async () => {
  const { clients } = await fresh(1);
  const [client] = clients as [Connection];
  client.send(requests.querySql(MANY), requests.interrupt);
  let received = 0;
  for (;;) {
    const { type, bytes } = await client.next();
    if (type === responseType.empty) break;
    received += bytes.length;
  }
  assert.ok(received < 10_000_000, `${received} bytes of 50 million`);
  await expectInStep(client);
});

test('an INTERRUPT in a transaction leaves the transaction open', async () => {
  const { name, clients } = await fresh(2);
  const [client, other] = clients as [Connection, Connection];
  await client.exec('BEGIN; INSERT INTO t VALUES (1)');
  client.send(requests.querySql(`${MANY}`), requests.interrupt);
  for (;;) if ((await client.next()).type === responseType.empty) break;
  assert.deepEqual(await values(client), [1]);
  await client.exec('INSERT INTO t VALUES (2); COMMIT');
  assert.deepEqual(await values(other), [1, 2]);

  await other.exec('BEGIN');
  assert.deepEqual(await values(other), [1, 2]);
  await client.exec('BEGIN IMMEDIATE');
  other.send(requests.execSql('INSERT INTO t VALUES (3)'));
  await server.queued(name, 1);
  other.send(requests.interrupt);
  await other.empty();
  await client.exec('ROLLBACK');
  assert.deepEqual(await values(other), [1, 2]);
  await other.exec('INSERT INTO t VALUES (4); COMMIT');
  assert.deepEqual(await values(client), [1, 2, 4]);
});

test('an INTERRUPT stops rows that wait for a commit', async () => {
  const { clients } = await fresh(2);
  const [client, writer] = clients as [Connection, Connection];
  server.host.files.hold();
  const written = writer.exec('INSERT INTO t VALUES (1)');
  await server.host.files.stuck();
  await client.exec('BEGIN');
  client.send(requests.querySql('SELECT a FROM t'));
  await turns(20);
  client.send(requests.interrupt);
  await client.empty();
  server.host.files.release();
  await written;
  await expectInStep(client);
  assert.deepEqual(await values(client), [1]);
  await client.exec('COMMIT');
});

test('an INTERRUPT stops only the request right before it', async () => {
  const { name, clients } = await fresh(2);
  const [holder, client] = clients as [Connection, Connection];
  await holder.exec('BEGIN IMMEDIATE');
  client.send(requests.execSql('INSERT INTO t VALUES (1)'), requests.leader, requests.interrupt);
  await server.queued(name, 1);
  await turns(20);
  assert.equal(client.arrived, 0);
  await holder.exec('COMMIT');
  await client.result();
  assert.equal((await client.response()).kind, 'server');
  await client.empty();
  await expectInStep(client);
});

test('two consecutive INTERRUPTs each get a response', async () => {
  const { name, clients } = await fresh(2);
  const [holder, client] = clients as [Connection, Connection];
  await holder.exec('BEGIN IMMEDIATE');
  client.send(requests.execSql('INSERT INTO t VALUES (1)'), requests.interrupt, requests.interrupt);
  await client.empty();
  await client.empty();
  await server.queued(name, 0);
  client.send(requests.execSql('INSERT INTO t VALUES (2)'));
  await server.queued(name, 1);
  await holder.exec('COMMIT');
  await client.result();
  assert.deepEqual(await values(client), [2]);
});

test('an INTERRUPT behind many pipelined requests is processed in order', async () => {
  const { clients } = await fresh(1);
  const [client] = clients as [Connection];
  const list = [];
  for (let i = 0; i < 300; i++) list.push(requests.execSql('INSERT INTO t VALUES (?)', i));
  client.send(...list, requests.interrupt);
  for (let i = 0; i < 300; i++) assert.equal((await client.result()).changes, 1);
  await client.empty();
  await until(() => client.arrived === 0, 'nothing more');
  assert.equal((await values(client)).length, 300);
});
