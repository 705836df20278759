/** Nodes restart with new addresses, so many at once that the rest have no quorum. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { forceConfiguration } from '../../src/recovery/index.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { DIRECTORY } from './node-world.ts';

const FORMER = ['n1.example:9001', 'n2.example:9001', 'n3.example:9001'];

test('a spare without a log can change its address and restart before it rejoins', async () => {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 7, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ roles: {}, fileLatencyMs: () => 0.1, latencyMs: () => 0.5 },
    },
    () => {},
  );
  async function live(): Promise<void> {
    await world.found();
    await whole(world);
    const isSettled = async (): Promise<void> => {
      for (;;) {
        const servers = await world.cluster.servers();
        const areThere = world.members.every(({ id, address }) =>
          servers.some(server => server.id === id && server.address === address),
        );
        if (areThere && servers.length === world.members.length) return;
        await world.sleep(100);
      }
    };
    await world.answered(isSettled(), 'all nodes are members');
    const spare = world.members.find(({ node }) => node!.metrics().lastIndex === 0)!;
    spare.end('kill');
    world.move(spare);
    await spare.start();
    spare.end('kill');
    await spare.start();
    await world.answered(isSettled(), 'the spare is a member at its new address only');
    for (const member of world.members) await member.close();
  }
  await world.scheduler.run(Promise.race([live(), world.violation]));
});

/** All nodes of a cluster with one row get new addresses, as they might from a DHCP server after a power failure. */
async function afterMoveOfAll(work: (world: ClusterWorld) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20, roles: {} },
      ...{ fileLatencyMs: () => 0.1, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  async function live(): Promise<void> {
    await world.found();
    await whole(world);
    const client = await world.connect('x.db');
    await client.exec('CREATE TABLE t (x); INSERT INTO t VALUES (1)');
    for (const member of world.members) member.end('crash');
    for (const member of world.members) world.move(member);
    await startAll(world.members);
    await world.sleep(10_000);
    assert.equal(world.leader(), undefined);
    const { others } = await world.members[0]!.node!.status();
    assert.equal(others[0]!.reason, 'it is asking to become a member');
    await work(world);
    const again = await world.connect('x.db');
    assert.deepEqual(await again.query('SELECT x FROM t'), [[1n]]);
    for (const member of world.members) await member.close();
  }
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

async function whole(world: ClusterWorld): Promise<void> {
  const isWhole = (async (): Promise<void> => {
    while (!(await world.isWhole())) await world.sleep(100);
  })();
  await world.answered(isWhole, 'three nodes vote');
}

const startAll = (members: readonly Member[]): Promise<unknown> => Promise.all(members.map(member => member.start()));

test('a cluster whose nodes all changed addresses resumes when they return to the old ones', () =>
  afterMoveOfAll(async world => {
    for (const member of world.members) member.end('kill');
    for (const member of world.members) world.move(member);
    assert.deepEqual(world.addresses, FORMER);
    await startAll(world.members);
    await whole(world);
  }));

test('after all nodes change addresses, one is recovered and the others join it with empty directories', () =>
  afterMoveOfAll(async world => {
    const [first, ...others] = world.members as [Member, ...Member[]];
    const { id, address } = first;
    first.end('kill');
    await forceConfiguration(first.host, DIRECTORY, { servers: [{ id, address, role: 'voter' }] });
    for (const member of others) member.wipe();
    await startAll(world.members);
    await whole(world);
  }));
