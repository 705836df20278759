/** What go-dqlite's client expects after TRANSFER. It sends each request once, and does not wait for an election. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WireConnection } from '../../src/client/transport/connection.ts';
import { ClusterWorld } from './cluster-world.ts';

const CONNECT_MS = 1000;

for (const [slow, diskMs, linkMs] of [
  ['disks', 100, 0.5],
  ['links', 0.5, 100],
] as const) {
  test(`both nodes name the new leader as soon as a transfer to a new voter returns, with slow ${slow}`, async () => {
    const world = new ClusterWorld(
      {
        seed: 1,
        nodes: 2,
        snapshotThreshold: 0,
        snapshotTrailing: 100,
        logCacheBytes: 2 ** 20,
        hasDefaultTimes: true,
        fileLatencyMs: () => diskMs,
        // The client's requests overtake the messages between the nodes.
        latencyMs: (from, to) => ([from, to].includes('clients') ? 0.1 : linkMs),
      },
      () => {},
    );
    async function live(): Promise<void> {
      await world.found();
      const connections = await Promise.all(
        world.addresses.map(address => WireConnection.open(world.clientHost.net, address, CONNECT_MS)),
      );
      const { id, address } = world.members[1]!;
      await world.answered(connections[0]!.call({ kind: 'transfer', id }), 'the transfer', 1000);
      for (const connection of connections) {
        assert.deepEqual(await connection.call({ kind: 'leader' }), { kind: 'server', id, address });
      }
    }
    await world.scheduler.run(Promise.race([live(), world.violation]));
  });
}
