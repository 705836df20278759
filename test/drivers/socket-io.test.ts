/**
 * The adapter with the real Socket.IO: three instances, each with one browser-side client, also while leaders are
 * killed.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { Server } from 'socket.io';
import { io, type Socket } from 'socket.io-client';
import { createSecret } from '../../src/base/host/index.ts';
import { createClient, DqliteError, type Client } from '../../src/client/index.ts';
import { createAdapter } from '../../src/drivers/socket.io/index.ts';
import { Node } from '../../src/node/index.ts';
import { ServedCluster, TestCluster } from '../support/cluster/cluster.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

interface Instance {
  readonly server: Server;
  readonly socket: Socket;
  /** The arguments of the `news` events that its socket has received. */
  readonly news: unknown[];
  readonly errors: Error[];
}

/** `beforeMeeting` runs when all instances have started, and must enable them to reach each other. */
async function startInstances(
  t: TestContext,
  clients: readonly Client[],
  beforeMeeting?: (instances: readonly Instance[]) => Promise<void>,
): Promise<Instance[]> {
  const instances: Instance[] = [];
  for (const db of clients) {
    const errors: Error[] = [];
    const web = http.createServer().listen(0, '127.0.0.1');
    await once(web, 'listening');
    const adapter = createAdapter(db, { heartbeatTimeout: 120_000, onError: error => errors.push(error) });
    const server = new Server(web, { adapter });
    const socket = io(`http://127.0.0.1:${(web.address() as AddressInfo).port}`, { transports: ['websocket'] });
    const news: unknown[] = [];
    socket.on('news', (item: unknown) => news.push(item));
    t.after(async () => {
      socket.close();
      await server.close();
    });
    await until(() => socket.connected, 'the socket connects');
    instances.push({ server, socket, news, errors });
  }
  await beforeMeeting?.(instances);
  for (const { server } of instances) {
    await until(async () => (await server.sockets.adapter.serverCount()) === clients.length, 'all instances meet');
  }
  return instances;
}

test('every socket gets every broadcast once and in order while the leader is killed', async t => {
  const cluster = await ServedCluster.start(t, 3);
  const instances = await startInstances(t, await Promise.all([0, 1, 2].map(() => cluster.client('app'))));
  let sent = 0;
  const timer = setInterval(() => {
    for (const [from, { server }] of instances.entries()) server.emit('news', [from, sent]);
    sent++;
  }, 4);
  t.after(() => clearInterval(timer));
  const receive = (count: number): Promise<void> =>
    until(() => instances.every(({ news }) => news.length >= 3 * count), `${count} broadcasts of each instance`);
  for (let round = 0; round < 2; round++) {
    await receive(sent + 20);
    const leader = await cluster.leader();
    leader.server.child.signal('SIGKILL');
    await leader.server.child.end();
    await receive(sent + 20);
    if (round === 0) await cluster.restart(leader);
  }
  clearInterval(timer);
  await receive(sent);
  const all = Array.from({ length: sent }, (_, i) => i);
  for (const { news, errors } of instances) {
    const of = (sender: number): number[] =>
      (news as number[][]).filter(([from]) => from === sender).map(([, i]) => i!);
    assert.deepEqual([of(0), of(1), of(2), errors], [all, all, all, []]);
  }
});

