/** Malicious clients: malformed bytes and excessive requests (wire spec sections 1.5 and 10.1, design rules, "Limits"). */

import assert from 'node:assert/strict';
import net from 'node:net';
import { after, afterEach, before, test } from 'node:test';
import { encodeUtf8 } from '../../src/base/lib/bytes.ts';
import { requestType, responseType, type WireRequest } from '../../src/protocol/wire/index.ts';
import {
  Connection,
  encoded,
  Ended,
  Failure,
  fails,
  message,
  requests,
  text,
  words,
} from '../support/client/connection.ts';
import { TestNode } from '../support/cluster/node.ts';
import { turns, until } from '../support/wait.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

let server: TestNode;
before(async () => {
  server = await TestNode.start();
});
afterEach(() => {
  server.host.clock.hurry(0);
  server.host.clock.thaw();
  server.host.files.release();
});
after(() => server.close());

/** Checks that an unrelated client is still served. */
async function expectUnharmed(node = server): Promise<void> {
  const other = await node.connect('unharmed', { deadlineMs: 3000 });
  await other.exec('CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)');
  assert.ok(Number(await other.value('SELECT count(*) FROM t')) > 0);
  other.close();
}

test('a request without a body is rejected, and the connection stays open', async () => {
  const connection = await server.connect('empty');
  for (let type = 0; type < 256; type++) {
    connection.write(message(type, Buffer.alloc(0)));
    await fails(connection.response(), 1005, 'the request has no body');
  }
  assert.equal(await connection.value('SELECT 1'), 1);
});

test('an oversized request is rejected as soon as its header arrives', async () => {
  for (const count of [2 ** 25 + 1, 0x1fffffff, 0x20000000, 0x20000001, 0xffffffff]) {
    const connection = await server.connect('large');
    connection.write(message(requestType.querySql, Buffer.alloc(0), { words: count }));
    await fails(connection.response(), 18, `message body of ${count * 8} bytes exceeds the limit of ${256 * MIB}`);
    await connection.ended();
  }
  await expectUnharmed();
});

test('the request size limit is exact, and earlier responses are not lost', async () => {
  const own = await TestNode.start({ maxRequestBytes: 64 * KIB });
  const connection = await own.connect('limit');
  const request = (size: number): Buffer => {
    const sql = `SELECT 1 --${'x'.repeat(size - 8 - 12)}`;
    return message(requestType.querySql, Buffer.concat([words(0), text(sql)]));
  };
  assert.equal(request(64 * KIB).length, 8 + 64 * KIB);
  connection.write(request(64 * KIB));
  assert.equal((await connection.rows()).rows.length, 1);
  connection.write(
    Buffer.concat([encoded(requests.execSql('CREATE TABLE t (a)'), requests.leader), request(64 * KIB + 8)]),
  );
  await connection.result();
  assert.equal((await connection.response()).kind, 'server');
  await fails(connection.response(), 18, `message body of ${64 * KIB + 8} bytes exceeds the limit of ${64 * KIB}`);
  await connection.ended();
  await own.close();
});

test('garbage input closes its connection without harming the node', async () => {
  const hello = Buffer.from('16030100fa010000f603030102030405060708090a0b0c0d0e0f', 'hex');
  const inputs: readonly Buffer[] = [
    Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n'),
    hello,
    Buffer.alloc(1000, 0xff),
    Buffer.alloc(1000),
    Buffer.from('SELECT 1;\n'.repeat(100)),
  ];
  for (const input of inputs) {
    for (const version of [undefined, 1n]) {
      const connection = await server.raw({ version });
      connection.write(input);
      connection.half();
      // Whatever the server sends, it must close the connection soon.
      for (;;) {
        try {
          await connection.next(3000);
        } catch (error) {
          assert.ok(error instanceof Ended, String(error));
          break;
        }
      }
    }
  }
  await expectUnharmed();
});

