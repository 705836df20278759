/** A rolling restart as clients see it, in simulated time, so that the machine that runs the test does not matter. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import { ClusterWorld } from './cluster-world.ts';

const CLIENTS = 4;
const ROUNDS = 2;
/** A client's pause between two calls. */
const THINK_MS = 3;

function createWorld(latencyMs: (from: string, to: string) => number): ClusterWorld {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 2, latencyMs },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  return world;
}

test('repeatedly stopping the leader under load causes no client errors or long waits', async t => {
  const world = createWorld(() => 0.5);
  const errors: string[] = [];
  const pausesMs: number[] = [];
  let isOver = false;
  let written = 0;
  let longestMs = 0;

  async function work(client: Client): Promise<void> {
    while (!isOver) {
      const startMs = world.scheduler.nowMs;
      try {
        await client.exec('INSERT INTO t VALUES (1)');
        written++;
      } catch (error) {
        errors.push(String(error));
      }
      longestMs = Math.max(longestMs, world.scheduler.nowMs - startMs);
      await world.sleep(THINK_MS);
    }
  }

  async function live(): Promise<void> {
    await world.found();
    const options = { servers: world.addresses, database: 'x.db' };
    const clients = await Promise.all(Array.from({ length: CLIENTS }, () => Client.connect(options, world.clientHost)));
    await clients[0]!.exec('CREATE TABLE t (x)');
    const working = Promise.all(clients.map(client => work(client)));
    for (let stop = 0; stop < ROUNDS * world.members.length; stop++) {
      await world.sleep(200 + 7 * stop);
      const leader = world.leader()!;
      longestMs = 0;
      await leader.close();
      await world.sleep(300);
      pausesMs.push(Math.round(longestMs));
      await leader.start();
    }
    isOver = true;
    await working;
    const [row] = await clients[0]!.query<{ n: number }>('SELECT count(*) AS n FROM t');
    assert.equal(row!.n, written);
    await Promise.all(clients.map(client => client.close()));
  }

  await world.scheduler.run(Promise.race([live(), world.violation]));
  t.diagnostic(`${written} rows; longest waits in ms: ${pausesMs.join(' ')}`);
  assert.deepEqual(errors, []);
  const sorted = pausesMs.toSorted((a, b) => a - b);
  assert.ok(sorted[sorted.length >> 1]! < 50, `median of ${sorted.join(' ')}`);
  assert.ok(sorted.at(-1)! < 250, `longest of ${sorted.join(' ')}`);
});

const WRITES: Record<string, (client: Client) => Promise<unknown>> = {
  statement: client => client.exec('INSERT INTO t VALUES (1)'),
  script: client => client.exec('INSERT INTO t VALUES (0); UPDATE t SET x = 1'),
  transaction: client => client.transaction(tx => tx.exec('INSERT INTO t VALUES (1)')),
};
/** Longer than a handover, so that the leader sends its shutdown notice while the client's requests are in flight. */
const CLIENT_LATENCY_MS = 60;

for (const [name, write] of Object.entries(WRITES)) {
  test(`a ${name} that is in flight when the leader stops runs exactly once`, async () => {
    const isNode = (machine: string) => /^n\d/.test(machine);
    const world = createWorld((from, to) => (isNode(from) && isNode(to) ? 0.5 : CLIENT_LATENCY_MS));

    async function live(): Promise<void> {
      await world.found();
      const options = { servers: world.addresses, database: 'x.db' };
      const observer = await Client.connect(options, world.clientHost);
      await observer.exec('CREATE TABLE t (x)');
      for (const multiplex of [true, false]) {
        for (const isPipelined of [true, false]) {
          // A new connection requests the member list, so its first statement is pipelined behind that request.
          const client = await Client.connect({ ...options, multiplex }, world.clientHost);
          if (!isPipelined) await client.query('SELECT 1');
          const leader = world.leader()!;
          await Promise.all([leader.close(), write(client)]);
          assert.deepEqual(await observer.query('DELETE FROM t RETURNING x'), [{ x: 1 }]);
          await client.close();
          await leader.start();
        }
      }
      await observer.close();
    }

    await world.scheduler.run(Promise.race([live(), world.violation]));
  });
}
