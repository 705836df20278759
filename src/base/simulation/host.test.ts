/** Whole nodes with clients on simulated hosts. Nothing waits for real events, and runs are reproducible. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../client/index.ts';
import { messageOf } from '../lib/errors.ts';
import { Node } from '../../node/index.ts';
import { Scheduler, SimulatedNetwork, simulatedHost, randomStreamFor, type SimulatedHost } from './index.ts';

// `Node.start` loads this when it is needed. A simulation cannot wait for that.
await import('../../node/local-node.ts');

const ADDRESS = 'n1.example:9001';

interface World {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly host: SimulatedHost;
  readonly clientHost: SimulatedHost;
}

function worldOf(seed: number): World {
  const scheduler = new Scheduler();
  const network = new SimulatedNetwork({ scheduler, random: randomStreamFor(seed, 'network') });
  const host = simulatedHost({ seed, scheduler, network, machine: 'n1' });
  const clientHost = simulatedHost({ seed, scheduler, network, machine: 'client' });
  return { scheduler, network, host, clientHost };
}

function start({ scheduler }: World, host: SimulatedHost): Promise<Node> {
  return scheduler.run(Node.start({ id: 1n, address: ADDRESS, directory: '/data', host, insecure: true }), 60_000);
}

function connect({ scheduler, clientHost }: World): Promise<Client> {
  return scheduler.run(Client.connect({ servers: [ADDRESS], database: 'test' }, clientHost), 60_000);
}

interface Counted {
  readonly count: number;
  readonly newest: number;
}

/** Inserts until the connection breaks. Returns how many rows were acknowledged. */
async function insertAll(client: Client): Promise<number> {
  for (let i = 1; ; i++) {
    try {
      await client.exec('INSERT INTO t VALUES (?, ?)', [i, 'x'.repeat(i % 300)]);
    } catch (error) {
      assert.match(messageOf(error), /connection|leads/i);
      return i - 1;
    }
  }
}

/** Inserts until the node dies at a random time. Returns the rows that survive. */
async function run(seed: number): Promise<string> {
  const world = worldOf(seed);
  const { scheduler } = world;
  const random = randomStreamFor(seed, 'test');
  await start(world, world.host);
  const client = await connect(world);
  await scheduler.run(client.exec('CREATE TABLE t (n INTEGER PRIMARY KEY, x TEXT)'), 60_000);
  const inserting = insertAll(client);
  await scheduler.runFor(20 + random.float() * 200);
  const crashed = random.chance(0.5);
  const next = crashed ? world.host.crash().restart() : world.host.kill();
  // The client eventually detects the broken connection.
  world.clientHost.net.resetConnections();
  const acknowledged = await scheduler.run(inserting, 60_000);
  assert.ok(acknowledged > 5, `${acknowledged} rows`);

  const node = await start(world, next);
  const again = await connect(world);
  const [row] = await scheduler.run(
    again.sql<Counted>`SELECT count(*) AS count, max(n) AS newest FROM t`.then(),
    60_000,
  );
  const { count, newest } = row!;
  assert.equal(count, newest, 'no row in between is missing');
  assert.ok(count === acknowledged || count === acknowledged + 1, `${count} rows, ${acknowledged} acknowledged`);
  const check = await scheduler.run(again.query('PRAGMA integrity_check').then(), 60_000);
  assert.deepEqual(check, [{ integrity_check: 'ok' }]);
  await scheduler.run(Promise.all([client.close(), again.close()]), 60_000);
  await scheduler.run(node.close(), 60_000);
  const files = await scheduler.run(next.files.list('/data'));
  assert.ok(
    files.every(name => !name.startsWith('open-')),
    files.join(),
  );
  return JSON.stringify([acknowledged, count, crashed, scheduler.eventCount, scheduler.nowMs]);
}

test('a node keeps every acknowledged row after a kill or a power failure', async () => {
  for (let seed = 1; seed <= 6; seed++) {
    try {
      await run(seed);
    } catch (error) {
      throw new Error(`seed ${seed}: ${messageOf(error)}`, { cause: error });
    }
  }
});

test('a simulated node is deterministic for a given seed', async () => {
  const first = await run(7);
  assert.equal(await run(7), first);
  assert.notEqual(await run(8), first);
});