test('a connection survives all of the requests that are unsafe to send to C dqlite', async () => {
  const connection = await server.connect('never');
  const refused = async (request: WireRequest): Promise<void> => {
    await assert.rejects(connection.call(request), Failure);
  };
  connection.write(message(requestType.exec, Buffer.alloc(0)));
  await assert.rejects(connection.response(), Failure);
  await refused({ kind: 'describe', format: 1 });
  await connection.exec("CREATE TABLE d (a DATE, b BOOLEAN); INSERT INTO d VALUES (1.5, x'00')");
  for (let i = 0; i < 2; i++) await connection.prepare('SELECT 1');
  await connection.call(requests.finalize(0));
  for (const request of [requests.exec(0), requests.query(0), requests.finalize(0)]) await refused(request);
  await refused(requests.execSql('INSERT INTO d VALUES (1, 1) RETURNING a'));
  assert.equal((await connection.query('INSERT INTO d VALUES (1, 1) RETURNING a')).length, 1);
  assert.equal((await connection.query('SELECT * FROM d')).length, 2);
  const returning = await connection.prepare('INSERT INTO d VALUES (3, 3) RETURNING a');
  await refused(requests.exec(returning.statement));
  // Every declared type that C dqlite interprets, with every storage class.
  await connection.exec('CREATE TABLE declared (a DATE, b DATETIME, c TIMESTAMP, d BOOLEAN)');
  const stored = ['1.5', "x'00'", "'text'", '7', 'NULL'];
  for (const one of stored) await connection.exec(`INSERT INTO declared VALUES (${one}, ${one}, ${one}, ${one})`);
  assert.equal((await connection.query('SELECT * FROM declared')).length, stored.length);
  const pragmas = ['journal_mode=delete', 'page_size=1024', 'synchronous=2'];
  for (const sql of [...pragmas.map(pragma => `PRAGMA ${pragma}`), "ATTACH 'file' AS x"]) {
    await refused(requests.execSql(sql));
  }
  for (const name of ['', ':memory:', 'x-wal']) await refused(requests.open(name));
  await refused({ kind: 'heartbeat', timestamp: 1n });
  const names = Array.from({ length: 100 }, (_, index) => `1 AS ${'n'.repeat(60)}${index}`);
  assert.equal((await connection.query(`SELECT ${names.join(', ')}`)).length, 1);
  await refused({ kind: 'assign', id: 1n, role: 7 });
  await refused({ kind: 'remove', id: 0x2dc171858c3155ben });
  for (const role of [1, 2]) await refused({ kind: 'assign', id: 0x2dc171858c3155ben, role });
  // Names that are prefixes of each other.
  for (const [index, name] of ['n', 'ne', 'nev', 'neve'].entries()) {
    const other = await server.connect(name);
    await other.exec('CREATE TABLE own (a)');
    await other.exec('INSERT INTO own VALUES (?)', index);
    assert.equal(await other.value('SELECT a FROM own'), index);
  }
  await connection.exec('INSERT INTO d VALUES (2, 2)');
});

test('unfinished requests use bounded memory and do not block small requests', async () => {
  const own = await TestNode.start({ maxRequestBytes: 2 * MIB, maxBufferedBytes: 3 * MIB });
  const big = Buffer.concat([words(0), text('x'.repeat(2 * MIB - 100))]);
  const partial = message(requestType.execSql, big).subarray(0, 1.9 * MIB);
  const hogs = [await own.raw(), await own.raw()];
  hogs[0]!.write(partial);
  hogs[1]!.write(partial);
  // One of them gets an error, and the other keeps its memory.
  await until(() => hogs.some(({ arrived }) => arrived > 0), 'a refusal');
  const refused = hogs.find(({ arrived }) => arrived > 0)!;
  await fails(refused.response(), 18, /exceed the memory limit/);
  await refused.ended();
  for (let i = 0; i < 20; i++) await expectUnharmed(own);
  // When memory is needed, the node reclaims it from a client that has sent almost nothing for ten seconds.
  own.host.clock.leap(10_000);
  const whole = message(requestType.querySql, Buffer.concat([words(0), text(`SELECT 1 --${'x'.repeat(1.5 * MIB)}`)]));
  const connection = await own.connect('after');
  connection.write(whole);
  assert.equal((await connection.rows()).rows.length, 1);
  await fails(hogs.find(hog => hog !== refused)!.response(), 18, /sent less than 64 KiB in 10 s/);
  await own.close();
});

