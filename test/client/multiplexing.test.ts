/** A client's connections as channels of one socket, against a real node. */

import assert from 'node:assert/strict';
import net from 'node:net';
import { test, type TestContext } from 'node:test';
import { Client, connect, type ConnectOptions } from '../../src/client/index.ts';
import { WireConnection } from '../../src/client/transport/connection.ts';
import { nodejsHost } from '../../src/base/host/node.ts';
import { SQLITE_BUSY, SQLITE_MISUSE } from '../../src/base/lib/sqlite-codes.ts';
import type { WireRequest } from '../../src/protocol/wire/index.ts';
import { fails, requests, words } from '../support/client/connection.ts';
import { TestNode, type StartOptions } from '../support/cluster/node.ts';
import { until, within } from '../support/wait.ts';

const ENDLESS = 'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x, zeroblob(1000) FROM c';
const LEADER: WireRequest = { kind: 'leader' };

async function start(t: TestContext, options?: StartOptions) {
  const node = await TestNode.start(options);
  const clients: { close(): unknown }[] = [];
  t.after(async () => {
    for (const client of clients) await client.close();
    await node.close();
  });
  const sockets: net.Socket[] = [];
  const dial = async (address: string): Promise<net.Socket> => {
    sockets.push(net.connect(Number(address.split(':')[1]), '127.0.0.1'));
    return sockets.at(-1)!;
  };
  return {
    node,
    sockets,
    client: async (more?: Partial<ConnectOptions>): Promise<Client> => {
      const db = await connect({ servers: [node.address], database: 'app.db', dial, ...more });
      clients.push(db);
      await db.exec('CREATE TABLE IF NOT EXISTS t (v)');
      return db;
    },
    /** Returns the first channel of a new socket. */
    channel: async (): Promise<WireConnection> => {
      const { net: hostNet, clock } = nodejsHost();
      const socket = await WireConnection.open(hostNet, node.address, 60_000);
      clients.push(socket);
      return socket.multiplex(clock);
    },
  };
}

const reserveMany = (db: Client, count: number) => Promise.all(Array.from({ length: count }, () => db.reserve()));
const insertMany = (db: Client, count: number): Promise<unknown> =>
  Promise.all(Array.from({ length: count }, (_, i) => db.exec('INSERT INTO t VALUES (?)', [i])));

test('the node counts each channel as a connection, and the socket closes with the client', async t => {
  const { node, sockets, client } = await start(t);
  for (const multiplex of [true, false]) {
    const db = await client({ multiplex });
    const reserved = await reserveMany(db, 4);
    await node.connectionCount(4);
    for (const connection of reserved) await connection.release();
    // A stall of the test process can make the client open another socket.
    assert.equal(sockets.length < 4, multiplex, `${sockets.length} sockets`);
    await db.close();
    assert.ok(sockets.splice(0).every(socket => socket.destroyed));
    await node.connectionCount(0);
  }
});

test('an unread row stream blocks only its own channel', async t => {
  const { node, sockets, client } = await start(t);
  const db = await client();
  const rows = db.query(ENDLESS)[Symbol.asyncIterator]();
  await rows.next();
  await until(() => node.engine.unread.bytes > 0, 'the node waits for the reader');
  for (let i = 0; i < 20; i++) await insertMany(db, 3);
  assert.ok(sockets[0]!.bytesRead < 2 * 1024 * 1024, `${sockets[0]!.bytesRead} bytes were read`);
  for (let i = 0; i < 5000; i++) assert.equal((await rows.next()).done, false);
  await rows.return!();
});

test('large requests and responses arrive intact next to small ones', async t => {
  const db = await (await start(t)).client();
  const reserved = await reserveMany(db, 2);
  const blob = new Uint8Array(Buffer.alloc(6_000_001, 'multiplexed'));
  const order: string[] = [];
  const large = reserved[0]!.query<{ v: Uint8Array }>('SELECT ? AS v', [blob]).finally(() => order.push('large'));
  await reserved[1]!.query('SELECT 1').finally(() => order.push('small'));
  assert.ok(Buffer.from(blob).equals((await large)[0]!.v));
  assert.deepEqual(order, ['small', 'large']);
  for (const connection of reserved) await connection.release();
});