test('the Socket.IO adapter supports rooms, binary data, acknowledgements and requests between instances', async t => {
  const cluster = await TestCluster.start(t, 1);
  const clients = await Promise.all([0, 1, 2].map(() => cluster.client('app')));
  // Socket.IO never cancels the timer of a broadcast with acknowledgements.
  const original = setTimeout;
  t.mock.method(globalThis, 'setTimeout', (...args: Parameters<typeof setTimeout>) => original(...args).unref());
  // Every other batch of the first instance commits, but its response is lost.
  const notify = clients[0]!.notify.bind(clients[0]);
  let calls = 0;
  clients[0]!.notify = async (...args) => {
    await notify(...args);
    if (calls++ % 2 === 0) throw new DqliteError('CONNECTION', 'lost', { committed: 'unknown' });
  };
  const [a, b, c] = (await startInstances(t, clients)) as [Instance, Instance, Instance];
  const payload = { bytes: Buffer.from([0, 255]), texts: ['$b', '$$', '$'] };
  a.server.in(b.socket.id!).socketsJoin('room');
  a.server.to('room').emit('news', payload);
  a.server.of('/admin').emit('news', 'another namespace');
  a.server.emit('news', 'before');
  a.server.to('nobody').emit('news', 'x'.repeat(5_000_000));
  a.server.emit('news', 'last');
  await until(() => b.news.includes('last') && c.news.includes('last'), 'the last broadcast');
  assert.deepEqual(b.news, [payload, 'before', 'last']);
  assert.deepEqual(c.news, ['before', 'last']);
  assert.deepEqual(
    a.errors.map(({ message }) => /the limit is/.test(message)),
    [true],
  );

  for (const [i, { socket, server }] of [a, b, c].entries()) {
    socket.on('number', (respond: (i: number) => void) => respond(i));
    server.on('number', (respond: (i: number) => void) => respond(i));
  }
  assert.deepEqual(new Set((await a.server.timeout(60_000).emitWithAck('number')) as number[]), new Set([0, 1, 2]));
  assert.deepEqual(new Set((await b.server.serverSideEmitWithAck('number')) as number[]), new Set([0, 2]));
  assert.deepEqual(
    (await c.server.timeout(60_000).in('room').fetchSockets()).map(({ id }) => id),
    [b.socket.id],
  );

  await c.server.close();
  await until(async () => (await b.server.sockets.adapter.serverCount()) === 2, 'a closed instance is forgotten');
});

test('an instance whose secret file appears late reports that once, and then sends and receives', async t => {
  const directory = temporaryDirectory(t);
  const [secret, secretFile] = [createSecret(), path.join(directory, 'cluster.secret')];
  const address = `127.0.0.1:${await freePort()}`;
  await using node = await Node.start({ address, directory: path.join(directory, 'data'), secret });
  await using lazy = createClient({ servers: [address], database: 'app', secretFile });
  const listen = t.mock.method(lazy, 'listen');
  const [early, late] = (await startInstances(t, [await node.connect('app'), lazy], async instances => {
    instances[1]!.server.emit('news', 'queued');
    await until(() => listen.mock.callCount() >= 3, 'the adapter tries again');
    writeFileSync(secretFile, secret, { mode: 0o600 });
  })) as [Instance, Instance];
  await until(() => early.news.length > 0, 'the queued broadcast');
  early.server.emit('news', 'reply');
  await until(() => [early, late].every(({ news }) => news.includes('reply')), 'the reply');
  assert.deepEqual(late.news, ['queued', 'reply']);
  assert.deepEqual(
    late.errors.map(error => (error as DqliteError).code),
    ['CONFIGURATION'],
  );
  await Promise.all([early.server.close(), late.server.close()]);
});

test('an instance starts to receive once the cluster stops rejecting its subscription', async t => {
  const cluster = await TestCluster.start(t, 1);
  const [allowed, denied] = (await Promise.all([0, 1].map(() => cluster.client('app')))) as [Client, Client];
  const changes = t.mock.method(denied, 'changes', () => {
    throw new DqliteError('SQLITE', 'this client may not read the database', { sqliteCode: 3 });
  });
  const [sender, receiver] = (await startInstances(t, [allowed, denied], async instances => {
    await until(() => changes.mock.callCount() >= 2, 'the adapter tries again');
    changes.mock.restore();
    await until(() => instances[0]!.server.emit('news', 'ping') && instances[1]!.news.length > 0, 'a broadcast');
  })) as [Instance, Instance];
  assert.deepEqual([sender.errors.length, receiver.errors.length], [0, 1]);
});