test('large requests hold memory until their responses are read, but a stalled client cannot starve others', async t => {
  const own = await TestNode.start({ maxBufferedBytes: 3 * MIB });
  t.after(() => own.close());
  const padding = `--${'x'.repeat(2 * MIB)}`;
  const [slow, refused] = await own.connectMany('memory', 2);
  slow!.pause();
  const endless = 'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x, zeroblob(500) FROM c';
  slow!.send(requests.querySql(`${endless} ${padding}`));
  await until(() => own.host.net.pendingBytes > 0, 'a full socket');
  refused!.send(requests.querySql(`SELECT 1 ${padding}`));
  await fails(refused!.response(), 18, /exceed the memory limit/);
  // At first the kernel may still accept bytes for the slow client, which restarts its ten seconds.
  await until(async () => {
    own.host.clock.leap(10_000);
    const client = await own.connect('memory');
    client.send(requests.querySql(`SELECT 1 ${padding}`));
    return (await client.next()).type === responseType.rows;
  }, 'memory for others');
});

test('connections over the limit get an error, and a disconnect frees a slot', async () => {
  const own = await TestNode.start({ maxConnections: 3 });
  const served = await own.connectMany('limit', 3);
  const refused = await own.raw();
  await fails(refused.call(requests.leader), 5, "too many connections: this node's limit is 3 (maxConnections)");
  await refused.ended();
  const silent = await own.raw();
  await own.connectionCount(5);
  served[0]!.close();
  await own.connectionCount(4);
  // Rejected connections that stay open do not count.
  const next = await own.connect('limit');
  assert.equal(await next.value('SELECT 1'), 1);
  await fails((await own.raw()).call(requests.leader), 5, /maxConnections/);
  silent.close();
  await own.close();
});

test('the number of connections that send nothing is limited', async () => {
  const own = await TestNode.start({ maxConnections: 10 });
  const client = await own.connect('flood');
  const flood = await Promise.all(
    Array.from({ length: 300 }, () => Connection.connect(own.address, { version: undefined })),
  );
  await until(() => flood.filter(({ isOver }) => isOver).length >= 190, 'connections closed');
  assert.equal(own.node.metrics().connections, 110);
  assert.equal(await client.value('SELECT 1'), 1);
  for (const connection of flood) connection.close();
  await own.connectionCount(1);
  await expectUnharmed(own);
  await own.close();
});

test('the node closes connections that send no handshake or stay open after being rejected', async () => {
  const own = await TestNode.start({ maxConnections: 20 });
  const client = await own.connect('deadline');
  const mute = Array.from({ length: 19 }, () => own.raw({ version: undefined }));
  for (const connection of await Promise.all(mute)) connection.write(Buffer.alloc(7));
  await own.connectionCount(20);
  const refused = await own.raw();
  await own.connectionCount(21);
  own.host.clock.leap(9000);
  assert.equal(await client.value('SELECT 1'), 1);
  assert.equal(own.node.metrics().connections, 21);
  own.host.clock.leap(1000);
  await own.connectionCount(1);
  await refused.ended();
  assert.equal(await client.value('SELECT 1'), 1);
  await own.close();
});

