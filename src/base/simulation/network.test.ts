/**
 * Tests the simulated network under partitions, kills and power failures. See `base/host/net.test.ts` for the contract.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Connection, ConnectionHandlers } from '../host/types.ts';
import { DqliteError } from '../lib/errors.ts';
import { Scheduler, SimulatedNetwork, randomStreamFor, type SimulatedNet } from './index.ts';

/** One end of a connection. Records its events with their times. */
class End implements ConnectionHandlers {
  readonly events: string[] = [];
  readonly #scheduler: Scheduler;
  connection!: Connection;

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler;
  }

  received(bytes: Uint8Array): void {
    this.events.push(Buffer.from(bytes).toString());
  }

  drained(): void {}

  ended(): void {
    this.events.push('ended');
  }

  closed(error: Error | undefined): void {
    this.events.push(error === undefined ? 'closed' : `closed: ${error.message}`);
  }

  /** All received bytes, joined. */
  get text(): string {
    return this.events.join('');
  }

  send(text: string): void {
    this.connection.send(Buffer.from(text));
  }

  get nowMs(): number {
    return this.#scheduler.nowMs;
  }
}

interface Pair {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly serverNet: SimulatedNet;
  readonly clientNet: SimulatedNet;
  readonly server: End;
  readonly client: End;
}

const LATENCY_MS = 1;
const ADDRESS = 'server.example:9001';

async function pair(seed = 1): Promise<Pair> {
  const scheduler = new Scheduler();
  const random = randomStreamFor(seed, 'network');
  const network = new SimulatedNetwork({ scheduler, random, latencyMs: () => LATENCY_MS });
  const serverNet = network.net('server');
  const clientNet = network.net('client');
  const server = new End(scheduler);
  const client = new End(scheduler);
  const listening = serverNet.listen(ADDRESS, connection => {
    server.connection = connection;
    return server;
  });
  await scheduler.run(listening);
  client.connection = (await scheduler.run(clientNet.connect(ADDRESS, 1000)))(client);
  await scheduler.runUntilIdle();
  return { scheduler, network, serverNet, clientNet, server, client };
}

test('a partition delays messages in the blocked directions, and keeps their order', async () => {
  const { scheduler, network, server, client } = await pair();
  network.block('client', 'server');
  client.send('one');
  await scheduler.runFor(5000);
  client.send('two');
  client.connection.end();
  server.send('hello');
  await scheduler.runFor(5000);
  assert.deepEqual([server.text, client.text], ['', 'hello']);
  network.heal();
  client.connection.pause();
  await scheduler.runUntilIdle();
  assert.equal(server.text, 'onetwoended');
});

test('after an outage all messages wait for the next retransmission, at doubling intervals', async () => {
  const { scheduler, network, server, client } = await pair();
  network.block('client', 'server');
  client.send('one');
  // Attempts after 0.2, 0.6, 1.4, 3, 6.2, 12.6, 25.4, 51 and 102.2 s.
  await scheduler.runFor(60_000);
  network.heal();
  client.send('two');
  await scheduler.runFor(42_000);
  assert.equal(server.text, '');
  await scheduler.runFor(300);
  assert.equal(server.text, 'onetwo');
  client.send('three');
  await scheduler.runFor(10);
  assert.equal(server.text, 'onetwothree');
});

test('connecting through a partition fails at the deadline', async () => {
  const { scheduler, network, clientNet } = await pair();
  network.partition(['client'], ['server', 'other']);
  const start = scheduler.nowMs;
  await assert.rejects(
    scheduler.run(clientNet.connect(ADDRESS, 700)),
    (error: unknown) => error instanceof DqliteError && /no response within 700 ms/.test(error.message),
  );
  assert.equal(scheduler.nowMs - start, 700);
  network.heal();
  await scheduler.runUntilIdle();
  await scheduler.run(clientNet.connect(ADDRESS, 700));
});

test('killing a process closes its connections', async () => {
  const { scheduler, serverNet, clientNet, server, client } = await pair();
  client.send('read');
  await scheduler.runUntilIdle();
  serverNet.kill();
  await scheduler.runUntilIdle();
  assert.deepEqual(client.events.slice(0, 1), ['ended']);
  assert.equal(server.text, 'read', 'the dead are told nothing');
  await assert.rejects(scheduler.run(clientNet.connect(ADDRESS, 1000)), /connection refused/);
});

test('if a killed process had unread bytes, its connection is reset', async () => {
  const { scheduler, serverNet, server, client } = await pair();
  server.connection.pause();
  client.send('unread');
  await scheduler.runFor(LATENCY_MS / 2);
  client.send('unread');
  client.send('unread');
  await scheduler.runFor(LATENCY_MS * 3);
  serverNet.kill();
  await scheduler.runUntilIdle();
  assert.deepEqual(client.events, ['closed: read ECONNRESET (simulated)']);
});

test('a powered-off machine sends nothing until it restarts', async () => {
  const { scheduler, network, serverNet, clientNet, client } = await pair();
  serverNet.powerOff();
  client.send('anybody there?');
  await scheduler.runFor(60_000);
  assert.deepEqual(client.events, []);
  await assert.rejects(scheduler.run(clientNet.connect(ADDRESS, 500)), /no response within 500 ms/);
  network.net('server');
  await scheduler.runFor(1000);
  assert.deepEqual(client.events, []);
  client.send('hello');
  await scheduler.runFor(1000);
  assert.deepEqual(client.events, ['closed: read ECONNRESET (simulated)']);
});

test('TCP keepalive closes an idle connection 70 s after its peer has lost power', async () => {
  const { scheduler, serverNet, client } = await pair();
  serverNet.powerOff();
  await scheduler.runFor(69_000);
  assert.deepEqual(client.events, []);
  await scheduler.runFor(2000);
  assert.deepEqual(client.events, ['closed: read ECONNRESET (simulated)']);
});

test('a test can break simulated connections', async () => {
  const { scheduler, clientNet, server, client } = await pair();
  clientNet.resetConnections();
  await scheduler.runUntilIdle();
  for (const end of [server, client]) assert.deepEqual(end.events, ['closed: read ECONNRESET (simulated)']);
});

test('the simulated network detects changes to a buffer that a connection still uses', async () => {
  let found = 0;
  for (let seed = 1; seed <= 30; seed++) {
    const { scheduler, client } = await pair(seed);
    const bytes = Buffer.from('to be kept');
    if (client.connection.send(bytes)) continue;
    bytes.fill(0);
    await assert.rejects(scheduler.runUntilIdle(), /changed while the connection held them/);
    found++;
  }
  assert.ok(found > 0, 'some sends are not taken at once');
});

test('the simulated network repeats a run for the same seed and varies it for another', async () => {
  const traceOf = async (seed: number): Promise<string> => {
    const { scheduler, server, client } = await pair(seed);
    for (let i = 0; i < 20; i++) {
      client.send(`message ${i} `.repeat(i));
      await scheduler.runFor(0.3);
      server.send('x'.repeat(i));
    }
    await scheduler.runUntilIdle();
    return JSON.stringify([server.events, client.events, scheduler.eventCount]);
  };
  const traces = await Promise.all([traceOf(1), traceOf(1), traceOf(2)]);
  assert.equal(traces[0], traces[1]);
  assert.notEqual(traces[0], traces[2]);
});
