/** How a pool opens and abandons multiplexed sockets, against fake servers on simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { Databases } from '../../src/client/databases/databases.ts';
import { WireConnection } from '../../src/client/transport/connection.ts';
import { Channel } from '../../src/protocol/multiplex/channel.ts';
import { feature } from '../../src/protocol/wire/index.ts';
import type { FakeServer } from '../support/client/fake-server.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';

const CALLERS = 8;
const UPLOAD = new Uint8Array(2 ** 20).fill(32);
const LARGE_REQUEST = { kind: 'prepare', schema: 0, database: 0, sql: UPLOAD } as const;

async function start() {
  const servers = await SimulatedServers.start(2);
  for (const server of servers.list) server.features = feature.extensions;
  const db = Client.create({ servers: servers.addresses, database: 'x' }, servers.clientHost);
  const read = (): Promise<unknown> => Promise.all(Array.from({ length: CALLERS }, () => db.query('SELECT 1')));
  /** Returns how long the work took. */
  const timed = async (work: Promise<unknown>): Promise<number> => {
    const startMs = servers.scheduler.nowMs;
    await servers.run(work);
    return servers.scheduler.nowMs - startMs;
  };
  return { servers, db, read, timed, first: servers.list[0]!, second: servers.list[1]! };
}

/** Makes the server ignore all requests on channels, and returns the probes among them. */
function silenceChannels(server: FakeServer): unknown[] {
  const probes: unknown[] = [];
  server.react = (request, _sql, connection) => {
    if (!(connection instanceof Channel)) return 'default';
    if (request.kind === 'leader') probes.push(request);
    return 'silence';
  };
  return probes;
}

test('connections opened together share one socket, even after a failover', async () => {
  const { servers, read, first, second } = await start();
  await servers.run(read());
  assert.deepEqual([first.sockets.length, first.connections], [1, CALLERS]);
  servers.elect(second.address);
  await servers.run(first.stop());
  await servers.run(read());
  assert.deepEqual([second.sockets.length, second.connections], [1, CALLERS]);
});

test('a server without multiplexing gets one socket per connection', async () => {
  const { servers, read, first, second } = await start();
  first.features = 0;
  await servers.run(read());
  assert.deepEqual([first.sockets.length, first.connections], [0, CALLERS]);
  servers.elect(second.address);
  await servers.run(first.stop());
  await servers.run(read());
  assert.ok(second.sockets.length > 0, 'the next leader is asked again');
});

test('connections to a node in the same thread are not multiplexed', async () => {
  const { servers, first } = await start();
  const { net, clock, random } = servers.clientHost;
  const host = { net, clock, random, serversAt: () => undefined, sameThreadAddress: first.address };
  await servers.run(Client.connect({ servers: servers.addresses, database: 'x' }, host));
  assert.deepEqual([first.sockets.length, first.connections], [0, 1]);
});

test('new connections avoid an unresponsive socket', async () => {
  const { servers, db, timed, first } = await start();
  await servers.run(db.reserve());
  first.sockets[0]!.pause();
  assert.ok((await timed(db.query('SELECT 1'))) < 300);
  assert.equal(first.sockets.length, 2);
  assert.ok((await timed(Promise.all([db.query('SELECT 1'), db.query('SELECT 1')]))) < 50);
  assert.equal(first.sockets.length, 2);
});

test('a hung former leader delays a new connection by less than 300 ms', async () => {
  const { servers, db, timed, first, second } = await start();
  await servers.run(db.reserve());
  first.react = () => 'silence';
  servers.elect(second.address);
  assert.ok((await timed(db.query('SELECT 1'))) < 300);
  assert.equal(db.server, second.address);
});

test('a socket that was silent during an outage is closed with all its channels', async () => {
  const { servers, db, timed, first } = await start();
  const reserved = await servers.run(db.reserve());
  await servers.run(db.query('SELECT 1'));
  first.sockets[0]!.pause();
  const reading = db.query('SELECT 1').then(() => {});
  await servers.run(servers.outage(20_000));
  assert.ok((await timed(reading)) < 11_000);
  assert.ok((await timed(assert.rejects(reserved.query('SELECT 1'), { code: 'CONNECTION' }))) < 50);
});