test('the node closes a lingering connection once its responses are delivered, but not while they are unread', async () => {
  const own = await TestNode.start({ maxRequestBytes: MIB });
  const [host, port] = own.address.split(':');
  const open = async (bytes: Buffer): Promise<net.Socket> => {
    const socket = net.connect({ host, port: Number(port), allowHalfOpen: true });
    socket.pause();
    await new Promise<void>(resolve => socket.write(Buffer.concat([words(1), bytes]), () => resolve()));
    return socket;
  };
  // One client sends an oversized request. The other half-closes and never reads its rows.
  const tooMuch = await open(message(requestType.querySql, Buffer.alloc(0), { words: MIB }));
  const deaf = await open(encoded(requests.open('linger'), requests.querySql('SELECT zeroblob(20000000)')));
  deaf.end();
  await until(() => own.host.net.pendingBytes > MIB, 'rows that wait');
  await turns(20);
  own.host.clock.leap(61_000);
  await own.connectionCount(1);
  let taken = 0;
  deaf.on('data', (bytes: Buffer) => (taken += bytes.length));
  deaf.resume();
  await until(() => taken > 20_000_000 && own.host.net.pendingBytes === 0, 'all rows');
  await turns(20);
  own.host.clock.leap(31_000);
  await own.connectionCount(0);
  for (const socket of [tooMuch, deaf]) socket.destroy();
  await own.close();
});

test('a peer connection is accepted at the client limit without displacing a client', async () => {
  const own = await TestNode.start({ maxConnections: 1 });
  const client = await own.connect('peer');
  const connect = requests.connect({ id: 77n, address: '127.0.0.1:1' });
  const peers = [await own.raw(), await own.raw()];
  for (const peer of peers) peer.send(connect);
  const refused = await own.raw();
  await fails(refused.call(requests.leader), 5, /maxConnections/);
  refused.close();
  await own.connectionCount(3);
  own.host.clock.leap(60_000);
  await turns(20);
  assert.deepEqual(
    peers.map(({ isOver, arrived }) => [isOver, arrived]),
    peers.map(() => [false, 0]),
  );
  client.close();
  await own.connectionCount(2);
  const next = await own.connect('peer');
  assert.equal(await next.value('SELECT 1'), 1);
  const broken = await own.raw();
  broken.write(message(requestType.connect, Buffer.alloc(8)));
  await broken.ended();
  await own.close();
});

test('a client that sends requests without reading responses is paused, and memory stays bounded', async () => {
  // On a busy machine, a time slice could expire before the end of a result, which would then arrive in a separate message.
  server.host.clock.freeze();
  const connection = await server.connect('deaf');
  const other = await server.connect('deaf');
  await other.exec('CREATE TABLE t (a)');
  connection.pause();
  const count = 20_000;
  const burst = Buffer.concat(Array.from({ length: count }, () => encoded(requests.querySql('SELECT zeroblob(2000)'))));
  connection.write(burst);
  // The client has requested 40 MB of responses.
  const { net: watched } = server.host;
  let most = 0;
  for (let i = 0; i < 300; i++) {
    await turns(1);
    most = Math.max(most, watched.pendingBytes);
    if (i % 50 === 0) await other.exec('INSERT INTO t VALUES (1)');
  }
  assert.ok(most < 200 * KIB, `${most} bytes wait for the client`);
  connection.resume();
  for (let i = 0; i < count; i++) {
    const { type, bytes } = await connection.next();
    assert.deepEqual([type, bytes.length], [responseType.rows, 2056]);
  }
});

