/** How a pool opens and abandons multiplexed sockets, against fake servers on simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { feature } from '../../src/protocol/wire/index.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';

const CALLERS = 8;

async function start() {
  const servers = await SimulatedServers.start(2);
  for (const server of servers.list) server.features = feature.multiplex;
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
  await servers.run(db.query('SELECT 1'));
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