test('a call leaves a socket that stays silent while its server responds on new ones', async () => {
  const { servers, db, timed, first } = await start();
  await servers.run(db.query('SELECT ?', [UPLOAD]));
  first.sockets[0]!.pause();
  const waitedMs = await timed(db.query('SELECT 1', [], { timeoutMs: 60_000 }));
  assert.ok(waitedMs > 15_000 && waitedMs < 30_000, `${waitedMs} ms`);
});

test('a socket survives separate stalls that each cost it one probe', async () => {
  const { servers, db, first } = await start();
  const reserved = await servers.run(db.reserve());
  for (let stall = 0; stall < 5; stall++) {
    first.sockets[0]!.pause();
    const reading = reserved.query('SELECT 1').then(rows => rows.length);
    await servers.run(servers.sleep(11_000));
    first.sockets[0]!.resume();
    assert.equal(await servers.run(reading), 1);
  }
});

test('a socket survives the probes that queue behind a slow upload', async () => {
  const { servers, db, first } = await start();
  const reserved = await servers.run(db.reserve());
  first.sockets[0]!.pause();
  const uploading = reserved.query('SELECT ?', [UPLOAD]).then(rows => rows.length);
  await servers.run(servers.sleep(120_000));
  first.sockets[0]!.resume();
  assert.equal(await servers.run(uploading), 1);
});

test('an upload leaves a socket that stays silent', async () => {
  const { servers, db, timed, first } = await start();
  await servers.run(db.query('SELECT 1'));
  first.sockets[0]!.pause();
  assert.ok((await timed(db.query('SELECT ?', [UPLOAD], { timeoutMs: 600_000 }))) < 300_000);
});

async function openSocket() {
  const { servers, first } = await start();
  const { net, clock } = servers.clientHost;
  const socket = await servers.run(WireConnection.open(net, first.address, 1000));
  const channel = socket.multiplex(clock);
  await servers.run(channel.call({ kind: 'leader' }));
  return { servers, first, socket, channel };
}

test('an answered request is not counted as an upload while others are pipelined behind it', async () => {
  const { servers, first, socket, channel } = await openSocket();
  first.react = request => (request.kind === 'leader' ? 'silence' : 'default');
  const upload = channel.call(LARGE_REQUEST);
  void channel.call({ kind: 'leader' });
  await servers.run(upload);
  assert.equal(socket.unansweredBytes, 16);
});

test('a canceled upload is counted until a later request is answered', async () => {
  const { servers, socket, channel } = await openSocket();
  const canceled = socket.openChannel()!;
  const upload = canceled.call(LARGE_REQUEST);
  canceled.close();
  await assert.rejects(upload, { code: 'CLOSED' });
  const later = channel.call({ kind: 'leader' });
  assert.ok(socket.unansweredBytes > UPLOAD.length);
  await servers.run(later);
  assert.equal(socket.unansweredBytes, 0);
});

test('closing a client cancels its probe', async () => {
  const { servers, db, first } = await start();
  await servers.run(db.query('SELECT 1'));
  const probes = silenceChannels(first);
  await servers.run(assert.rejects(db.query('SELECT 1', [], { timeoutMs: 6000 })));
  assert.equal(probes.length, 1);
  await servers.run(db.close());
  await servers.run(servers.sleep(100));
  assert.equal(first.connections, 0);
});

test('databases that share a socket send one probe at a time', async () => {
  const { servers, first } = await start();
  const databases = new Databases({ servers: servers.addresses }, servers.clientHost);
  const clients = ['a', 'b', 'c'].map(name => databases.get(name));
  await servers.run(Promise.all(clients.map(db => db.query('SELECT 1'))));
  const probes = silenceChannels(first);
  await servers.run(Promise.all(clients.map(db => assert.rejects(db.query('SELECT 1', [], { timeoutMs: 6000 })))));
  assert.equal(probes.length, 1);
});