test('closing a channel releases its lock, its lock queue position and its stream', async t => {
  const { node, channel } = await start(t);
  const other = await channel();
  const [owner, waiter, reader] = Array.from({ length: 3 }, () => other.socket.openChannel()!);
  for (const one of [other, owner!, waiter!, reader!]) await one.call(requests.open('app.db'));
  await owner!.call(requests.execSql('CREATE TABLE t (v UNIQUE)'));
  await owner!.call(requests.execSql('BEGIN IMMEDIATE; INSERT INTO t VALUES (1)'));
  const waiting = waiter!.call(requests.execSql('INSERT INTO t VALUES (1)'));
  await node.queued('app.db', 1);
  waiter!.close();
  await assert.rejects(waiting, { code: 'CLOSED' });
  await node.queued('app.db', 0);

  reader!.pause();
  reader!.streamResponse(requests.querySql(ENDLESS), { received() {}, broken() {} });
  await until(() => node.engine.unread.bytes > 0, 'the node waits for the reader');
  reader!.close();
  await until(() => node.engine.unread.bytes === 0, 'the stream has ended');

  owner!.close();
  await other.call(requests.execSql('INSERT INTO t VALUES (1)'));
  await node.connectionCount(1);
});

test('each channel counts toward maxConnections, as does a socket without channels', async t => {
  const { node, channel } = await start(t, { maxConnections: 2 });
  const first = await channel();
  const [second, third] = [first.socket.openChannel()!, first.socket.openChannel()!];
  await Promise.all([first.call(LEADER), second.call(LEADER)]);
  await assert.rejects(third.call(LEADER), { sqliteCode: SQLITE_BUSY, message: /too many connections/ });
  second.close();
  await node.connectionCount(1);
  const empty = await node.raw();
  await empty.call({ kind: 'multiplex' });
  await fails((await node.raw()).call(LEADER), SQLITE_BUSY, /too many connections/);
  await first.call(LEADER);
});

test('calls wait for a pooled connection if the node rejects additional channels', async t => {
  const { node } = await start(t, { maxConnections: 2 });
  await using db = Client.create({ servers: [node.address], database: 'app.db' }, nodejsHost());
  await Promise.all(Array.from({ length: 8 }, (_, i) => db.exec(`CREATE TABLE t${i} (v)`)));
});

test('calls that share one leader discovery wait for a pooled connection if the node rejects additional sockets', async t => {
  const { node } = await start(t, { maxConnections: 1 });
  await using db = Client.create({ servers: [node.address], database: 'app.db', multiplex: false }, nodejsHost());
  await Promise.all(Array.from({ length: 4 }, (_, i) => db.exec(`CREATE TABLE t${i} (v)`)));
});

test('excess channels are closed immediately, and the accepted channel keeps working', async t => {
  const { node, channel } = await start(t, { maxConnections: 1 });
  const first = await channel();
  const flood = Array.from({ length: 1000 }, () => first.socket.openChannel()!);
  await until(() => flood.filter(({ error }) => error === undefined).length <= 100, 'the channels are closed');
  assert.ok(node.node.metrics().connections <= 101);
  await first.call(LEADER);
});

test('rejects protocol switches on a channel, and MULTIPLEX after OPEN', async t => {
  const { node, channel } = await start(t);
  const one = await channel();
  const switches: WireRequest[] = [
    requests.connect({ id: 7n, address: '127.0.0.1:1' }),
    { kind: 'http' },
    { kind: 'multiplex' },
    { kind: 'follow', name: Uint8Array.of(97), maxBytes: 4096 },
  ];
  for (const request of switches) {
    await assert.rejects(one.call(request), { sqliteCode: SQLITE_MISUSE, message: /not allowed on a channel/ });
  }
  await fails((await node.connect('app.db')).call({ kind: 'multiplex' }), SQLITE_MISUSE, /before OPEN/);
});

test('an invalid frame closes its socket, and an invalid request only its channel', async t => {
  const { node, channel } = await start(t);
  const healthy = await channel();
  const raw = await node.raw();
  await raw.call({ kind: 'multiplex' });
  raw.write(words(2n ** 64n - 1n));
  await raw.ended();

  const broken = healthy.socket.openChannel()!;
  const closed = new Promise<void>(resolve => (broken.onBroken = resolve));
  // An OPEN whose name has no terminator.
  broken.writer.raw(words(1n | (3n << 32n), 2n ** 64n - 1n));
  broken.sendOneWay();
  await within(closed, 'the channel closes');
  await healthy.call(LEADER);
});