test('a slow reader of a large result buffers only one chunk and blocks no writer', async () => {
  const name = 'slow';
  const reader = await server.connect(name);
  const writers = await server.connectMany(name, 4);
  await writers[0]!.exec('CREATE TABLE big (a); CREATE TABLE t (a)');
  for (let i = 0; i < 10; i++) await writers[0]!.exec('INSERT INTO big VALUES (zeroblob(1000000))');
  reader.pause();
  const rows = 'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 10) SELECT a FROM big, c';
  reader.send(requests.querySql(rows));
  await turns(100);
  const { store } = server.database(name);
  const before = server.node.metrics();
  let most = 0;
  await Promise.all(
    writers.map(async writer => {
      for (let i = 0; i < 100; i++) {
        await writer.exec('INSERT INTO t VALUES (?)', i);
        if (i % 10 === 0) await writer.exec('DELETE FROM t');
        most = Math.max(most, server.host.net.pendingBytes);
      }
    }),
  );
  assert.ok(most < 2 * MIB, `${most} bytes wait for the client`);
  const after = server.node.metrics();
  assert.ok(after.pageBytes < before.pageBytes + MIB, 'pages are recycled although the reader keeps its version');
  assert.ok(store.retainedImages < 100);
  reader.resume();
  assert.equal((await reader.rows()).rows.length, 100);
  await until(() => store.retainedImages === 0, 'old versions recycled');
});

test('a stalled reader of small chunks gets the rest when it resumes', async () => {
  const connection = await server.connect('pieces');
  connection.pause();
  // The fast clock makes rows seem so slow that each part has only a few kilobytes.
  server.host.clock.hurry(20);
  const count = 15_000;
  const sql = `WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT ${count}) SELECT x, zeroblob(500) FROM c`;
  connection.send(requests.querySql(sql));
  await until(() => server.host.net.pendingBytes > 0, 'a full socket');
  await turns(50);
  connection.resume();
  assert.equal((await connection.rows()).rows.length, count);
});

test('pipelined requests are read from the socket only as they are served', async () => {
  const own = await TestNode.start({ maxBufferedBytes: MIB });
  const connection = await own.connect('ahead');
  const count = 150_000;
  const burst = encoded(...Array.from({ length: 1000 }, () => requests.interrupt));
  for (let i = 0; i < count / 1000; i++) connection.write(burst);
  let answers = 0;
  while (answers < count) {
    const { type } = await connection.next();
    assert.equal(type, responseType.empty);
    answers++;
  }
  await own.close();
});

test('requests pipelined behind a blocked request are not read from the socket', async () => {
  const own = await TestNode.start({ maxBufferedBytes: 8 * MIB, engine: { busyTimeoutMs: 1e9 } });
  const [holder, client] = await own.connectMany('behind', 2);
  await holder!.exec('CREATE TABLE t (a); BEGIN IMMEDIATE');
  client!.send(requests.execSql('INSERT INTO t VALUES (1)'));
  await own.queued('behind', 1);
  const filler = encoded(requests.execSql(`SELECT 1 WHERE 0 -- ${'x'.repeat(10_000)}`));
  for (let i = 0; i < 2000; i++) client!.write(filler);
  await turns(200);
  // Twenty megabytes were sent; the kernel and the client hold what the server has not read.
  assert.ok(client!.socket.writableLength > 5 * MIB);
  await holder!.exec('ROLLBACK');
  for (let i = 0; i < 2001; i++) await client!.result();
  await own.close();
});

test('a connection reset at any point leaks nothing', async () => {
  const [host, port] = server.address.split(':');
  const stream = Buffer.concat([
    words(1),
    encoded(
      requests.open('cut off'),
      requests.execSql('CREATE TABLE IF NOT EXISTS t (a); BEGIN; INSERT INTO t VALUES (1)'),
      requests.querySql('SELECT a, zeroblob(10000) FROM t, t t2, t t3'),
      { kind: 'dump', name: encodeUtf8('cut off') },
      requests.execSql('COMMIT'),
    ),
  ]);
  for (let cut = 0; cut < stream.length; cut += 7) {
    const socket = net.connect({ host, port: Number(port) });
    socket.on('error', () => {});
    await new Promise<void>(resolve => socket.write(stream.subarray(0, cut), () => resolve()));
    if (cut % 2 === 0) await turns(2);
    socket.resetAndDestroy();
  }
  await until(() => server.host.net.accepted.size === server.node.metrics().connections, 'connections known');
  await expectUnharmed();
});
