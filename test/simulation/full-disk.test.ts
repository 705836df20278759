/** Cluster nodes whose disks reject every write, as a full copy-on-write file system may. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ClusterWorld } from './cluster-world.ts';

test('nodes that cannot store a new term wait, and elect a leader once there is space', async () => {
  const records: string[] = [];
  const options = { seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 0, logCacheBytes: 0 };
  const world = new ClusterWorld({ ...options, fileLatencyMs: () => 0.1, latencyMs: () => 1 }, line =>
    records.push(line),
  );
  const run = async (): Promise<void> => {
    await world.found();
    const leader = world.leader()!;
    const others = world.members.filter(member => member !== leader);
    for (const { host } of others) host.files.inject({ code: 'ENOSPC', at: 1, repeat: true });
    leader.end('kill');
    await world.sleep(5000);
    assert.ok(
      records.some(line => line.includes('term and vote cannot be stored')),
      records.join('\n'),
    );
    assert.equal(world.leader(), undefined);
    // A node that stops with an error counts as a violation.
    for (const { host } of others) host.files.heal();
    const client = await world.connect('x.db');
    await client.exec('CREATE TABLE t (a)');
    for (const member of others) await member.close();
  };
  await world.scheduler.run(Promise.race([run(), world.violation]));
});
