/** A rolling restart as clients see it, in simulated time, so that the machine that runs the test does not matter. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import { ClusterWorld } from './cluster-world.ts';

const CLIENTS = 4;
const ROUNDS = 2;
/** A client's pause between two calls. */
const THINK_MS = 3;

test('repeatedly stopping the leader under load causes no client errors or long waits', async t => {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      // A disk sync takes 2 ms, and a network round trip takes 1 ms.
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 2, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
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
